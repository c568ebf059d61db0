"""`doctor`: prints the results of the checks in admin/doctor/."""

from __future__ import annotations

from typing import Any

import click
from rich.table import Table
from rich.text import Text

from clusterd.admin.doctor.node_facts import NodeFacts
from clusterd.admin.doctor.run import examine
from clusterd.cli.declare import command
from clusterd.cli.hints import adapt_commands
from clusterd.cli.terminal import Terminal
from clusterd.health.problems import CHECK_TITLES
from clusterd.text import format_since


@command
@click.option("--deep", is_flag=True, help="also read the store back from disk, and repair any damage")
def doctor(ui: Terminal, deep: bool) -> int:
    """Find problems on this node and suggest fixes.

    Shows the problems of the whole cluster, as `status` does, and checks this node's daemon, configuration, network and
    disk. The command also works when the daemon is not running. Skipped checks are marked `-`; run the command as root
    to check everything. Exits 1 if there is a problem, but not if there are only warnings.
    """
    rows = examine(NodeFacts(ui), deep)
    ui.print_answer({"checks": rows}, lambda: _table(ui, rows))
    return int(any(row["state"] == "problem" for row in rows))


def _table(ui: Terminal, rows: list[dict[str, Any]]) -> Table:
    """Return a table with one row per check, each followed by its advice."""
    grid = Table.grid(padding=(0, 2, 0, 0))
    colors = {"ok": "green", "warning": "yellow", "problem": "bold red"}
    for row in _join_skipped([{**row, "name": CHECK_TITLES.get(row["name"], row["name"])} for row in rows]):
        message = Text.assemble(row["message"], (format_since(row["since"]), "dim"))
        grid.add_row(Text(row["state"] or "-", colors.get(row["state"], "dim")), row["name"], message)
        if row["advice"]:
            grid.add_row("", "", Text(f"> {adapt_commands(ui, row['advice'])}", "bold"))
    return grid


def _join_skipped(rows: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Combine the checks that were skipped for the same reason into a single row at the end of the table."""
    alike: dict[tuple[str, str | None], list[dict[str, Any]]] = {}
    for row in rows:
        if row["state"] is None:
            alike.setdefault((row["message"], row["advice"]), []).append(row)
    joined = [group for group in alike.values() if len(group) > 1]
    return [row for row in rows if not any(row in group for group in joined)] + [
        {**group[0], "name": "skipped", "message": f"{group[0]['skipped'] or ''}: {names}"}
        for group in joined
        for names in [", ".join(row["name"] for row in group)]
    ]
