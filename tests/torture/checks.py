"""Checks the history of a round with the simulator's checkers, and drops it afterwards.

It can be dropped because a round begins and ends with a healthy cluster: every call has ended, all nodes have the same
tree, and every watcher has received all changes. Each round has its own keys, so a write with an unknown outcome cannot
appear later. The loss of older writes would show in the tree built from all logs since the start (logs.py).

The next round needs only the newest state of each node, the revision of each watcher, and the epochs of the log.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field, replace

from clusterd.client import Client
from tests.sim.checkers import (
    durable,
    ended,
    exactly_once,
    linearizability,
    one_component,
    real_time,
    same_trees,
    store,
    watches,
)
from tests.sim.history import (
    ACKED,
    FAILED,
    Acknowledgement,
    Call,
    FinalStore,
    History,
    Process,
    StoreSample,
    VerdictReported,
    Watched,
)
from tests.torture.logs import Logs, NewRecords
from tests.torture.quorum_monitor import QuorumMonitor
from tests.transport.totem.evs import Trace
from transport.ids import NO_RING, RingId

LATE = 4.0  # seconds that a busy machine may take beyond the daemon's own limit and the time for which it was stopped
EVERY = 10  # every node is queried for the outcome of one in so many calls, and of all doubtful ones

# Every run of a minute must have checked these, because a checker without input proves nothing. S5 needs luck.
ALWAYS = (
    "L1: recovered clusters",
    "Q1: verdicts of rings",
    "Q4: quorate answers",
    "S1: answered writes in the log",
    "S1: outcomes reported by nodes",
    "S1: required sets",
    "S2: local reads",
    "S2: ordered operations",
    "S3: operations applied once",
    "S3: operations completed in time",
    "S4: applied log records",
    "S4: compared states",
    "watch: changes",
)
ENOUGH = 60.0  # seconds of a run after which that applies


@dataclass(slots=True)
class Round:
    """The history of one round.

    shown:    revisions of each client's local reads, in order.
    verdicts: node -> its verdicts.
    rings:    node -> its rings, see StatusPoller.take_results.
    down:     node, start and end of each time without a daemon.
    """

    calls: list[Call]
    durable: list[Acknowledgement] = field(default_factory=list)
    shown: list[list[StoreSample]] = field(default_factory=list)
    verdicts: dict[int, list[VerdictReported]] = field(default_factory=dict)
    samples: list[StoreSample] = field(default_factory=list)
    watches: list[list[Watched]] = field(default_factory=list)
    paused: list[tuple[int, float, float]] = field(default_factory=list)
    rings: dict[int, dict[RingId, tuple[float, float]]] = field(default_factory=dict)
    down: list[tuple[int, float, float]] = field(default_factory=list)


class HistoryChecker:
    """Checks the rounds one after the other.

    counts: the number of things that each checker examined.
    """

    def __init__(self, nodes: list[int], monitor: QuorumMonitor) -> None:
        self._nodes = nodes
        self._monitor = monitor
        self._last: dict[int, StoreSample] = {}
        self.counts: Counter[str] = Counter()
        self.undecided = 0

    def check_round(self, seen: Round, read: NewRecords, disks: Logs, stores: list[FinalStore]) -> None:
        """Check one round. Raises Violation.

        stores: the final store of each node, with the outcomes of `outcomes_to_query(calls)`.
        """
        votes = dict.fromkeys(self._nodes, 1)
        writes = {call.id for call in seen.calls if not call.is_read} | read.logged.keys()
        history = History(
            votes,
            seen.calls,
            samples=self._with_last(seen.samples),
            durable=[replace_epoch(ack, read) for ack in with_required_set(seen)],
            watches=[*seen.watches, read.changes],
            applied=read.applied,
            epochs=disks.epochs,
            final=[disks.final_store(sorted(writes))],
            logged=frozenset(read.logged),
            votes_needed=len(self._nodes) // 2 + 1,
        )
        for call in seen.calls:
            if not paused(seen.down, call):  # otherwise, its client waits for the next daemon, as long as it likes
                ended.check_deadline(call, paused(seen.paused, call) + LATE)
        store.check(history)
        self._check_nodes(history, disks, stores)
        self._check_local_reads(history, seen.shown)
        self.counts["S3: operations applied once"] += exactly_once.check(history)
        self.counts["watch: changes"] += watches.check(history)
        self.undecided += linearizability.check(history)
        self._check_verdicts(history, seen.verdicts)
        for node in self._nodes:
            found = [sample for sample in seen.samples if sample.node == node]
            self._last.update({node: found[-1]} if found else {})
        self._count(seen, read, history)

    def _with_last(self, samples: Iterable[StoreSample]) -> list[StoreSample]:
        """Return the samples in order of their requests, preceded by the last sample of each node from the previous
        round."""
        return [*self._last.values(), *sorted(samples, key=lambda sample: sample.at)]

    def _check_nodes(self, history: History, disks: Logs, stores: list[FinalStore]) -> None:
        """Check S1 and S4: each node's final tree equals the tree of the logs, with the outcomes that clients
        received."""
        queried = outcomes_to_query(history.calls)
        expected = disks.final_store([call.id for call in queried])
        node = History(history.votes, queried, epochs=history.epochs, final=[expected, *stores])
        same_trees.check_digests(node)
        durable.check_acked_is_kept(node)
        self.counts["S1: outcomes reported by nodes"] += len(queried) * len(stores)

    def _check_local_reads(self, history: History, shown: list[list[StoreSample]]) -> None:
        """Check S2: a client's local reads at one node never go back to an older state. Reads of several clients may
        overlap."""
        for samples in shown:
            real_time.check_reads_never_go_back(replace(history, samples=samples))
            self.counts["S2: local reads"] += len(samples)

    def _check_verdicts(self, history: History, verdicts: dict[int, list[VerdictReported]]) -> None:
        """Check Q1: each quorate ring has a majority, and its members report the same list of members."""
        lives = [
            Process(node, 0, 0.0, Trace(node, 0), events=list(events)) for node, events in sorted(verdicts.items())
        ]
        one_component.check(replace(history, processes=lives))
        self.counts["Q1: verdicts of rings"] += sum(len(events) for events in verdicts.values())
        self.counts["Q4: quorate answers"] = self._monitor.check()

    def _count(self, seen: Round, read: NewRecords, history: History) -> None:
        counts = self.counts
        counts["S1: required sets"] += len(history.durable)
        counts["S1: answered writes in the log"] += sum(
            1 for call in seen.calls if not call.is_read and call.outcome in (ACKED, FAILED)
        )
        counts["S2: ordered operations"] += sum(
            1 for call in seen.calls if call.kind in linearizability.CHECKED and call.outcome in (ACKED, FAILED)
        )
        counts["S3: operations completed in time"] += len(seen.calls)
        counts["S4: compared states"] += len(history.samples)
        counts["S4: applied log records"] += read.records


def unused_checks(counts: Counter[str], seconds: float) -> list[str]:
    """Return the checks that a run of this length should have made but did not."""
    return [what for what in ALWAYS if not counts[what]] if seconds >= ENOUGH else []


def with_required_set(seen: Round) -> list[Acknowledgement]:
    """Return the acknowledgements whose `durable_on` must be a complete required set.

    Each belongs to a call that needed only one attempt, at a node that stayed in one ring from request to answer. A new
    ring determines the holders again, and an outcome that is already known is reported with the holders known so far.
    """
    first = {call.id: call for call in seen.calls if call.attempts == 1}
    return [
        ack
        for ack in seen.durable
        if ack.id in first
        and any(since <= first[ack.id].sent_at and ack.at <= to for since, to in seen.rings[ack.proposer].values())
    ]


def replace_epoch(ack: Acknowledgement, read: NewRecords) -> Acknowledgement:
    """Return the acknowledgement with the epoch that its operation has in the log."""
    return ack._replace(epoch=read.logged.get(ack.id, NO_RING))


def paused(intervals: Iterable[tuple[int, float, float]], call: Call) -> float:
    """Return for how many seconds of the call's last attempt its node, or the whole machine (node 0), was stopped."""
    end = call.ended if call.ended is not None else call.sent_at
    return sum(
        max(0.0, min(end, to) - max(call.sent_at, since)) for node, since, to in intervals if node in (0, call.node)
    )


def outcomes_to_query(calls: list[Call]) -> list[Call]:
    """Return the writes whose outcome is requested from every node."""
    writes = [call for call in calls if not call.is_read]
    return [call for number, call in enumerate(writes) if call.doubtful or number % EVERY == 0]


def store_of(node: int, client: Client, calls: list[Call]) -> FinalStore:
    """Return the final store of a node, with the outcomes of these calls. Raises ClientError."""
    status = client.status()["store"]
    outcomes = {}
    for call in calls:
        answer = client.outcome(call.id.hex())
        if answer["outcome"] != "unknown":
            refused = str(answer["message"]).upper().replace(" ", "_")  # reported as words
            outcomes[call.id] = ("OK" if answer["outcome"] == "done" else refused, answer["revision"] or 0)
    return FinalStore(node, status["revision"], bytes.fromhex(status["digest"]), outcomes, {})
