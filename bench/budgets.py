"""Defines what the benchmark judges: what a user would notice, each figure against its peer.

A ratio divides clusterd's figure by the peer's from the same run; the median over the rounds counts. An absolute limit
has the unit of the figure and applies to the worst round.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Any

from bench.stats import Spread
from bench.summary import OURS, FigureKey, Figures, Row, figures, ratio

ALL, LAST = "in all daemons", "in the last of three"
"""The places where a delivery is measured."""
CALLBACK = "longest callback"
"""The processor time for which one callback blocks a daemon's event loop.

A virtual machine also counts some pauses of its host as processor time. A long callback of the daemon returns in every
catch-up, but those pauses do not. So the best catch-up is judged. The results have the worst one too."""
FLOOR = "floor"
"""The subject that shows what the machine permits. For p99.9, it is a bare token at the same time."""
ABOVE_FLOOR = 3.0
"""Milliseconds by which p99.9 may exceed the floor, on a machine whose floor leaves less than that to the limit."""


@dataclass(frozen=True, slots=True)
class Budget:
    """One row of the verdict.

    limit: the maximum for figures where lower is better, otherwise the minimum; None if the row is only shown.
    peer:  None or FLOOR for an absolute limit.
    """

    work: str
    what: FigureKey
    limit: float | None
    peer: str | None = None

    @property
    def words(self) -> str:
        if self.limit is None:
            return ""
        sign = "≤" if self.what.less_is_better else "≥"
        return f"{sign} {self.limit:g}{' ' + self.what.unit if self.peer in (None, FLOOR) else 'x'}"

    def judge(self, found: Figures) -> Verdict:
        """Return the verdict for these results, which must include clusterd's."""
        ours, theirs = found[self.what][OURS], found[self.what].get(self.peer or "", {})
        own, pairs = Spread.of(ours.values()), ratio(ours, theirs)
        shown = Verdict(self, None, own, Spread.of(theirs.values()) if theirs else None, pairs)
        if self.limit is None:
            return shown
        if self.peer in (None, FLOOR):
            limits = {turn: max(self.limit, floor + ABOVE_FLOOR) for turn, floor in theirs.items()}
            return replace(shown, met=all(self._holds(ours[turn], limits.get(turn, self.limit)) for turn in ours))
        if pairs is None:
            return replace(shown, why=f"{self.peer} was not measured (make bench-peers)")
        return replace(shown, met=self._holds(pairs.median, self.limit))

    def _holds(self, value: float, limit: float) -> bool:
        return value <= limit if self.what.less_is_better else value >= limit


@dataclass(frozen=True, slots=True)
class Verdict:
    """The result of one budget.

    met: None if it is not judged; `why` then contains the reason, unless the budget has no limit.
    """

    budget: Budget
    met: bool | None
    ours: Spread
    peer: Spread | None
    ratio: Spread | None
    why: str = ""

    def line(self) -> dict[str, Any]:
        """Return the line for the results file."""
        pairs = self.ratio
        return {
            "suite": "budgets",
            "case": self.budget.work,
            "unit": self.budget.what.unit,
            "ours": self.ours.median,
            "peer": self.peer and self.peer.median,
            "peer_name": self.budget.peer or "",
            "ratio": {"median": pairs.median, "least": pairs.least, "most": pairs.most} if pairs else {},
            "budget": self.budget.words,
            "met": self.met,
            "why": self.why,
        }


def _latency(work: str, case: str, of: str, limit: float | None) -> Budget:
    return Budget(work, FigureKey("latency", case, LAST, of, "us"), limit, "corosync")


def _jitter(work: str, beside: str) -> Budget:
    return Budget(f"delivery p99.9, {work}", FigureKey("jitter", beside, "p99.9, real-time", "value", "ms"), 5.0, FLOOR)


def _value(work: str, where: tuple[str, str, str], unit: str, limit: float | None, peer: str | None = None) -> Budget:
    return Budget(work, FigureKey(*where, "value", unit), limit, peer)


BUDGETS: Sequence[Budget] = (
    _latency("delivery p50, one sender", "64 B, one at a time", "p50", 1.0),
    _latency("delivery p99, one sender", "64 B, one at a time", "p99", 1.0),
    _latency("delivery p50, senders in turn", "64 B, one at a time, senders in turn", "p50", None),
    _jitter("quiet host", "nothing else"),
    _jitter("busy CPUs", "3 CPU hogs"),
    _jitter("busy disk", "disk flood"),
    _jitter("many watchers", "watcher storm"),
    _jitter("a node catches up", "full state transfer"),
    _value(f"{CALLBACK}, best catch-up", ("jitter", "full state transfer", f"{CALLBACK}, best, real-time"), "ms", 4.0),
    *(
        _value(f"messages of {size}", ("throughput", size, "delivered"), "messages/s", 3.0, "corosync")
        for size in ("64 B", "1600 B", "200 kB")
    ),
    _value("a dead node is noticed", ("failover", "killed, 3 nodes", "new verdict"), "ms", 0.12, "corosync"),
    _value("false alarms on a busy host", ("failover", "3 CPU hogs", "false deaths told"), "verdicts", 0.0),
    _value("pause when a link is cut", ("links", "link 0 cut", "pause in deliveries"), "ms", 0.3, "corosync"),
    _value("two nodes, one loses power", ("arbiter", "a node loses power", "interruption"), "s", 2.0),
    _value("two nodes lose each other", ("arbiter", "the nodes lose each other", "interruption"), "s", 2.0),
    _value("idle CPU, same timeouts", ("idle", "3 nodes, token of 3.65 s", "CPU"), "%", 1.0, "corosync"),
    _value("durable writes, 1 writer", ("store", "1 client", "1 kB, durable"), "writes/s", 0.9, "etcd"),
    _value("durable writes, 8 writers", ("store", "8 clients", "1 kB, durable"), "writes/s", None, "etcd"),
    _value("durable writes, 64 writers", ("store", "64 clients", "1 kB, durable"), "writes/s", None, "etcd"),
)


def judge(rows: Sequence[Row]) -> list[Verdict]:
    """Judge the budgets for which these result lines have a figure of clusterd."""
    found = figures(rows)
    return [budget.judge(found) for budget in BUDGETS if OURS in found.get(budget.what, {})]
