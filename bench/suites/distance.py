"""Measures writes and lost quorums when the nodes are at different sites (bench/distant.py).

The participants run at the same time, each in a network of its own, because they mostly wait for packets.
"""

from __future__ import annotations

import itertools
import statistics
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial

from bench import contest
from bench.arguments import Options
from bench.clusterd import ClusterdStore
from bench.contest import Figures
from bench.distant import Distant
from bench.peers.corosync import Corosync
from bench.peers.etcd import Etcd
from bench.place import Trouble
from bench.report import Report
from bench.subjects import RINGS, STORES, Verdict
from bench.suites.latency import latencies
from bench.summary import OURS
from clusterd.client import ClientError

SIZE = 1000  # bytes
LAYOUTS = (("ABC", 30), ("ABC", 150), ("ABC", 300), ("ABCDE", 300), ("AAABB", 80), ("ABABA", 80))
"""The site of each node, and the round trip between two sites in ms."""
STALLS = (0.4, 1.0)
"""Seconds for which the lines of the first layout stall."""
STALL_EVERY = 5.0  # seconds between the beginnings of two stalls
SINGLE, BACK_TO_BACK, LOSSES, TOKEN = "single write", "back to back", "quorum lost", "chosen timeout"
_UNITS = {SINGLE: "ms", BACK_TO_BACK: "ms", LOSSES: "verdicts", TOKEN: "ms"}
_LONGEST_PAUSE = 0.9  # seconds before a single write; longer than a rotation of the token in any layout
_GOLDEN = (5**0.5 - 1) / 2

Subject = ClusterdStore | Corosync | Etcd
Measured = dict[str, float]
"""Measure -> value."""
Work = Callable[[Subject, Distant], Measured]


def run(options: Options, report: Report) -> None:
    found = Figures(report, "distance")
    names = contest.participants(options, RINGS | STORES)
    report.expect(len(LAYOUTS) + len(STALLS))

    def measure(sites: str, round_trip: int, work: Work, stalls: str = "") -> list[str]:
        """Measure one case, and return its line of the table."""
        case = ", ".join(filter(None, (sites, f"{round_trip} ms", stalls)))
        with report.doing(case):
            told = _side_by_side(options, names, partial(Distant, sites, round_trip / 1000), work)
        cells, token = [], ""
        for name in names:
            if isinstance(measured := told[name], Exception):
                report.line(f"{name} failed at {case}: {measured}")
                report.record("facts", "failed", {"of": f"distance: {name}, {case}", "error": str(measured)})
                cells.append("failed")
                continue
            for what, value in measured.items():
                found.value(case, name, what, _UNITS[what], 1, value)
            cells.append(" / ".join(f"{value:,.0f}" for what, value in measured.items() if what != TOKEN))
            token = f"{measured[TOKEN]:,.0f}" if name == OURS else token
        return [case, *cells, token]

    head = ["sites, round trip", *names, "clusterd's timeout, ms"]
    report.table(
        f"Writes of {SIZE} B at the first node: single / back to back, median ms",
        head,
        [measure(*layout, partial(time_writes, seconds=options.seconds)) for layout in LAYOUTS],
        "A letter is a node's site. All settings are defaults, and clusterd is told the sites. The first node is "
        "etcd's leader. clusterd and etcd answer when a majority has the write on disk; corosync only delivers it, "
        "and waits for no other node.",
    )
    report.table(
        f"Lost quorums in {options.runs} stalls of all lines, one every {STALL_EVERY:g} s",
        head,
        [
            measure(
                *LAYOUTS[0], partial(count_losses, seconds=seconds, stalls=options.runs), f"stalls of {seconds:g} s"
            )
            for seconds in STALLS
        ],
        "At the node that loses most, without load; for etcd, its elections. Each line begins with a new cluster.",
    )


