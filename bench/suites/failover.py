"""Measures the time until clients of the other nodes are notified that a node has failed or left.

FAULTS lists the faults. The suite also checks that a node is not declared dead if it only waits for a processor.
"""

from __future__ import annotations

import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import AbstractContextManager, ExitStack

from bench import contest
from bench.arguments import Options
from bench.clusterd import Clusterd
from bench.contest import Figures
from bench.place import Trouble
from bench.report import Report
from bench.subjects import RINGS, Ring, Verdict, Verdicts
from bench.summary import OURS
from tests.harness.processes import DIE_WITH_US, uninterrupted

FAULTS: dict[str, Callable[[Ring, int], None]] = {
    "killed": lambda ring, node: ring.kill(node),
    "stopped (SIGSTOP)": lambda ring, node: ring.pause(node),
    "cable pulled": lambda ring, node: ring.cut_off(node),
    "left": lambda ring, node: ring.leave(node),
}
MEASURE = "new verdict"
_LIMIT = 60.0  # seconds
_LARGE = (16, 9)  # nodes, in a full run: the first of these that the machine can run
_LANES = 5  # parallel rings of a peer
_HOGS, _HOG_MINUTES = 3, (0.5, 10.0)  # quick, full


def run(options: Options, report: Report) -> None:
    """Run all faults, with the nodes in turn.

    A peer needs many seconds and mostly waits, so several of its rings fail at the same time while clusterd's runs
    follow each other. Large clusters fill the machine and run one after the other.
    """
    found = Figures(report, "failover")
    names = contest.participants(options, RINGS)
    report.expect((2 if options.full else 1) * len(FAULTS) * options.runs + 1)
    with _rings(options, 3, names) as rings:
        _all_faults(options, rings, report, found)
        one_of_each = list({ring.name: ring for ring in rings}.values())
        _hogs(one_of_each, _HOG_MINUTES[options.full], report, found)
    for nodes in _LARGE if options.full else ():
        try:
            for name in names:
                with _rings(options, nodes, [name]) as rings:
                    _all_faults(options, rings, report, found)
        except Trouble as trouble:  # a machine that is too small is a result, not a failure
            report.line(f"failover: this machine cannot run {nodes} nodes now: {trouble}")
            report.record("failover", f"{nodes} nodes", {"failed": str(trouble)})
        else:
            break
    found.print_table(
        "A node fails: time to the new verdict",
        "From the fault until an ordinary client of every other node was notified that the remaining nodes are "
        f"quorate; the slowest client counts. {' and '.join(names)}: default timeouts. SIGKILL: the kernel still "
        "answers for the node; cable pulled: all its links drop everything. "
        f"Hogs: ordinary programs that use every processor, for {_HOG_MINUTES[options.full]:g} min.",
    )


def _rings(options: Options, nodes: int, names: list[str]) -> AbstractContextManager[list[Ring]]:
    lanes = min(_LANES, options.runs)
    return contest.rings(options, nodes, False, [name for name in names for _ in range(1 if name == OURS else lanes)])


def _all_faults(options: Options, rings: list[Ring], report: Report, found: Figures) -> None:
    """Run all faults. Raises Trouble."""
    trial = _Trial(rings, report, found)
    for fault, strike in FAULTS.items():
        for first in range(1, options.runs + 1, _LANES):
            trial.retry(fault, strike, range(first, min(first + _LANES, options.runs + 1)))


class _Fault:
    """One fault of one node of a ring."""

    def __init__(self, ring: Ring, turn: int, strike: Callable[[Ring, int], None], verdicts: Verdicts) -> None:
        self.ring, self.turn = ring, turn
        self._victim = ring.ids[turn % len(ring.ids)]
        self._verdicts = verdicts
        self._began = time.monotonic_ns()
        strike(ring, self._victim)

    def took(self) -> list[int]:
        """Return the nanoseconds until each of the other nodes was notified, in ascending order, and undo the fault."""
        others = [node for node in self.ring.ids if node != self._victim]

        def without(verdict: Verdict) -> bool:
            return verdict.quorate and verdict.members == tuple(others)

        told = self._verdicts.first(others, without, self._began, _LIMIT)
        self.ring.mend(self._victim)
        return sorted(verdict.at - self._began for verdict in told.values())


