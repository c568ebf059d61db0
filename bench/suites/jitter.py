"""Measures the delivery latency while the machine, the clients or the store put load on the daemons."""

from __future__ import annotations

import os
import time
from bisect import bisect
from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from dataclasses import dataclass, field
from pathlib import Path

from bench import contest
from bench import place as places
from bench.arguments import Options
from bench.budgets import ALL, BUDGETS, CALLBACK
from bench.clusterd import Clusterd
from bench.contest import Figures
from bench.disturbances import running
from bench.filling import entries, fill, fill_outcomes
from bench.peers import compiled
from bench.peers.token import paced_token
from bench.plain import ASK, WRITE, PlainClients
from bench.report import Report
from bench.stats import percentile
from bench.subjects import Times
from bench.suites.latency import SIZE, latencies
from bench.summary import OURS

EVERY = 1_000_000  # ns between two messages
ENTRIES = 100_000
WITH, WITHOUT = "real-time", "not real-time"
P999 = "p99.9"
_WARM_UP = 300  # messages
_BIN = 100_000_000  # ns per point of the timeline
_WAIT = 5.0  # seconds after the last message for late ones
_SETTLE = 0.5  # seconds from the start of a disturbance to the first message
_FLOOR_EVERY = 4_100_000  # ns; a token every millisecond would take a sixth of a processor from the daemons
_FLOOR_EARLY = 200_000_000  # ns from the start of the floor to the first message
_CATCH_UP = 10_000  # messages that are sent during the first catch-up
_CATCH_UP_TAIL = 500  # messages that count after a catch-up, while the node frees memory
_ROUNDS = 3  # maximum: each takes minutes


@dataclass(frozen=True, slots=True)
class Case:
    """One kind of load.

    work:    kinds of bench/disturbances.py.
    filled:  the store has ENTRIES files and directories, and its table of outcomes is full.
    joining: a node with an empty disk rejoins meanwhile and receives the whole tree.
    """

    name: str
    work: tuple[str, ...] = ()
    filled: bool = False
    joining: bool = False


@dataclass(slots=True)
class Samples:
    """The results of one or more series of messages. All times are in nanoseconds.

    last:           the latency of each message at the last node.
    floor:          the same of the bare token.
    asked, written: those of the plain clients.
    lost:           the number of deliveries that are missing.
    timeline:       the result of `worst` for the first series.
    callbacks:      for each series, the longest callback of any daemon and its name; 0 if they are not timed.
    """

    last: list[int] = field(default_factory=list)
    floor: list[int] = field(default_factory=list)
    asked: list[int] = field(default_factory=list)
    written: list[int] = field(default_factory=list)
    lost: int = 0
    timeline: list[tuple[float, float]] = field(default_factory=list)
    callbacks: list[tuple[int, str]] = field(default_factory=list)


HOGS = ("hog",) * 3
CASES = (
    Case("nothing else"),
    Case("3 CPU hogs", HOGS),
    Case("disk flood", ("flood",)),
    Case("a subscriber that never reads", ("silent", "writer")),
    Case("watcher storm", ("storm", "writer")),
    Case("100,000 entries", ("writer",), filled=True),
    Case("full state transfer", ("writer",), filled=True, joining=True),
    Case("all at once", (*HOGS, "flood", "silent", "storm", "writer"), filled=True, joining=True),
)
_JUDGED = {budget.what.case for budget in BUDGETS if budget.what.suite == "jitter"}


