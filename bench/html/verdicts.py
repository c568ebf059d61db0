"""Shows the budgets at the top of the page: result, goal, and whether it was met."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from bench.html import units
from bench.html.results import Results, Row, as_number


@dataclass(frozen=True, slots=True)
class Verdict:
    """One budget, as text for readers.

    met: None if the figure is not judged; `why` may then contain the reason.
    """

    work: str
    ours: str
    peer: str
    peer_name: str
    ratio: str
    spread: str
    budget: str
    met: bool | None
    why: str

    @property
    def word(self) -> str:
        return {True: "met", False: "missed", None: "not judged"}[self.met]


def verdicts(results: Results) -> list[Verdict]:
    """Return the verdicts in the rows of the suite `budgets`. If a case is repeated, its last row counts."""
    return [_verdict(row) for row in {row.case: row for row in results.of("budgets")}.values()]


def _verdict(row: Row) -> Verdict:
    def format_value(name: str) -> str:
        value = row.number(name)
        return row.text(name) if value is None else units.quantity(value, row.unit)

    given = row.values.get("ratio")
    ratio = {name: as_number(value) for name, value in given.items()} if isinstance(given, dict) else {}
    median, least, most = (ratio.get(name) for name in ("median", "least", "most"))
    met = row.values.get("met")
    return Verdict(
        work=row.case,
        ours=format_value("ours"),
        peer=format_value("peer"),
        peer_name=row.text("peer_name"),
        ratio="" if median is None else f"{units.number(median)}x",
        spread="" if least is None or most is None else f"{units.number(least)} to {units.number(most)}",
        budget=row.text("budget"),
        met=met if isinstance(met, bool) else None,
        why=row.text("why"),
    )


def summary(found: Iterable[Verdict]) -> str:
    """Summarize the verdicts in one sentence."""
    judged = [one.met for one in found if one.met is not None]
    return f"{sum(judged)} of {len(judged)} budgets met." if judged else "No budget was judged in this run."
