"""`explain quorum` and `explain failover`: predict quorum and failover after failures."""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterd.admin.cluster.explain_failover import FailoverReport, explain_failover
from clusterd.admin.cluster.explain_quorum import QuorumReport, explain_quorum
from clusterd.cli.declare import command
from clusterd.cli.terminal import Terminal
from clusterd.text import printable

if TYPE_CHECKING:
    from rich.console import RenderableType


@command
def quorum(ui: Terminal) -> None:
    """Show whether quorum survives the loss of nodes or a site.

    The prediction is based on the current votes, active options and online nodes. Exits 0 even without quorum; in
    scripts, use `clusterctl quorum`.
    """
    with ui.client() as client:
        report = explain_quorum(client)
    ui.print_answer(report.answer(), lambda: quorum_text(report))


def quorum_text(report: QuorumReport) -> RenderableType:
    from rich.console import Group
    from rich.text import Text

    from clusterd.cli import render

    quorate = report.verdict["quorate"]
    head = Text("Quorate: " if quorate else "Not quorate: ", "green" if quorate else "bold red")
    head.append(f"{report.verdict['reason']}.", "default")
    parts: list[RenderableType] = [head, *map(Text, filter(None, (*report.summary(), report.sites_text())))]
    if quorate and (len(report.outlook.members) > 1 or report.has_arbiter):
        rows = []
        for description, lost in (*report.site_rows(), *report.rows()):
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


@command
def failover(ui: Terminal) -> None:
    """Show how fast a failed node or link is detected.

    Lists the active timeouts and the corosync.conf keys that set them.
    """
    with ui.client() as client:
        report = explain_failover(client)
    ui.print_answer(report.answer(), lambda: failover_text(report))


def failover_text(report: FailoverReport) -> RenderableType:
    from rich.console import Group
    from rich.text import Text

    from clusterd.cli import render

    lease = report.lease()
    return Group(
        render.timeouts(
            "When a node fails",
            [(t.meaning, t.seconds, report.setting(t)) for t in report.timeouts()],
        ),
        *([Text(f"\nToken timeout: {printable(report.reason)}")] if report.reason else []),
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
