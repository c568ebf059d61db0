"""Renders the findings of `doctor` as a table."""

from __future__ import annotations

from collections.abc import Iterable

from rich.table import Table
from rich.text import Text

from clusterd.cli.doctor.finding import Finding
from clusterd.health.problems import CHECK_TITLES
from clusterd.text import format_since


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
