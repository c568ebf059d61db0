"""Holds the result of a run: the broken promise, or the number of checks per promise, and other figures."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from textwrap import fill

from tests.sim.history import Violation

ENOUGH = {"nodes": 3, "seconds": 15.0, "faults": 3, "acked": 50}  # minimal figures for a run to count
JUDGED = "judged "  # prefix of the figures with the number of checks per promise
# Each must have been checked in some of many runs (tests/sim/required.py has the numbers), or its checker does not
# work.
PROMISES = (
    "E1-E15",
    "E13-E14",
    "O7",
    "G1-G6",
    "K1-K3",
    "K4",
    "A1",
    "A2",
    "A3",
    "A4",
    "A5",
    "Q1",
    "Q2",
    "Q3",
    "Q4",
    "Q4 after a pause",
    "Q5",
    "S1",
    "S2",
    "S2 of moves",
    "S3",
    "S4",
    "S5",
    "S6",
    "voter set",
    "once",
    "watch",
    "mounts",
    "X1",
    "X1 of tables",
    "X2",
    "L1",
    "L2",
    "L3",
    "L4",
    "L9",
    "T1",
    "Z1",
    "Z2",
    "V1",
)
TOTALS = (
    "gathers",
    "recoveries_with_messages",
    "merges",
    "transfers",
    "tokens_lost",
    "refused_writes",
    "writes_with_half_of_the_data",
    "unknown_writes",
    "group_messages",
    "changes_applied",
    "changes_refused",
    "rotations",
    "removals",
    "replayed",
    "guests_taken",
    "guests_marked",
)


_NO_BREAK = "\xa0"


@dataclass(slots=True)
class Report:
    """The result of a run.

    failure: the broken promise, or the exception of a node.
    title:   of a stored plan.
    """

    seed: int
    nodes: int
    failure: Violation | None = None
    details: str = ""
    counts: dict[str, float] = field(default_factory=dict)
    fingerprint: str = ""
    wall: float = 0.0
    title: str = ""

    @property
    def counted(self) -> bool:
        """True if the run did enough to count."""
        return all(self.counts.get(name, 0) >= least for name, least in ENOUGH.items())

    @property
    def name(self) -> str:
        return self.title or f"{self.seed:06x}"


def figures(title: str, counts: Iterable[tuple[str, float]], zeros: bool = True) -> str:
    """Return the figures above zero as text in several lines, followed by the names of the others if `zeros`."""
    named = [(name.replace("_", " "), number) for name, number in counts]
    some = [f"{number:.0f} {name}" for name, number in named if number]
    none = [name for name, number in named if not number]
    lines = [f"{title}: {_unbroken(some) or 'none'}"]
    if some and none and zeros:
        lines.append(f"  none: {_unbroken(none)}")
    wrapped = (fill(line, 120, subsequent_indent="    ", break_on_hyphens=False) for line in lines)
    return "\n".join(wrapped).replace(_NO_BREAK, " ")


def _unbroken(items: list[str]) -> str:
    return ", ".join(item.replace(" ", _NO_BREAK) for item in items)
