"""Checks the promises of the store against everything that replicas report, show and have on disk."""

from __future__ import annotations

from collections.abc import Callable

from cfs.events import Outcome, StoreSettings
from cfs.log.records import EpochKind, LogRecord, RecordKind, VoterSet
from cfs.replica import Replica
from cfs.replication import messages as wire
from cfs.tree.operations import Code, Operation, Result
from cfs.tree.state import TreeState
from tests.cfs.hosts import Attempt, Node, Ring
from tests.cfs.tree.model import TreeModel
from transport.ids import RingId


class Broken(AssertionError):  # noqa: N818
    """A promise was broken."""


class Checks:
    """The checks of one run (docs/reference/guarantees.md).

    strict: there are no narrow epochs, so a committed record must stay.
    count:  called for each event, for the statistics of the run.
    """

    def __init__(
        self, nodes: dict[int, Node], settings: StoreSettings, strict: bool, count: Callable[[str], None]
    ) -> None:
        self.strict = strict
        self.proven: dict[int, tuple[RingId, int]] = {}  # claims, each verified on the disk
        self.applied: dict[int, bytes] = {}  # log index -> chain, as visible on any node
        self.digests: dict[int, bytes] = {}
        self.follower = TreeState(window=settings.outcomes)  # applies everything that became visible on any node
        self.model: TreeModel | None = None  # the same with independent code, for runs with simple operations only
        self.decided: dict[bytes, Result] = {}  # operation id -> its result in the history
        self.voter_sets: dict[int, dict[int, int]] = {}  # version -> votes, in the history
        self.highest_ack = 0
        self._nodes = nodes
        self._settings = settings
        self._count = count

    # --- messages and answers of a node --------------------------------------------------------------------------

    def check_claim(self, node: Node, ring: Ring, index: int) -> None:
        """Check that a claimed record is on the node's disk and belongs to this ring's epoch (S1)."""
        assert node.replica is not None
        position = node.replica.log.position_at(index)
        if position is None or (self._settings.durable and self.chain_on_disk(node.id, index) != position.chain):
            raise Broken(f"node {node.id} claims index {index}, not on its disk")
        epoch = node.disk.position(index)
        if epoch is not None and epoch.epoch != ring.id:
            raise Broken(f"node {node.id} claims index {index} of {ring.id}, its disk has one of {epoch.epoch}")
        self.proven[node.id] = (ring.id, index)

    def check_barrier(self, node: Node, needed: int) -> None:
        """Check that a confirmed barrier shows everything that was acknowledged when it was requested (S2)."""
        assert node.replica is not None
        if node.replica.state.index < needed:
            raise Broken(f"node {node.id}: barrier at {node.replica.state.index}, acknowledged was {needed}")

    def check_outcome(self, node: Node, attempt: Attempt, event: Outcome) -> None:
        """Check that an outcome arrives in time (S3) and acknowledges only what is on the disks (S1)."""
        assert attempt.ended is not None
        if attempt.ended - attempt.began > self._settings.deadline + 0.5:
            raise Broken(f"node {node.id}: outcome after {attempt.ended - attempt.began:.1f} s")
        if event.result is not None and not event.repeated:
            self._check_acknowledged(node, event.result.index)
        if event.result is not None:
            self.highest_ack = max(self.highest_ack, event.result.index)

    def check_ready(self, node: Node, payload: bytes) -> None:
        """Check that a member that sends READY has the leader's log on its disk."""
        ring, message = wire.decode(payload)
        if not isinstance(message, wire.Ready) or node.ring is None or ring != node.ring.id:
            return
        assert node.replica is not None
        log = node.replica.log
        begun = [
            epoch.first_index - 1 for epoch in log.epochs if epoch.ring_id == ring
        ]  # open: the position it continued from
        base = log.position_at(min([message.index, *begun]))
        if base is not None and self.chain_on_disk(node.id, base.index) != base.chain:
            raise Broken(f"node {node.id} says READY, its disk has not what the leader has at index {base.index}")

    def _check_acknowledged(self, node: Node, index: int) -> None:
        """Check that a write was on the disks of the proposer and of a required set before it was acknowledged (S1)."""
        if not self._settings.durable:
            return
        assert node.replica is not None
        here = node.replica.log.position_at(index)
        assert here is not None
        assert node.ring is not None
        holders = [n for n in self._nodes if self.chain_on_disk(n, index) == here.chain]
        for n, (
            ring,
            claimed,
        ) in self.proven.items():  # it was there; losing the disk later does not invalidate the acknowledgement
            if n not in holders and n != node.id and ring == node.ring.id and claimed >= index:
                holders.append(n)
        if node.id not in holders:
            raise Broken(f"node {node.id}: index {index} acknowledged, not on its own disk")
        status, epoch = node.replica.status(), node.replica.log.epochs[-1]
        if epoch.kind is EpochKind.WITNESSED:
            if not set(epoch.holders) <= set(holders):
                raise Broken(
                    f"node {node.id}: index {index} acknowledged, on disk only at {holders} of {epoch.holders}"
                )
            return
        if self.strict and status.kind == "narrow":
            raise Broken(f"node {node.id}: index {index} acknowledged in a narrow epoch, which no part may open here")
        if status.kind == "narrow" or (not self.strict and status.kind is None):
            return
        have = sum(status.voter_set.get(n, 0) for n in holders)
        if 2 * have <= sum(status.voter_set.values()):
            raise Broken(f"node {node.id}: index {index} acknowledged, on disk only at {holders}")

    def chain_on_disk(self, n: int, index: int) -> bytes | None:
        """Return the chain at `index` that would survive a power loss of node n; None = missing or only in the tree."""
        position = self._nodes[n].disk.position(index)
        return position.chain if position is not None else None

    # --- what it shows -------------------------------------------------------------------------------------------

    def check_visible(self, node: Node) -> None:
        """Check that there is only one history, with one tree at each index, and that reads never go back."""
        replica = node.replica
        assert replica is not None
        if not replica.is_readable():
            return
        index = replica.state.index
        if self.strict:
            if index < node.shown:
                raise Broken(f"node {node.id}: reads went back from {node.shown} to {index}")
            for at in (min(self.follower.index, index), index):  # a chain covers everything before it
                position = replica.log.position_at(at)
                if position is not None and self.applied.setdefault(at, position.chain) != position.chain:
                    raise Broken(f"node {node.id}: another record at index {at}")
            digest = replica.state.digest()
            if self.digests.setdefault(index, digest) != digest:
                raise Broken(f"node {node.id}: another tree at index {index}")
            self._check_exactly_once(replica, index)
            self._check_tree(node, replica)
        node.shown = index

    def _check_tree(self, node: Node, replica: Replica) -> None:
        """Check that this node's tree is the one that the log produces (S4)."""
        if self.model is None or replica.state.index != self.follower.index:
            return
        shown = {entry.path: (entry.data, entry.revision) for entry in replica.state.ls(recursive=True)}
        made = {path: (data or b"", revision) for path, (data, revision) in self.model.entries.items()}
        if (shown, replica.state.revision) != (made, self.model.revision):
            paths = sorted(path for path in {*shown, *made} if shown.get(path) != made.get(path))
            text = f"another tree at index {self.follower.index} than the log makes"
            raise Broken(f"node {node.id}: {text}: {', '.join(paths)}")

    def _check_exactly_once(self, replica: Replica, index: int) -> None:
        """Check that no operation with `since` is applied a second time (S3)."""
        for record in replica.log.slice(self.follower.index, index):
            if record.index != self.follower.index + 1:
                return  # this node received the state without the records, which another node has
            self.applied.setdefault(record.index, record.chain)
            if record.kind is RecordKind.VOTER_SET:
                self._check_voter_set(replica, record)
            if record.kind is not RecordKind.OPERATION:
                self.follower.advance(record.index)
                continue
            operation = Operation.decode(record.body)
            applied = self.follower.apply(operation, record.index)
            if self.model is not None and self.model.apply(operation, record.index) != bool(applied.changes):
                raise Broken(f"log index {record.index}: another tree: {operation} came to {applied}")
            if applied.repeated:
                continue
            if applied.result.code is Code.EXPIRED:
                self._count("expired")
            elif self.decided.setdefault(operation.id, applied.result) is not applied.result and operation.since:
                raise Broken(f"{operation.id.hex()} applied at {self.decided[operation.id]} and at {record.index}")

    def _check_voter_set(self, replica: Replica, record: LogRecord) -> None:
        """Check that a voter set is the next version with one node changed, and that a new node has the state on its
        disk.
        """
        made, first = VoterSet.decode(record.body), replica.log.voter_set_at(record.index - 1)
        if not self.voter_sets:
            self.voter_sets[first.version] = first.votes
        before = self.voter_sets.get(made.version - 1)
        if before is None or self.voter_sets.setdefault(made.version, made.votes) != made.votes:
            raise Broken(f"voter set {made.version} at index {record.index} follows on none that is known")
        changed = {n for n in {*before, *made.votes} if before.get(n) != made.votes.get(n)}
        if len(changed) != 1:
            raise Broken(f"voter set {made.version} differs in nodes {sorted(changed)} from the one before")
        base = replica.log.position_at(record.index - 1)
        for n in changed - set(before):
            end = self._nodes[n].disk.end()
            if end is None or base is None or end.epoch < base.epoch:
                raise Broken(f"node {n} comes into voter set {made.version} without the state on its disk")

    # --- the whole history ---------------------------------------------------------------------------------------

    def check_history(self, attempts: list[Attempt]) -> None:
        """Check at the end, with all nodes up, that no acknowledged write is lost, no refused write was applied, and
        all trees are equal.
        """
        states = [node.replica.state for node in self._nodes.values() if node.replica is not None]
        if len({state.digest() for state in states}) != 1:
            raise Broken("trees differ at the end")
        end = states[0]
        aside = self.quarantined_ids() if not self.strict else set()
        acked: list[tuple[int, Attempt]] = []
        tried = {attempt.operation.id for attempt in attempts if not attempt.refused}
        for attempt in attempts:
            outcome = self.decided.get(attempt.operation.id) or end.outcome(attempt.operation.id)
            if attempt.refused and outcome is not None and attempt.operation.id not in tried:
                raise Broken(f"refused, yet done: {attempt}")
            if attempt.result is not None:
                if outcome is None and attempt.operation.id in aside:
                    self._count("set aside")
                    continue
                kept = end.index - attempt.result.index < self._settings.outcomes
                if outcome is None or (kept and end.outcome(attempt.operation.id) is None):
                    raise Broken(f"acknowledged write lost: {attempt}")
                if self.strict and outcome != attempt.result:
                    raise Broken(f"acknowledged as {attempt.result}, is {outcome}")
                acked.append((attempt.result.index, attempt))
        if self.strict:
            self._check_order(attempts, acked)

    def _check_order(self, attempts: list[Attempt], acked: list[tuple[int, Attempt]]) -> None:
        """Check that an operation that began after another was acknowledged is later in the log."""
        began: dict[bytes, float] = {}
        for attempt in attempts:  # retries under one id are one operation
            began.setdefault(attempt.operation.id, attempt.began)
        acked.sort(key=lambda one: one[0])
        latest = 0.0
        for _, attempt in acked:
            assert attempt.ended is not None
            if attempt.ended < latest:
                raise Broken(f"out of order: {attempt}")
            latest = max(latest, began[attempt.operation.id])

    def quarantined_ids(self) -> set[bytes]:
        """Return the ids of all operations that were quarantined on any node."""
        found = set()
        for node in self._nodes.values():
            for one in node.disk.discarded:
                found |= {Operation.decode(r.body).id for r in one.records if r.kind is RecordKind.OPERATION}
                found |= set(one.image.outcomes) if one.image else set()
        return found
