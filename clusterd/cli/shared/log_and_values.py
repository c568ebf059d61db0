"""`log`: reads and writes the cluster log."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

from clusterd.cli.context import CommandContext
from clusterd.cli.output import print_error, printable
from clusterd.client import Missed, UsageError
from clusterd.control.log_kinds import is_daemon_tag

if TYPE_CHECKING:
    from clusterd.control.responses.status import LogEntry

_SEVERITIES = ("emergency", "alert", "critical", "error", "warning")
_MAX_PREVIOUS = 200  # maximum number of existing entries that `--follow` prints


def log(context: CommandContext) -> int:
    """Print the cluster log, follow it, or add an entry."""
    if context["write"] is not None:
        return _write(context)
    if context["follow"]:
        return _follow(context)
    with context.client() as client:
        answer = client.log(
            context["number"],
            context["user"],
            node=context["of"],
            kinds=context["kind"],
            since=context["since"],
            until=context["until"],
        )
    lines = [_line(entry) for entry in answer["entries"]]
    context.print_answer(answer, lambda: "\n".join(lines) or "no entries")
    return 0


def _write(context: CommandContext) -> int:
    from clusterd.admin import audit

    user = audit.user_name()
    with context.client() as client:
        written = client.write_log(context["write"], tag=context["tag"], user=user, priority=context["priority"])
    context.print_answer(written, lambda: "written")
    return 0


def _follow(context: CommandContext) -> int:
    if context["since"] is not None or context["until"] is not None:
        raise UsageError("--follow cannot be combined with --since or --until")
    client, first = context.client(), min(context["number"], _MAX_PREVIOUS)
    context.prepare_stream()
    try:
        while True:
            try:
                for entry in client.watch_log(first, context["user"], node=context["of"], kinds=context["kind"]):
                    if context.json:
                        context.print_json(entry)
                    else:
                        context.print(_line(entry))
            except Missed as missed:
                print_error(missed.message)
                first = 0
    except KeyboardInterrupt:
        return 0


def _line(entry: LogEntry) -> str:
    """Format an entry as syslog does, with its severity if it is a warning or worse."""
    when = time.strftime("%b %d %H:%M:%S", time.localtime(entry["time"]))
    severity = f"{_SEVERITIES[entry['priority']]}: " if entry["priority"] < len(_SEVERITIES) else ""
    is_named = is_daemon_tag(entry["tag"]) and entry["text"].startswith((f"{entry['user']} ", f"{entry['user']}:"))
    source = f"{entry['tag']}[{entry['pid']}]" + ("" if is_named else f" {entry['user']}")
    return printable(f"{when}  {entry['node']}  {source}: {severity}{entry['text']}")
