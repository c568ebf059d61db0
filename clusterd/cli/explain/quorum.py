"""`explain quorum`: shows which nodes can fail, one or two at a time, as predicted by quorum/what_if.py."""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterd.admin.quorum_report import QuorumReport, explain_quorum
from clusterd.cli.declare import command
from clusterd.cli.terminal import Terminal

if TYPE_CHECKING:
    from rich.console import RenderableType


@command
def run(ui: Terminal) -> None:
    """Show whether quorum survives the loss of one or two nodes.

    The prediction is based on the current votes, active options and online nodes. Exits 0 even without quorum; in
    scripts, use `clusterctl quorum`.
    """
    with ui.client() as client:
        report = explain_quorum(client)
    ui.print_answer(report.answer(), lambda: text(report))


def text(report: QuorumReport) -> RenderableType:
    from rich.console import Group
    from rich.text import Text

    from clusterd.cli import render

    quorate = report.verdict["quorate"]
    head = Text("Quorate: " if quorate else "Not quorate: ", "green" if quorate else "bold red")
    head.append(f"{report.verdict['reason']}.", "default")
    parts: list[RenderableType] = [head, *map(Text, report.summary())]
    if quorate and (len(report.outlook.members) > 1 or report.has_arbiter):
        rows = []
        for description, lost in report.rows():
            then = report.after_loss(lost)
            breaker = report.name(then.breaker) if then.breaker else ""
            rows.append((description, then.votes, then.quorum, then.quorate, report.survives(lost), breaker))
        parts += [Text(""), render.failures(rows)]
        if not report.obstacle and (split := report.split_text()):
            parts += [Text(""), Text(split)]
    for title, lines in (("Active options", report.describe_options()), ("Notes", report.notes())):
        if lines:
            parts += [Text(f"\n{title}", "bold"), render.bullet_list(lines)]
    return Group(*parts)