def _side_by_side(
    options: Options, names: Sequence[str], network: Callable[[], Distant], work: Work
) -> dict[str, Measured | Exception]:
    """Start all participants, then run `work` for all at once. Return each one's figures, or the reason for none."""
    told: dict[str, Measured | Exception] = {}
    # The pool ends last, because a daemon ends with the thread that has started it.
    with ThreadPoolExecutor(len(names)) as pool, ExitStack() as stack:
        starting, started = [], []
        for name in names:
            place = stack.enter_context(network())
            subject = _make(name, place, options)
            entered: Future[object] = pool.submit(subject.__enter__)
            stack.callback(_stop, subject, entered)
            starting.append((subject, place, entered))
        for subject, place, entered in starting:
            try:
                entered.result()
                started.append((subject, place))
            except (Trouble, ClientError) as trouble:
                told[subject.name] = trouble
        for subject, result in [(subject, pool.submit(work, subject, place)) for subject, place in started]:
            try:
                told[subject.name] = measured = result.result()
                if isinstance(subject, ClusterdStore):
                    measured[TOKEN] = subject.token_timeout()
            except (Trouble, ClientError) as trouble:
                told[subject.name] = trouble
    return told


def _stop(subject: Subject, entered: Future[object]) -> None:
    """Wait until a participant has started, and remove it. One that could not start has removed itself."""
    if entered.exception() is None:
        subject.__exit__()


def _make(name: str, place: Distant, options: Options) -> Subject:
    if name == OURS:
        return ClusterdStore(place, options.directory, options.settings, options.code)
    return Etcd(place, options.directory) if name == Etcd.name else Corosync(place, options.directory)


def pauses() -> Iterator[float]:
    """Yield the seconds before each single write. Even a few are spread evenly over the token's way."""
    return (turn * _GOLDEN % 1 * _LONGEST_PAUSE for turn in itertools.count(1))


def time_writes(subject: Subject, _place: Distant, seconds: float) -> Measured:
    """Return the median ms of single writes at the first node, and of writes that follow each other at once."""
    write = partial(_deliver, subject) if isinstance(subject, Corosync) else partial(subject.write, 1, [1], SIZE)
    took = {SINGLE: write(7 * seconds, pauses()), BACK_TO_BACK: write(2 * seconds, None)}
    if not all(took.values()):
        raise Trouble("no write was completed in time: raise --seconds")
    return {what: statistics.median(each) / 1e6 for what, each in took.items()}


def _deliver(ring: Corosync, seconds: float, waits: Iterator[float] | None) -> Sequence[int]:
    """Return the nanoseconds until the first node has its own message, or between two that follow each other."""
    end, took = time.monotonic() + seconds, []
    while time.monotonic() < end:
        if waits is None:
            took += [second - first for first, second in itertools.pairwise(ring.measure([1], 4, SIZE, 0)[1].got_at)]
        else:
            time.sleep(next(waits))
            took += latencies(ring.measure([1], 1, SIZE, 0), [1], warm_up=0)[0]
    return took


def count_losses(subject: Subject, place: Distant, seconds: float, stalls: int) -> Measured:
    """Stall the lines between all sites repeatedly, and return how often the worst node has lost its quorum."""

    def stall() -> None:
        for _ in range(stalls):
            place.relay.stall(seconds)
            time.sleep(STALL_EVERY)

    if isinstance(subject, Etcd):
        before = subject.term()
        stall()
        return {LOSSES: subject.term() - before}
    with subject.watching() as verdicts:
        stall()
        return {LOSSES: most_losses(verdicts.all)}


def most_losses(verdicts: Sequence[Verdict]) -> int:
    """Return the number of changes from quorate to not quorate at the node that has most of them.

    Raises Trouble if a node has no quorum at the end, because a loss that lasts would count only once.
    """
    losses = []
    for node in sorted({verdict.node for verdict in verdicts}):
        states = [verdict.quorate for verdict in verdicts if verdict.node == node]
        if not states[-1]:
            raise Trouble(f"node {node} has not regained its quorum after the last stall")
        losses.append(sum(before and not after for before, after in itertools.pairwise(states)))
    return max(losses)
