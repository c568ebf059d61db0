"""`log`: reads and writes the cluster log."""

from __future__ import annotations

import time
from contextlib import suppress
from datetime import datetime, timedelta
from datetime import time as time_of_day
from functools import partial
from typing import TYPE_CHECKING

import click

from clusterd.auth import audit
from clusterd.cli.declare import command
from clusterd.cli.output import print_error
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import MEMBER, Value, number
from clusterd.client import Missed, UsageError
from clusterd.control.log_kinds import KINDS, is_daemon_tag
from clusterd.text import printable

if TYPE_CHECKING:
    from clusterd.control.responses.status import LogEntry

_SEVERITIES = ("emergency", "alert", "critical", "error", "warning")
_MAX_PREVIOUS = 200  # maximum number of existing entries that `--follow` prints


def _log_kinds(text: str) -> list[str]:
    kinds = text.split(",")
    if not set(kinds) <= set(KINDS):
        raise ValueError(f"expected one or more of {','.join(KINDS)}")
    return kinds


def _past_time(text: str) -> float:
    """Parse `2026-12-24 16:00`, `16:00` (today) or an age such as `30m` into a Unix time."""
    units = {"m": "minutes", "h": "hours", "d": "days"}
    try:
        if text[:-1].isdecimal() and text[-1] in units:
            return (datetime.now() - timedelta(**{units[text[-1]]: int(text[:-1])})).timestamp()
        if ":" in text[:3]:
            return datetime.combine(datetime.now(), time_of_day.fromisoformat(text)).timestamp()
        return max(0.0, datetime.fromisoformat(text).timestamp())
    except (ValueError, OverflowError):
        raise ValueError('expected a time such as "2026-12-24 16:00", 16:00, 30m, 2h or 7d (ago)') from None


@command
@click.option(
    "-n", "--number", "count", metavar="N", type=number(0, 1000), default=50, help="number of entries; default: 50"
)
@click.option("--user", metavar="U", help="show only entries from this user, such as root@pam")
@click.option("--of", "node", metavar="NODE", type=MEMBER, help="show only entries from this node")
@click.option(
    "--kind",
    "kinds",
    metavar="KIND,..",
    type=Value(_log_kinds),
    help="only membership, quorum, link, store, admin or program",
)
@click.option(
    "--since", metavar="TIME", type=Value(_past_time), help="show only entries from this time on, such as 2h (ago)"
)
@click.option(
    "--until", metavar="TIME", type=Value(_past_time), help="show only entries before this time, such as 16:00"
)
@click.option("-f", "--follow", is_flag=True, help="keep printing new entries until Ctrl-C")
@click.option("--write", "text", metavar="TEXT", help="add an entry instead of showing the log")
@click.option("--tag", metavar="TAG", default="note", help="with --write: program name; default: note")
@click.option(
    "--priority", metavar="P", type=number(0, 7), default=6, help="with --write: 0 (emergency) to 7 (debug); default: 6"
)
def log(
    ui: Terminal,
    count: int,
    user: str | None,
    node: str | None,
    kinds: list[str] | None,
    since: float | None,
    until: float | None,
    follow: bool,
    text: str | None,
    tag: str,
    priority: int,
) -> None:
    """Show the cluster log, with the newest entry last.

    The log is identical on all nodes, survives a power failure, and keeps the newest 128 KiB from each node. One node
    logs `membership` and `quorum` for the whole cluster; each node logs its own `link` and `store` entries. `admin`
    shows changes by administrators. TIME is a time of day, a date, both ("2026-12-24 16:00"), or an age (30m, 2h, 7d).
    With --json, the newest entry comes first.
    """
    if text is not None:
        with ui.client() as client:
            written = client.write_log(text, tag=tag, user=audit.user_name(), priority=priority)
        ui.print_answer(written, lambda: "written")
    elif follow:
        if since is not None or until is not None:
            raise UsageError("--follow cannot be combined with --since or --until")
        _follow(ui, min(count, _MAX_PREVIOUS), user, node, kinds)
    else:
        with ui.client() as client:
            answer = client.log(count, user, node=node, kinds=kinds, since=since, until=until)
        ui.print_answer(answer, lambda: "\n".join(map(_line, reversed(answer["entries"]))) or "no entries")


def _follow(ui: Terminal, previous: int, user: str | None, node: str | None, kinds: list[str] | None) -> None:
    """Print the latest `previous` entries, then each new one until Ctrl-C."""
    client = ui.client()
    ui.prepare_stream()
    with suppress(KeyboardInterrupt):
        while True:
            try:
                for entry in client.watch_log(previous, user, node=node, kinds=kinds):
                    ui.print_answer(entry, partial(_line, entry))
            except Missed as missed:
                print_error(missed.message)
                previous = 0


def _line(entry: LogEntry) -> str:
    """Format an entry as syslog does, with its severity if it is a warning or worse."""
    when = time.strftime("%b %d %H:%M:%S", time.localtime(entry["time"]))
    severity = f"{_SEVERITIES[entry['priority']]}: " if entry["priority"] < len(_SEVERITIES) else ""
    is_named = is_daemon_tag(entry["tag"]) and entry["text"].startswith((f"{entry['user']} ", f"{entry['user']}:"))
    source = f"{entry['tag']}[{entry['pid']}]" + ("" if is_named else f" {entry['user']}")
    return printable(f"{when}  {entry['node']}  {source}: {severity}{entry['text']}")