class _Trial:
    """The rings of one measurement: at most one of clusterd, and several of each peer."""

    def __init__(self, rings: list[Ring], report: Report, found: Figures) -> None:
        self._rings = rings
        self._ours = next((ring for ring in rings if ring.name == OURS), None)
        self._report, self._found = report, found

    def retry(self, fault: str, strike: Callable[[Ring, int], None], turns: range) -> None:
        """Run this fault once per turn, for clusterd and each peer, and repeat it if it fails. Raises Trouble."""
        case = f"{fault}, {len(self._rings[0].ids)} nodes"
        broken: list[Ring] = []

        def attempt() -> None:
            for ring in broken:
                for node in ring.ids:
                    ring.mend(node)
                ring.whole()
            broken[:] = self._rings
            self._strike(case, strike, turns)

        contest.retry(self._report, case, attempt)

    def _strike(self, case: str, strike: Callable[[Ring, int], None], turns: range) -> None:
        if isinstance(self._ours, Clusterd) and len(turns) > len(self._ours.ids):
            with self._ours.cluster.stopped():  # otherwise, the hold-downs of failing nodes would grow to a minute
                pass
            self._ours.whole()
        lanes: dict[str, list[Ring]] = {}
        for ring in self._rings:
            if ring is not self._ours:
                lanes.setdefault(ring.name, []).append(ring)
        with ExitStack() as stack:
            faults = [
                _Fault(ring, turn, strike, stack.enter_context(ring.watching()))
                for rings in lanes.values()
                for ring, turn in zip(rings, turns, strict=False)
            ]
            if self._ours is not None:
                self._ours_in_turn(case, strike, turns, self._ours, stack.enter_context(self._ours.watching()))
            for fault in faults:
                self._record_fault(case, fault)
            for fault in faults:
                fault.ring.whole()

    def _ours_in_turn(
        self, case: str, strike: Callable[[Ring, int], None], turns: range, ring: Ring, verdicts: Verdicts
    ) -> None:
        for turn in turns:
            with self._report.doing(f"{case}, run {turn}"):
                self._record_fault(case, _Fault(ring, turn, strike, verdicts))
                ring.whole()

    def _record_fault(self, case: str, fault: _Fault) -> None:
        took, nodes = fault.took(), len(fault.ring.ids)
        self._found.value(case, fault.ring.name, MEASURE, "ms", fault.turn, took[-1] / 1e6)
        if fault.turn == 1:
            self._found.series(case, fault.ring.name, "members, as clients know them", "nodes", _steps(took, nodes))


def _steps(took: list[int], nodes: int) -> list[tuple[float, float]]:
    """Return the number of members known to the slowest client, over the seconds since the fault."""
    last = took[-1] / 1e9
    return [(0.0, nodes), (last, nodes), (last, nodes - 1), (last * 1.2, nodes - 1)]


def _hogs(rings: list[Ring], minutes: float, report: Report, found: Figures) -> None:
    """Run ordinary programs that use all processors, and count notifications of a missing node.

    All of these notifications are false.
    """
    case = f"{_HOGS} CPU hogs"
    hogs: list[subprocess.Popen[bytes]] = []
    with report.doing(f"{case} for {minutes:g} min"), ExitStack() as stack:
        watching = {ring.name: stack.enter_context(ring.watching()) for ring in rings}
        began = time.monotonic_ns()
        try:
            while len(hogs) < _HOGS:
                hogs.append(subprocess.Popen([*DIE_WITH_US, sys.executable, "-c", "while True: pass"]))
            time.sleep(minutes * 60)
        finally:
            with uninterrupted():
                for hog in hogs:
                    hog.kill()
                    hog.wait()
        for ring in rings:
            told = [verdict for verdict in watching[ring.name].all if verdict.at >= began]
            false = sum(not verdict.quorate or verdict.members != tuple(ring.ids) for verdict in told)
            found.value(case, ring.name, "false deaths told", "verdicts", 1, false, minutes=minutes)
