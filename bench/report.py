"""Writes results: tables to stdout, JSON lines to a file, and a progress bar to the terminal.

A line has `time`, `suite`, `case`, and usually `subject` (clusterd, a peer, floor), `measure`, `unit` and `round`. The
other fields depend on its kind:

    a single figure    "value"
    a distribution     "p50" "p99" "p999" "most" (us), "count", "histogram" (HdrHistogram V2, ns, base64)
    over time          "series": [[seconds, value], ...]
    a ratio to a peer  "ratio": {"median", "least", "most"}, "peer"; round by round
"""

from __future__ import annotations

import contextlib
import json
import sys
import time
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, TextIO

from rich.console import Console
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TaskID, TextColumn, TimeElapsedColumn
from rich.table import Table

from bench.stats import Spread
from bench.summary import Row


class Report:
    """Receives the results of all suites."""

    def __init__(self, file: Path | None, rows: list[Row] | None = None) -> None:
        """Open the results file.

        file: for the JSON lines.
        rows: its current content; without it, the file is overwritten.
        Raises OSError.
        """
        width = None if sys.stdout.isatty() else 140
        self._console = Console(highlight=False, width=width)
        self._file: TextIO | None = None
        if file is not None:
            self._file = file.open("w" if rows is None else "a", encoding="utf-8")
        self.rows: list[Row] = rows or []
        """All lines of the file."""
        self.has_details = True
        """False to leave out the tables of the suites."""
        self._held: list[Row] | None = None
        terminal = Console(stderr=True, highlight=False)
        columns = (TextColumn("{task.description}"), BarColumn(), MofNCompleteColumn(), TimeElapsedColumn())
        self._progress = Progress(*columns, console=terminal, transient=True, disable=not terminal.is_terminal)
        self._suites: TaskID | None = None
        self._steps: TaskID | None = None

    def close(self) -> None:
        self._progress.stop()
        if self._file is not None:
            self._file.close()

    def record(self, suite: str, case: str, values: Mapping[str, Any]) -> None:
        """Write one result to the file."""
        self.write({"suite": suite, "case": case, **values})

    def write(self, line: Row) -> None:
        """Write one complete line to the file."""
        row = {"time": time.time(), **line}
        if self._held is not None:
            self._held.append(row)
            return
        self._keep(row)

    def _keep(self, row: Row) -> None:
        self.rows.append(row)
        if self._file is not None:
            self._file.write(json.dumps(row) + "\n")
            self._file.flush()

    @contextlib.contextmanager
    def whole(self) -> Iterator[None]:
        """Keep the results that are recorded in the block if it succeeds, otherwise drop them. Not reentrant."""
        self._held = []
        try:
            yield
            held, self._held = self._held, None
            for row in held:
                self._keep(row)
        finally:
            self._held = None

    def table(self, title: str, columns: list[str], rows: list[list[str]], note: str = "", texts: int = 1) -> None:
        """Print a table without its empty columns. texts: the number of text columns; the others are figures."""
        used = [n for n in range(len(columns)) if n < texts or any(row[n] for row in rows)]
        columns, rows = [columns[n] for n in used], [[row[n] for n in used] for row in rows]
        table = Table(title=title, title_justify="left", caption=note or None, caption_justify="left")
        for number, column in enumerate(columns):
            table.add_column(column, justify="right" if number >= texts else "left", no_wrap=number > 0)
        for row in rows:
            table.add_row(*row)
        with self._hidden():
            self._console.print(table)

    def line(self, text: str) -> None:
        with self._hidden():
            self._console.print(text, markup=False)

    @contextlib.contextmanager
    def suite(self, name: str, number: int, of: int) -> Iterator[None]:
        """Show the progress of a suite: the upper bar counts suites, the lower one its steps."""
        if self._suites is None:
            self._suites = self._progress.add_task("suites", total=of)
        self._progress.update(self._suites, description=f"suite {name}", completed=number, total=of)
        self._steps = self._progress.add_task("", total=None)
        self._progress.start()
        try:
            yield
        finally:
            self._progress.stop()
            self._progress.remove_task(self._steps)
            self._steps = None

    def expect(self, steps: int) -> None:
        """Set the number of steps of this suite. Without it, the bar only shows activity."""
        if self._steps is not None:
            self._progress.update(self._steps, total=steps)

    @contextlib.contextmanager
    def doing(self, what: str) -> Iterator[None]:
        """Show one step on the terminal while it runs."""
        if self._steps is None:
            yield
            return
        self._progress.update(self._steps, description=what)
        yield
        self._progress.advance(self._steps)

    @contextlib.contextmanager
    def _hidden(self) -> Iterator[None]:
        """Hide the progress bars while permanent output is printed."""
        running = self._progress.live.is_started
        self._progress.stop()
        yield
        if running:
            self._progress.start()


def number(value: float) -> str:
    """Format with three significant digits, or all digits before the decimal point."""
    if value >= 100:
        return f"{value:,.0f}"
    return f"{value:.1f}" if value >= 10 else f"{value:.2f}"


def spread(value: Spread) -> str:
    """Format as `median (least-most)`."""
    return f"{number(value.median)} ({number(value.least)}-{number(value.most)})"
