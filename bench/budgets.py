"""Defines the performance goals and compares results with them.

A ratio divides clusterd's figure by the peer's from the same run; the median over the rounds counts. An absolute limit
has the unit of the figure and applies to the worst round.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Any

from bench.stats import Spread
from bench.summary import OURS, FigureKey, Figures, Row, figures, ratio

ALL, OWN, LAST = "in all daemons", "in the sender", "in the last of three"
"""The places where a delivery is measured."""
_TOKEN = "bare token round three nodes, 64 B", LAST
_SELDOM_TOKEN = "bare token round three nodes, one every 20 ms", LAST
_ROUND_TRIP = "UDP round trip, 64 B, loopback", ""
SEALED = "only encrypt, send twice, and decrypt twice"
_SYNC = "append 1 kB and fdatasync", ""
_PROBES = 11 * 16384.0  # bytes for the probes of the disk in five minutes: 4 KiB each, and their metadata


@dataclass(frozen=True, slots=True)
class Budget:
    """One goal.

    limit: the maximum for figures where lower is better; otherwise the minimum.
    peer:  None for an absolute limit.
    floor: the case and the measure of the suite `floors` that shows what the machine permits. None if this figure has
           a floor of its own, or none at all.
    """

    work: str
    what: FigureKey
    limit: float
    peer: str | None = None
    floor: tuple[str, str] | None = None

    @property
    def words(self) -> str:
        sign = "≤" if self.what.less_is_better else "≥"
        return f"{sign} {self.limit:g}{'x' if self.peer else ' ' + self.what.unit}"

    def judge(self, found: Figures) -> Verdict:
        """Return the verdict for these results."""
        key = self.what if self.floor is None else FigureKey("floors", *self.floor, self.what.of, self.what.unit)
        floor = found.get(key, {}).get("floor")
        return replace(self._compare(found), floor=Spread.of(floor.values()) if floor else None)

    def _compare(self, found: Figures) -> Verdict:
        subjects = found.get(self.what, {})
        ours = subjects.get(OURS)
        if not ours:
            return Verdict(self, None, why=f"no results of {self.what.suite}")
        own = Spread.of(ours.values())
        if self.peer is None:
            return Verdict(self, self._holds(own.most if self.what.less_is_better else own.least), own)
        if self.peer not in subjects:
            return Verdict(self, None, own, why=f"{self.peer} was not measured (make bench-peers)")
        pairs = ratio(ours, subjects[self.peer])
        if pairs is None:
            return Verdict(self, None, own, why=f"no rounds of {self.peer} to compare with")
        return Verdict(self, self._holds(pairs.median), own, Spread.of(subjects[self.peer].values()), pairs)

    def _holds(self, value: float) -> bool:
        return value <= self.limit if self.what.less_is_better else value >= self.limit


@dataclass(frozen=True, slots=True)
class Verdict:
    """The result of one budget.

    met: None if the budget was not measured; `why` then contains the reason.
    """

    budget: Budget
    met: bool | None
    ours: Spread | None = None
    peer: Spread | None = None
    ratio: Spread | None = None
    why: str = ""
    floor: Spread | None = None

    def line(self) -> dict[str, Any]:
        """Return the line for the results file."""
        pairs = self.ratio
        return {
            "suite": "budgets",
            "case": self.budget.work,
            "unit": self.budget.what.unit,
            "ours": self.ours and self.ours.median,
            "peer": self.peer and self.peer.median,
            "peer_name": self.budget.peer or "",
            "ratio": {"median": pairs.median, "least": pairs.least, "most": pairs.most} if pairs else {},
            "floor": self.floor and self.floor.median,
            "budget": self.budget.words,
            "met": self.met,
            "why": self.why,
        }


def _latency(work: str, case: str, limit: float, floor: tuple[str, str]) -> list[Budget]:
    return [
        Budget(f"{work}, {of}", FigureKey("latency", case, LAST, of, "us"), limit, "corosync", floor)
        for of in ("p50", "p99")
    ]


def _libcpg(size: str) -> list[Budget]:
    case = f"{size}, one at a time"
    return [
        Budget(f"{size} through libcpg, {at}, {of}", FigureKey("libcpg", case, at, of, "us"), 1.0, "corosync", floor)
        for at, floor in ((OWN, _ROUND_TRIP), (LAST, _TOKEN))
        for of in ("p50", "p99")
    ]


def _throughput(size: str, limit: float) -> Budget:
    what = FigureKey("throughput", size, "delivered", "value", "messages/s")
    return Budget(f"throughput {size}", what, limit, "corosync", (SEALED, size))


def _store(case: str) -> list[Budget]:
    work = f"durable 1 kB writes, {case}"
    rate = Budget(work, FigureKey("store", case, "1 kB, durable", "value", "writes/s"), 1.0, "etcd")
    times = [FigureKey("store", case, "a write", of, "us") for of in ("p50", "p99")]
    return [rate, *(Budget(f"{work}, {what.of}", what, 1.0, "etcd", _SYNC) for what in times)]


def _jitter(beside: str) -> Budget:
    what = FigureKey("jitter", beside, "p99.9, real-time", "value", "ms")
    return Budget(f"delivery in all daemons beside: {beside}, p99.9", what, 5.0)


def _idle(process: str, case: str, mebibytes: float) -> list[Budget]:
    return [
        Budget(f"idle {process}, processor", FigureKey("idle", case, "CPU", "value", "%"), 0.5),
        Budget(f"idle {process}, memory", FigureKey("idle", case, "memory", "value", "MiB"), mebibytes),
    ]


def _arbiter(fault: str) -> Budget:
    return Budget(f"two nodes and an arbiter, {fault}", FigureKey("arbiter", fault, "interruption", "value", "s"), 2.0)


def _mount(work: str, case: str, limit: float, peer: str | None = None) -> Budget:
    """Return a budget for the median of a mount figure; in microseconds if there is no peer."""
    return Budget(f"mount: {work}, p50", FigureKey("mount", case, "", "p50", "us"), limit, peer)


def _mounted(work: str, case: str, measure: str, unit: str, limit: float) -> Budget:
    return Budget(f"mount: {work}", FigureKey("mount", case, measure, "value", unit), limit)


BUDGETS: Sequence[Budget] = (
    *_latency("delivery of 64 B, one at a time", "64 B, one at a time", 0.5, _TOKEN),
    *_latency("delivery of 64 B, one every 20 ms", "64 B, one every 20 ms", 0.4, _SELDOM_TOKEN),
    *(budget for size in ("64 B", "1 kB", "16 kB", "200 kB") for budget in _libcpg(size)),
    _throughput("64 B", 1.0),
    _throughput("1600 B", 2.0),
    _throughput("8000 B", 5.0),
    _throughput("200 kB", 5.0),
    *_store("1 client"),
    *_store("8 clients"),
    *_store("64 clients"),
    Budget(
        "SIGKILL to the new verdict elsewhere",
        FigureKey("failover", "killed, 3 nodes", "new verdict", "value", "ms"),
        0.12,
        "corosync",
    ),
    Budget("nobody declared dead", FigureKey("failover", "3 CPU hogs", "false deaths told", "value", "verdicts"), 0.0),
    _arbiter("a node loses power"),
    _arbiter("the nodes lose each other"),
    Budget(
        "link 0 cut to delivery over link 1",
        FigureKey("links", "link 0 cut", "pause in deliveries", "value", "ms"),
        0.3,
        "corosync",
    ),
    Budget(
        "path MTU drops to delivery again",
        FigureKey("links", "path MTU drops to 1200", "pause in deliveries", "value", "ms"),
        1000.0,
    ),
    _jitter("3 CPU hogs"),
    _jitter("disk flood"),
    _jitter("a subscriber that never reads"),
    _jitter("watcher storm"),
    _jitter("100,000 entries"),
    _jitter("full state transfer"),
    *_idle("daemon", "3 nodes", 75.0),
    Budget(
        "idle daemon with corosync's token timeout, processor",
        FigureKey("idle", "3 nodes, token of 3.65 s", "CPU", "value", "%"),
        1.0,
        "corosync",
    ),
    *_idle("mount", "clusterd-mount", 50.0),
    *_idle("web service", "clusterd-web", 75.0),
    Budget("idle daemon, written to disk", FigureKey("idle", "3 nodes", "written", "value", "bytes"), _PROBES),
    Budget(
        "real daemons that form, deliver and lose a node",
        FigureKey("scale", "real daemons", "largest cluster", "value", "nodes"),
        32.0,
    ),
    Budget(
        "32 real daemons: SIGKILL to the new verdict",
        FigureKey("scale", "32 nodes", "killed to new verdict", "value", "ms"),
        1.5,
        "model, this machine",
    ),
    Budget(
        "64 simulated nodes on slow machines form a ring",
        FigureKey("scale", "64 nodes, simulated slow machines", "all started to one ring", "value", "s"),
        5.0,
    ),
    _mount("create 1 kB, durable", "create 1 kB", 1.0, "pmxcfs"),
    _mount("open, read 1 kB, close", "open, read 1 kB, close", 0.1, "pmxcfs"),
    _mount("read 1 kB of an open file", "read 1 kB of an open file", 0.1, "pmxcfs"),
    _mount("replace 100 B by rename, durable", "replace by rename, 100 B", 1.0, "pmxcfs"),
    _mount("write 512 KiB, durable", "create, 512 KiB", 20_000.0),
    _mount("read 512 KiB in steps of 4 KiB", "read in steps of 4 KiB, 512 KiB", 3000.0),
    _mount("list 10,000 files", "list 10,000 files", 20_000.0),
    _mount("refuse a write without quorum", "refused without quorum", 1000.0),
    _mounted("written to disk for 100 B, 16 threads", "written to disk for 100 B", "16 threads", "bytes", 1024.0),
    _mounted(
        "delivery beside a 16 MiB file, p99.9", "beside a 16 MiB file that is written", f"{ALL}, p99.9", "ms", 5.0
    ),
    _mounted("written by a byte put, 4 KiB files", "bursts of 4 KiB files", "written by a byte put", "bytes", 3.0),
    _mounted("idle daemon and mount, written to disk", "idle, with mounts", "written", "bytes", _PROBES),
)


def judge(rows: Sequence[Row]) -> list[Verdict]:
    """Judge every budget against these result lines."""
    found = figures(rows)
    return [budget.judge(found) for budget in BUDGETS]