def run(options: Options, report: Report) -> None:
    """Run the suite. Each round has a different sender and two clusters, with an empty and a large store."""
    found = Figures(report, "jitter")
    rounds = min(options.rounds, _ROUNDS) if options.full else 1
    cases = [case for case in CASES if options.full or case.name in _JUDGED]
    report.expect(len(cases) * rounds)
    for turn in range(1, rounds + 1):
        for filled in sorted({case.filled for case in cases}):

            def once(turn: int = turn, filled: bool = filled) -> None:
                with (
                    places.make(3) as place,
                    Clusterd(place, options.directory, settings=options.settings, code=options.code) as ring,
                ):
                    if filled:
                        _fill(ring)
                    for case in cases:
                        if case.filled == filled:
                            with report.doing(f"{case.name}, round {turn} of {rounds}"):
                                _one(ring, case, turn, options, found)

            contest.retry(report, f"{'large' if filled else 'small'} store, round {turn}", once)
    found.print_table(
        "Delivery latency beside other work",
        f"{SIZE} B every {EVERY / 1e6:g} ms from one daemon; from the planned time of a message to its last delivery. "
        f"Clients, in an ordinary process on its socket: a query every {ASK / 1e6:g} ms, a durable write every "
        f"{WRITE / 1e6:g} ms. {WITHOUT.capitalize()}: the daemons have normal priority. "
        "Floor: a bare token at the same time, which only the machine can delay. "
        "A callback is measured in processor time.",
    )


def _fill(ring: Clusterd) -> None:
    """Restart the daemons with a large store, and with event loops that time their callbacks."""
    ring.cluster.environment["BENCH_TIMED"] = "1"
    with ring.cluster.stopped():
        fill(ring.cluster.stores, entries(ENTRIES))
    fill_outcomes(ring.cluster.lab.socket(ring.ids[0]))


def _one(ring: Clusterd, case: Case, turn: int, options: Options, found: Figures) -> None:
    sender = ring.ids[turn % len(ring.ids)]
    joiner = ring.ids[(turn + 1) % len(ring.ids)]
    place = {"flood": ring.cluster.lab.directory, "hog": ""}
    with running(*((kind, place.get(kind, ring.cluster.lab.socket(sender))) for kind in case.work)):
        time.sleep(_SETTLE)
        for how in (WITH, WITHOUT) if options.full else (WITH,):
            samples = Samples()
            ring.cluster.request_all("observe", _WAIT)  # earlier callbacks do not count
            if case.joining:
                _send_during_catch_ups(ring, options, how, sender, joiner, samples)
            else:
                _send_series(ring, options, how, sender, options.tail_samples, samples)
            if samples.last:
                _record(found, case.name, how, turn, samples)
    ring.whole()


def _send_during_catch_ups(ring: Clusterd, options: Options, how: str, sender: int, joiner: int, into: Samples) -> None:
    """Let a node lose its disk and catch up, as often as it takes to send enough messages meanwhile."""
    count = min(_CATCH_UP, options.tail_samples)
    while len(into.last) < options.tail_samples:
        ring.cluster.empty(joiner)
        counted = _send_series(ring, options, how, sender, count, into, joiner)
        if not counted:
            return
        count = counted * 5 // 4  # the next series should outlast the catch-up, but not by much


