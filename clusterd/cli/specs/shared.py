"""Defines the commands for the cluster log, locks and status values."""

from __future__ import annotations

from clusterd.cli.command import WRITE_OPTIONS, Argument, Command, Option, number, seconds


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
    Command(
        "lock run",
        "shared.lock:run",
        "run a command while holding a cluster-wide lock",
        (
            Argument("NAME", "name of the lock, without slashes"),
            Argument("COMMAND", "command and its arguments, after `--`", many=True),
        ),
        (
            Option("wait", "give up after S seconds (exit 124); default: never", "S", convert=seconds),
            Option("no-wait", "exit 6 immediately if the lock is taken"),
            Option("on-loss", "what to do if the lock is lost: kill (default) or warn", "HOW", default="kill"),
        ),
        "Exits with the status of the command (128 + N if killed by signal N), or with 5\n"
        "if the command succeeded but the lock was lost. CLUSTERD_LOCK_TOKEN contains the\n"
        "lock's token, which increases with every holder. If the lock is lost, the\n"
        "command receives SIGTERM, and SIGKILL 5 seconds later.",
    ),
    Command(
        "lock ctdb",
        "shared.ctdb:hold",
        "hold the cluster lock for Samba's ctdb",
        (Argument("NAME", "name of the lock, the same on all nodes"),),
        notes="ctdb runs this command if the section [cluster] of ctdb.conf has the line\n"
        "`cluster lock = !/usr/bin/clusterctl lock ctdb NAME`. It prints 0 if it has the\n"
        "lock, 1 if the lock is taken, or 3 after an error. It holds the lock until it\n"
        "receives SIGTERM, its parent ends, or the lock is lost.",
    ),
    Command("lock list", "shared.lock:list_", "list locks, their holders and waiting processes"),
    Command(
        "lock release",
        "shared.lock:release",
        "release a lock held by another process",
        (Argument("NAME", "name of the lock, as shown by `lock list`"),),
        WRITE_OPTIONS,
        "Use this if the holder hangs. The holder is notified, and the next process in\n"
        "line gets the lock immediately. Locks of dead processes, daemons and nodes are\n"
        "released automatically.",
    ),
    Command(
        "value get",
        "shared.log_and_values:get",
        "print a node's status value",
        (Argument("KEY", "name of the value"),),
        (Option("of", "name of the node; default: this node", "NODE"),),
    ),
    Command(
        "value set",
        "shared.log_and_values:set_value",
        "set a status value for this node",
        (
            Argument("KEY", "name of the value, at most 255 bytes"),
            Argument("VALUE", "at most 32 KiB; stdin if omitted or `-`", required=False),
        ),
        notes="The value is sent to all nodes at once, with or without quorum. An empty value\n"
        "deletes the key. Values are kept in memory and lost when this node's daemon\n"
        "restarts. The value `nodeip` is the address that other nodes show for this node.",
    ),
)
