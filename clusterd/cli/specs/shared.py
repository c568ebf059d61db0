"""Defines the commands for the cluster log, locks and status values."""

from __future__ import annotations

from clusterd.cli.command import Command, Option, number


def _log_kinds(text: str) -> list[str]:
    from clusterd.control.log_kinds import KINDS

    kinds = text.split(",")
    if not set(kinds) <= set(KINDS):
        raise ValueError(f"expected one or more of {','.join(KINDS)}")
    return kinds


def _past_time(text: str) -> float:
    """Return a time in Unix seconds, given as date and time, as time of today, or as a duration before now."""
    from datetime import datetime, time, timedelta

    units = {"m": "minutes", "h": "hours", "d": "days"}
    try:
        if text[:-1].isdecimal() and text[-1] in units:
            return (datetime.now() - timedelta(**{units[text[-1]]: int(text[:-1])})).timestamp()
        if ":" in text[:3]:
            return datetime.combine(datetime.now(), time.fromisoformat(text)).timestamp()
        return max(0.0, datetime.fromisoformat(text).timestamp())
    except (ValueError, OverflowError):
        raise ValueError('expected a time such as "2026-12-24 16:00", 16:00, 30m, 2h or 7d (ago)') from None


COMMANDS = (
    Command(
        "log",
        "shared.log_and_values:log",
        "show the history of the cluster, newest entries first",
        options=(
            Option("number", "number of entries; default: 50", "N", short="n", default=50, convert=number(0, 1000)),
            Option("user", "show only entries from this user, such as root@pam", "U"),
            Option("of", "show only entries from this node", "NODE"),
            Option("kind", "only membership, quorum, link, store, admin or program", "KIND,..", convert=_log_kinds),
            Option("since", "show only entries from this time on, such as 2h (ago)", "TIME", convert=_past_time),
            Option("until", "show only entries before this time, such as 16:00", "TIME", convert=_past_time),
            Option("follow", "print entries oldest first, then new ones until Ctrl-C", short="f"),
            Option("write", "add an entry instead of showing the log", "TEXT"),
            Option("tag", "with --write: program name; default: note", "TAG", default="note"),
            Option(
                "priority",
                "with --write: 0 (emergency) to 7 (debug); default: 6",
                "P",
                default=6,
                convert=number(0, 7),
            ),
        ),
        notes="The log is identical on all nodes and survives a power cut. It keeps the newest\n"
        "128 KiB of each node. One node reports `membership` and `quorum` for all, each\n"
        "node its own `link` and `store`. `admin` shows changes by administrators.\n"
        '\nTIME is a time of today, a date, both ("2026-12-24 16:00"), or a duration before\n'
        "now (30m, 2h, 7d).",
    ),
)
