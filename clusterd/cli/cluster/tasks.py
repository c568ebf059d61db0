"""`task list` and `task show`: show the commands that the web interface and the API have started."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

import click

from clusterd.cli.declare import argument, command
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import Value, number
from clusterd.text import format_moment, printable

if TYPE_CHECKING:
    from rich.console import RenderableType
    from rich.text import Text

    from clusterd.control.responses.tasks import Task, TaskDetails

_MARKS = {"ok": "ok  ", "warning": "!!  "}
_CLOCK = "%H:%M:%S"


def _parse_id(text: str) -> str:
    if not re.fullmatch("[1-9][0-9]{0,9}-[0-9a-f]{12}", text):
        raise ValueError("expected an ID from `clusterctl task list`")
    return text


@command
@click.option("--guest", metavar="ID", type=number(1, 0xFFFFFFFF), help="list only the tasks of this guest")
@click.option("--limit", metavar="N", type=number(1, 1000), default=20, help="show the newest N tasks; default: 20")
def list_(ui: Terminal, guest: int | None, limit: int) -> None:
    """List the recent tasks of all nodes.

    A task is a command that the web interface or the HTTP API has started. For
    commands in a terminal, and for schedules, see `clusterctl log`.
    """
    with ui.client() as client:
        result = client.tasks(limit, guest)
    ui.print_answer(result, lambda: _table(result["tasks"]) if result["tasks"] else "There are no recent tasks.")


@command
@argument("ident", "the task's ID", Value(_parse_id), metavar="TASK")
def show(ui: Terminal, ident: str) -> None:
    """Show a task and its log.

    Every node knows a task's state and error. Its log is only on the node that ran
    it, and only administrators can read it there.
    """
    with ui.client() as client:
        task = client.task(ident)
        this_node = client.connect().node_name
    ui.print_answer(task, lambda: _details(task, this_node))


def _table(tasks: list[Task]) -> RenderableType:
    from rich.text import Text

    from clusterd.cli.render import new_table

    table = new_table(*((title, "left") for title in ("Task", "Time", "User", "State", "Command")))
    for task in tasks:
        words = (task["command"] or "").removeprefix("clusterctl ")
        created = format_moment(task["created"] or 0)
        table.add_row(task["id"], created, Text(printable(task["user"] or "")), _state(task), Text(printable(words)))
    return table


def _state(task: Task) -> Text:
    from rich.text import Text

    from clusterd.cli.render import BAD, GOOD

    return Text(task["state"], {"succeeded": GOOD, "failed": BAD, "unknown": "yellow"}.get(task["state"], ""))


def _details(task: TaskDetails, this_node: str) -> RenderableType:
    from rich.console import Group
    from rich.text import Text

    from clusterd.cli.render import facts

    error = task["error"]
    started = task["started"]
    ended = task["ended"]
    texts = {
        "Command": task["command"],
        "Node": task["node"],
        "User": task["user"],
        "Started": format_moment(started, _CLOCK) if started else None,
        "Ended": format_moment(ended, _CLOCK) if ended else None,
        "Progress": task["progress"],
        "Error": error["message"] if error else None,
        "Next step": error["hint"] if error else None,
    }
    rows = [(label, Text(printable(text))) for label, text in texts.items() if text]
    summary = facts(("Task", task["id"]), ("State", _state(task)), *rows)

    if task["log"] is not None:
        lines = [Text(_MARKS.get(line["kind"], "") + printable(line["text"])) for line in task["log"]]
        return Group(summary, "", *lines) if lines else summary
    if task["command"] is None:
        return summary
    where = "as root" if task["node"] == this_node else f"as root on {task['node']}"
    return Group(summary, "", f"To read its log, run this command {where}.")