def _send_series(
    ring: Clusterd, options: Options, how: str, sender: int, count: int, into: Samples, joiner: int | None = None
) -> int:
    """Send `count` messages, and add their results to `into`. Return how many were added; 0 if `how` is not permitted.

    joiner: messages after this node has caught up are left out, because they would improve the figures.
    """
    with scheduled(ring, how) as possible:
        if not possible:
            return 0
        with (
            floor(ring, options, (_WARM_UP + count) * EVERY) as bare,
            PlainClients(lambda: ring.cluster.client(sender)) as clients,
        ):
            told = ring.measure([sender], _WARM_UP + count, SIZE, EVERY, wait=_WAIT)
    observed = ring.cluster.request_all("observe", _WAIT)
    if joiner is not None:
        count = count_until_caught_up(told[sender], observed[joiner]["steady_at"])

    duration = _FLOOR_EARLY + (_WARM_UP + count) * EVERY
    into.lost += fill_missing(told, time.monotonic_ns())
    _, last = latencies(told, [sender], _WARM_UP)
    into.last += last[:count]
    into.floor += bare[: duration // _FLOOR_EVERY]
    into.asked += clients.asked[: duration // ASK]
    into.written += clients.written[: duration // WRITE]
    into.timeline = into.timeline or worst(told)
    into.callbacks.append(max(tuple(one["longest"]) for one in observed.values()))
    return count


def count_until_caught_up(sent: Times, caught_up_at: int) -> int:
    """Return how many messages after the warm-up belong to a catch-up. caught_up_at: 0 if it has not ended."""
    due = sent.due_at[_WARM_UP:]
    if not caught_up_at:
        return len(due)
    return min(len(due), bisect(due, caught_up_at) + _CATCH_UP_TAIL)


def _record(found: Figures, case: str, how: str, turn: int, samples: Samples) -> None:
    found.times(case, OURS, f"{ALL}, {how}", turn, samples.last)
    found.times(case, OURS, f"client asks, {how}", turn, samples.asked)
    found.times(case, OURS, f"client writes, {how}", turn, samples.written)
    found.value(case, OURS, f"{P999}, {how}", "ms", turn, percentile(sorted(samples.last), 0.999) / 1e6)
    record_floor(found, case, f"{P999}, {how}", turn, samples.floor)
    callbacks = {CALLBACK: max(samples.callbacks)}
    if len(samples.callbacks) > 1:
        callbacks[f"{CALLBACK}, best"] = min(samples.callbacks)
    for measure, (took, name) in callbacks.items():
        if took:
            found.value(case, OURS, f"{measure}, {how}", "ms", turn, took / 1e6, callback=name)
    if samples.lost:
        found.value(case, OURS, f"not delivered, {how}", "messages", turn, samples.lost)
    if turn == 1:
        found.series(case, OURS, f"worst, {how}", "ms", samples.timeline)


def floor(ring: Clusterd, options: Options, duration: int) -> AbstractContextManager[list[int]]:
    """Return a block that measures the machine's own delays meanwhile (`paced_token`), if there is a C compiler.

    Such delays are rare and long, so a floor from another moment would not explain a result.

    duration: nanoseconds from the first message to the last one.
    """
    if compiled.missing():
        return nullcontext([])
    return paced_token(ring.place, options.directory, (_FLOOR_EARLY + duration) // _FLOOR_EVERY, _FLOOR_EVERY)


def record_floor(found: Figures, case: str, measure: str, turn: int, took: list[int]) -> None:
    """Record the 99.9th percentile of the result of `floor`."""
    if took:
        found.value(case, "floor", measure, "ms", turn, percentile(sorted(took), 0.999) / 1e6)


def fill_missing(told: Mapping[int, Times], end: int) -> int:
    """Treat messages that a node never received as delivered at `end` (ns), and return their number.

    A message lost with a broken ring must not improve the figures.
    """
    sent = {seq for times in told.values() for seq in times.sent_seq}
    lost = 0
    for times in told.values():
        for seq in sorted(sent.difference(times.got_seq)):
            times.got_seq.append(seq)
            times.got_at.append(end)
            lost += 1
    return lost


def worst(told: Mapping[int, Times]) -> list[tuple[float, float]]:
    """Return the slowest delivery at any node, in ms, of the messages due in each tenth of a second."""
    due = {seq: at for times in told.values() for seq, at in zip(times.sent_seq, times.due_at, strict=True)}
    first = min(due.values())
    most: dict[int, int] = {}
    for times in told.values():
        for seq, at in zip(times.got_seq, times.got_at, strict=True):
            number = (due[seq] - first) // _BIN
            most[number] = max(most.get(number, 0), at - due[seq])
    return [(number * _BIN / 1e9, took / 1e6) for number, took in sorted(most.items())]


@contextmanager
def scheduled(ring: Clusterd, how: str) -> Iterator[bool]:
    """Set the scheduling of the daemons for the block. Yields False if the system does not permit it."""
    pids = [pid for node in ring.ids for pid in ring.processes(node)]
    if how == WITH:
        yield all(os.sched_getscheduler(pid) & ~os.SCHED_RESET_ON_FORK == os.SCHED_RR for pid in pids)
        return
    threads = [int(entry.name) for pid in pids for entry in Path(f"/proc/{pid}/task").iterdir()]
    before = {}
    for thread in threads:
        with suppress(ProcessLookupError):  # the process has ended
            before[thread] = os.sched_getscheduler(thread), os.sched_getparam(thread)
            os.sched_setscheduler(thread, os.SCHED_OTHER, os.sched_param(0))
    try:
        yield True
    finally:
        for thread, (policy, parameter) in before.items():
            with suppress(ProcessLookupError):
                os.sched_setscheduler(thread, policy, parameter)
