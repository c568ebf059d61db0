"""`explain failover`: shows how fast failed nodes and links are detected, and which link takes over."""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterd.admin.failover_report import FailoverReport, explain_failover
from clusterd.cli.declare import command
from clusterd.cli.terminal import Terminal

if TYPE_CHECKING:
    from rich.console import RenderableType


@command
def run(ui: Terminal) -> None:
    """Show how fast a failed node or link is detected.

    Lists the active timeouts and the corosync.conf keys that set them.
    """
    with ui.client() as client:
        report = explain_failover(client)
    ui.print_answer(report.answer(), lambda: text(report))


def text(report: FailoverReport) -> RenderableType:
    from rich.console import Group
    from rich.text import Text

    from clusterd.cli import render

    lease = report.lease()
    return Group(
        render.timeouts(
            "When a node fails",
            [(t.meaning, t.seconds, report.setting(t)) for t in report.timeouts()],
        ),
        Text("\nWhen a link fails", "bold"),
        render.bullet_list(report.link_lines()),
        Text("\nWhen a node loses its connection or its process is paused", "bold"),
        render.bullet_list(
            [
                f"a pause of up to {report.pause:.2f} s has no effect",
                f"after {lease.seconds:.2f} s, the node loses quorum, before the others continue without it",
                "it rejoins automatically once it is running and reachable again",
            ]
        ),
    )
