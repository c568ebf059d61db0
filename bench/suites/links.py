"""Measures the pause in deliveries when a link fails under load."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from itertools import combinations, pairwise

from bench import contest
from bench.arguments import Options
from bench.contest import Figures
from bench.place import why_not_wired
from bench.report import Report
from bench.subjects import RINGS, Ring, Times
from bench.summary import OURS

INTERVAL = 5_000_000  # ns between two messages
SMALL_MTU = 1200
MEASURE = "pause in deliveries"
_LATE = 2.0  # seconds after the last message, as some may be lost
_BIN = 50_000_000  # ns per point of the timeline


def _cut(ring: Ring) -> None:
    ring.place.cut(combinations(ring.ids, 2), [0])


def _shrink(ring: Ring) -> None:
    for link in range(ring.place.links):
        ring.place.set_mtu(link, SMALL_MTU)


@dataclass(frozen=True, slots=True)
class Case:
    """One kind of link failure.

    size:   bytes of a message.
    before: seconds of traffic until the fault.
    after:  seconds of traffic after it, for clusterd and for a peer.
    every:  a peer only takes part in every n-th run, because it takes much longer.
    fresh:  each run uses new rings, because the effects of the fault disappear slowly.
    """

    name: str
    strike: Callable[[Ring], None]
    size: int
    before: float
    after: tuple[float, float]
    every: int = 1
    fresh: bool = False


CUT = Case("link 0 cut", _cut, 64, 0.5, (2.5, 6.0))
SHRINK = Case(f"path MTU drops to {SMALL_MTU}", _shrink, 1400, 3.0, (5.0, 60.0), every=5, fresh=True)


def run(options: Options, report: Report) -> None:
    """Run the suite. Each run has a different sender; the pause of the slowest node counts."""
    found = Figures(report, "links")
    names = contest.participants(options, RINGS)
    cases = [CUT, SHRINK] if options.is_detailed and not why_not_wired() else [CUT]
    report.expect(len(cases) * options.runs)
    for case in cases:
        if case.fresh:
            for turn in range(1, options.runs + 1):
                there = names if turn % case.every == 1 else [OURS]
                _runs(case, there, range(turn, turn + 1), options, report, found)
        else:
            _runs(case, names, range(1, options.runs + 1), options, report, found)
    if options.is_detailed and SHRINK not in cases:
        report.line(f"links: {SHRINK.name} is skipped: {why_not_wired()}")
    found.print_table(
        "A link fails under traffic",
        f"A message every {INTERVAL / 1e6:g} ms; the longest pause between two deliveries in any of the three nodes. "
        f"Cut: {CUT.size} B messages, link 0 of two drops everything. MTU: {SHRINK.size} B messages, both links "
        f"drop longer packets silently; a peer takes part in every {SHRINK.every}th run, for a minute.",
    )


def _runs(case: Case, names: list[str], turns: range, options: Options, report: Report, found: Figures) -> None:
    """Run a case repeatedly with the same rings."""

    def all_turns() -> None:
        with contest.rings(options, 3, True, names) as rings:
            for turn in turns:
                _strike(case, rings, turn, options, report, found)
                if turn != turns[-1]:
                    for ring in rings:
                        ring.place.heal()
                    for ring in rings:
                        ring.whole()

    contest.retry(report, case.name, all_turns)


def _strike(case: Case, rings: list[Ring], turn: int, options: Options, report: Report, found: Figures) -> None:
    pool = ThreadPoolExecutor(len(rings))
    try:
        with report.doing(f"{case.name}, run {turn} of {options.runs}"):
            work = []
            for ring in rings:
                count = int((case.before + case.after[ring.name != OURS]) * 1e9 / INTERVAL)
                sender = ring.ids[turn % len(ring.ids)]
                wait = _LATE if case.fresh else None
                work.append(pool.submit(ring.measure, [sender], count, case.size, INTERVAL, wait))
            time.sleep(case.before)
            struck = []
            for ring in rings:
                struck.append(time.monotonic_ns())
                case.strike(ring)
            for ring, at, times in zip(rings, struck, work, strict=True):
                told = times.result()
                found.value(case.name, ring.name, MEASURE, "ms", turn, longest_pause(told, at) * 1e3)
                if turn == 1:
                    found.series(case.name, ring.name, "delivered", "messages/s", timeline(told, at))
    finally:
        pool.shutdown(wait=False)  # after Ctrl-C the threads end when their rings do


def longest_pause(told: Mapping[int, Times], since: int) -> float:
    """Return the longest pause between two deliveries at a node, in seconds.

    since: only pauses that end after this time (ns) count.

    If deliveries stopped, the pause lasts until the last message was due.
    """
    end = max(at for times in told.values() for at in times.due_at)
    each = [pairwise([*times.got_at, end]) for times in told.values()]
    return max(after - before for pairs in each for before, after in pairs if after >= since) / 1e9


def timeline(told: Mapping[int, Times], fault: int) -> list[tuple[float, float]]:
    """Return the messages per second at the node with the fewest deliveries, over the seconds since the fault (ns)."""
    bins = [Counter((at - fault) // _BIN for at in times.got_at) for times in told.values()]
    first, last = min(map(min, bins)) + 1, max(map(max, bins))
    return [(number * _BIN / 1e9, min(each[number] for each in bins) / _BIN * 1e9) for number in range(first, last)]
