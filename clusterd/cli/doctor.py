"""`doctor`: prints the findings of the checks in admin/doctor/."""

from __future__ import annotations

from collections.abc import Iterable

import click
from rich.table import Table
from rich.text import Text

from clusterd.admin.doctor.finding import Finding
from clusterd.admin.doctor.node_facts import NodeFacts
from clusterd.admin.doctor.run import examine, to_row
from clusterd.cli.declare import command
from clusterd.cli.hints import adapt_commands
from clusterd.cli.terminal import Terminal
from clusterd.health.problems import CHECK_TITLES
from clusterd.text import format_since


@command
@click.option("--deep", is_flag=True, help="also read the store back from disk, and repair any damage")
def doctor(ui: Terminal, deep: bool) -> int:
    """Find problems on this node and suggest fixes.

    Shows the problems of the whole cluster, as `status` does, and checks the daemon, configuration, network and disk
    of this node. It also works when the daemon is not running. Skipped checks are marked `-`; run the command as root
    to check everything. Exits 1 if there is a problem; warnings do not count.
    """
    found = examine(NodeFacts(ui), deep)
    shown = ((name, one._replace(advice=adapt_commands(ui, one.advice))) for name, one in found)
    ui.print_answer({"checks": [to_row(name, one) for name, one in found]}, lambda: findings(shown))
    return int(any(one.state == "problem" for _, one in found))


def findings(rows: Iterable[tuple[str, Finding]]) -> Table:
    """Return a table with one row per check, each followed by its advice."""
    grid = Table.grid(padding=(0, 2, 0, 0))
    colors = {"ok": "green", "warning": "yellow", "problem": "bold red"}
    for title, found in _join_skipped([(CHECK_TITLES.get(name, name), found) for name, found in rows]):
        message = Text.assemble(found.message, (format_since(found.since), "dim"))
        grid.add_row(Text(found.state or "-", colors.get(found.state or "", "dim")), title, message)
        if found.advice:
            grid.add_row("", "", Text(f"> {found.advice}", "bold"))
    return grid


def _join_skipped(rows: list[tuple[str, Finding]]) -> list[tuple[str, Finding]]:
    """Replace the checks that were skipped for the same reason by one row at the end."""
    titles: dict[Finding, list[str]] = {}
    for title, found in rows:
        if found.state is None:
            titles.setdefault(found, []).append(title)
    joined = {found: names for found, names in titles.items() if len(names) > 1}
    return [row for row in rows if row[1] not in joined] + [
        ("skipped", found._replace(message=f"{found.skipped}: {', '.join(names)}")) for found, names in joined.items()
    ]
