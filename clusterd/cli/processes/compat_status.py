"""`compat status`: lists the connected programs written for corosync or pmxcfs, and why others cannot connect."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

from clusterd.admin.processes.compat_problems import find_problems
from clusterd.cli.declare import command
from clusterd.cli.terminal import Terminal
from clusterd.control.codes import DEFAULT_SOCKET
from clusterd.text import format_age

if TYPE_CHECKING:
    from rich.console import RenderableType

    from clusterd.control.responses.programs import ConnectedProgram, Programs
    from clusterd.control.responses.status import Problem


@command
def status(ui: Terminal) -> None:
    """List connected programs, and why others were refused.

    This covers programs such as Pacemaker, which use this node through clusterd-compat.
    """
    with ui.client() as client:
        answer, node = client.programs(), client.status()
    problems = list(find_problems(answer, ui.socket() == DEFAULT_SOCKET))
    # The cluster's own problems are in `clusterctl status`, except for those that these programs cause.
    problems += [one for one in node["problems"] if one["check"] == "programs" or one["code"] == "token_too_short"]

    def human() -> RenderableType:
        return _render(answer, problems)

    ui.print_answer({**answer, "problems": problems}, human)


def _render(answer: Programs, problems: list[Problem]) -> RenderableType:
    from rich.console import Group
    from rich.text import Text

    from clusterd.cli import render
    from clusterd.text import printable

    undated: list[Problem] = [{**one, "since": 0.0} for one in problems]  # most times are those of this command
    parts: list[RenderableType] = [render.problems(undated), Text("")] if problems else []
    if not answer["connected"]:
        return Group(*parts, Text("No program for corosync or pmxcfs is connected to this node."))
    table = render.new_table(("Program", "left"), ("Pid", "right"), ("Services", "left"), ("Group", "left"))
    table.add_column("Since", justify="right")
    processes: dict[int, list[ConnectedProgram]] = {}
    for one in answer["connected"]:
        processes.setdefault(one["pid"], []).append(one)
    for pid, rows in processes.items():
        services = ", ".join(sorted({row["service"] for row in rows}))
        groups = ", ".join(sorted({row["group"] for row in rows} - {""}))
        age = format_age(time.time() - min(row["since"] for row in rows))
        table.add_row(*map(printable, (rows[0]["name"], str(pid), services, groups or "-", age)))
    return Group(*parts, table)
