"""`update status`: shows each node's version, the cluster's active store level, and the next step of an update."""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterd.admin.cluster.update_status import UpdateReport, check_update
from clusterd.cli.declare import command
from clusterd.cli.terminal import Terminal
from clusterd.text import printable

if TYPE_CHECKING:
    from rich.console import RenderableType


@command
def status(ui: Terminal) -> int:
    """Show the version of each node, and which to update next.

    For each node, shows the version that the node runs or last reported, and since when. Also shows the highest feature
    level of the store that the node supports, and whether the other nodes keep quorum while it restarts. New features
    become active when all nodes support them. Exits 0.
    """
    with ui.client() as client:
        report = check_update(client)
    ui.print_answer(report.answer(), lambda: text(report))
    return 0


def text(report: UpdateReport) -> RenderableType:
    from rich.console import Group
    from rich.text import Text

    from clusterd.cli import render

    lines = [Text(printable(line)) for line in report.summary()]
    return Group(render.versions(report.answer()["nodes"], report.asleep), Text(""), *lines)
