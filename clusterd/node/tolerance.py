"""Predicts which nodes may lose power without stopping writes, by evaluating the rules that apply after a failure.

There are three sets of rules: those of the votes (quorum/what_if.py), the arbiter (quorum/device/witness.py) and the
store (cfs/replication/forecast.py). A failure is tolerated only if all three let the remaining members write. If the
result depends on an unknown fact, the failure counts as not tolerated. See docs/reference/guarantees.md, T1.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from enum import Enum
from itertools import islice

from cfs.replication.forecast import StoreForecast
from cfs.replication.witness import DeviceVote
from clusterd.node import arbiter_view, give_way, votes_view
from clusterd.node.arbiter_view import ArbiterView, decode_view
from clusterd.reconfig.context import NodeContext
from quorum.device.types import Algorithm
from quorum.device.witness import judge
from quorum.messages import Flag
from quorum.what_if import Numbers, QuorumForecast, Ring
from transport.ids import NodeId
from transport.witness import Reason, WitnessAnswer

ARBITER = 0
"""Stands for the arbiter among the nodes that fail."""
_MOST_CASES = 16
"""The most combinations of a given number of failures that are tried. With more, that number is not promised."""


class Obstacle(Enum):
    """The reason why writes would stop after a failure. The values are part of `status --json`."""

    VOTES = "votes"
    """Too few votes would be left, even if everything else worked."""
    NO_WRITES = "no_writes"
    """The cluster cannot write now."""
    DISK = "disk"
    """A remaining member cannot write to its disk."""
    STALE_COPY = "stale_copy"
    """A remaining member does not have all writes yet."""
    VOTERS = "voters"
    """The remaining members have too little of the store's voter set."""
    LEVEL = "level"
    """The store does not use the arbiter's vote yet."""
    ARBITER_UNREACHED = "arbiter_unreached"
    """The remaining members have no vote from the arbiter themselves."""
    ARBITER_DISK = "arbiter_disk"
    """The arbiter cannot write its record."""
    NO_RECORD = "no_record"
    """The arbiter has no record of this cluster."""
    NO_PROOF = "no_proof"
    """No remaining member can prove to the arbiter that it has the newest writes."""
    FOREIGN_ARBITER = "foreign_arbiter"
    """The arbiter keeps no record, so its vote would not suffice for half of the data."""
    ARBITER_UNKNOWN = "arbiter_unknown"
    """The arbiter has not reported the state of its disk and its record."""


@dataclass(frozen=True, slots=True)
class Tolerance:
    """The failures after which writes would continue.

    nodes:    the members whose failure is tolerated if nothing else fails.
    arbiter:  True if the arbiter's failure is tolerated if nothing else fails; None if there is no arbiter.
    count:    the number of members that may fail at once, in any combination. A voting arbiter counts as a member.
    obstacle: the reason why `count` + 1 failures are not tolerated.
    concerns: the members that are responsible for `obstacle`; empty if no particular member is.
    sites:    the sites whose members may all fail at once, if nothing else fails. The arbiter counts as elsewhere.
    """

    nodes: tuple[NodeId, ...] = ()
    arbiter: bool | None = None
    count: int = 0
    obstacle: Obstacle = Obstacle.VOTES
    concerns: tuple[NodeId, ...] = ()
    sites: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class _Arbiter:
    """The state of the arbiter, as known to the members of this ring.

    reached:  the members that have received the arbiter's vote over their own connection.
    witness:  True if the arbiter records which nodes hold the newest writes.
    answer:   the arbiter's last explanation of its vote; None if it keeps no record, or no member has published one.
    unbroken: the members that know that the arbiter has voted for no other ring since they were last in a majority
              (see QuorumDevice in cfs/replication/witness.py).
    listed:   the number of configured nodes.
    """

    reached: frozenset[NodeId]
    witness: bool
    answer: WitnessAnswer | None
    unbroken: frozenset[NodeId]
    algorithm: Algorithm
    listed: int


class TolerancePredictor:
    """Predicts the tolerated failures from one node's view. The result is cached until its inputs change."""

    def __init__(self, node: NodeContext) -> None:
        self._node = node
        self._facts: object = None
        self._tolerance = Tolerance()
        self._without_disks: tuple[object, bool] = None, False  # the facts, and the prediction

    def predict(self, is_quorate: bool) -> Tolerance:
        """Return the failures that the cluster tolerates.

        is_quorate: True if this node has quorum. The caller must have checked that the quorum lease is still valid.
        """
        node, config = self._node, self._node.active_config.config
        store = node.replica.forecast()
        quorum = node.votequorum.status()
        if not is_quorate or store is None or store.stores.ring != quorum.verdict.ring_id:
            return Tolerance(arbiter=None if config.device is None else False, obstacle=Obstacle.NO_WRITES)
        arbiter, numbers = self._arbiter(), self._numbers()
        yielding = frozenset(each for each in store.failed_disks if node.node_status.get_value(each, give_way.KEY))
        sites = config.transport.sites
        facts = quorum, config.quorum, store, arbiter, numbers, yielding, sites
        if facts != self._facts:
            self._facts = facts
            self._tolerance = _Failures(node.votequorum.forecast(numbers), store, arbiter, yielding).tolerance(sites)
        return self._tolerance

    def would_write_without_failed_disks(self) -> bool:
        """Return True if the cluster could write once the members with failed disks have left the ring (give_way.py).

        This is only an estimate.
        """
        node, store, arbiter = self._node, self._node.replica.forecast(held_up=True), self._arbiter()
        quorum = node.votequorum.status()
        if store is None or store.stores.ring != quorum.verdict.ring_id:
            return False
        numbers = self._numbers()
        facts = quorum, node.active_config.config.quorum, store, arbiter, numbers
        if facts != self._without_disks[0]:
            failures = _Failures(node.votequorum.forecast(numbers), store, arbiter, frozenset())
            self._without_disks = facts, failures.obstacle(sorted(store.failed_disks)) is None
        return self._without_disks[1]

    def _numbers(self) -> dict[NodeId, Numbers]:
        node, options = self._node, self._node.active_config.config.quorum
        return {member: votes_view.read(node.node_status, member, options) for member in node.votequorum.status().votes}

    def _arbiter(self) -> _Arbiter | None:
        node, config, quorum = self._node, self._node.active_config.config, self._node.votequorum.status()
        if config.device is None:
            return None
        flags = {member: each for member, each in quorum.device_flags.items() if each & Flag.DEVICE_CAST}
        views: dict[NodeId, ArbiterView] = {}
        for member in flags:
            value = node.node_status.get_value(member, arbiter_view.KEY)
            view = None if value is None else decode_view(value.data)
            if view is not None and view.ring == quorum.verdict.ring_id:
                views[member] = view
        answers = [views[member].answer for member in (node.me, *views) if member in views]
        return _Arbiter(
            reached=frozenset(flags),
            witness=any(each & Flag.DEVICE_SHARED for each in flags.values()),
            answer=answers[0] if answers else None,
            unbroken=frozenset(member for member, view in views.items() if view.unbroken),
            algorithm=config.device.algorithm,
            listed=len(config.votes),
        )


class _Failures:
    """Evaluates hypothetical failures in the current ring.

    yielding: the members that would leave the ring because of their failed disks (give_way.py).
    """

    def __init__(
        self, quorum: QuorumForecast, store: StoreForecast, arbiter: _Arbiter | None, yielding: frozenset[NodeId]
    ) -> None:
        self._yielding = yielding
        self._quorum = quorum
        self._store = store
        self._arbiter = arbiter
        self._members = quorum.members

    def tolerance(self, sites: dict[NodeId, str]) -> Tolerance:
        kinds = self._kinds()
        nodes = tuple(sorted(node for kind in kinds for node in self._spare(kind)))
        arbiter = None if self._arbiter is None else self.obstacle([ARBITER]) is None
        if self._quorum.standing.device and self._quorum.options.votes_of_device:
            kinds.append([ARBITER])
        count = int(nodes == self._members and ([ARBITER] not in kinds or bool(arbiter)))
        too_many = sum(len(each) for each in kinds) if count else 0
        while count + 1 < too_many:  # fewer failures are never worse, so the number is found by bisection
            middle = (count + too_many) // 2
            cases = list(islice(_combinations(kinds, middle), _MOST_CASES + 1))
            if len(cases) <= _MOST_CASES and all(self.obstacle(lost) is None for lost in cases):
                count = middle
            else:
                too_many = middle
        found = [self.obstacle(lost) for lost in islice(_combinations(kinds, count + 1), _MOST_CASES)]
        obstacle = next((each for each in found if each is not None and each is not Obstacle.VOTES), Obstacle.VOTES)
        return Tolerance(nodes, arbiter, count, obstacle, self._concerns(obstacle), self._spare_sites(sites, count))

    def _spare_sites(self, sites: dict[NodeId, str], count: int) -> tuple[str, ...]:
        """Return the sites whose failure would not stop writes. A member without a site may or may not fail with it.

        count: a number of members that may fail in any combination.
        """
        groups: dict[str, list[NodeId]] = {}
        for node in self._members:
            groups.setdefault(sites.get(node, ""), []).append(node)
        anywhere = groups.pop("", [])
        cases = {site: {tuple(nodes), (*nodes, *anywhere)} for site, nodes in groups.items()}
        return tuple(
            site
            for site in sorted(cases)
            if all(len(lost) <= count or self.obstacle(lost) is None for lost in cases[site])
        )

    def _spare(self, kind: list[NodeId]) -> list[NodeId]:
        """Return the nodes in a group whose individual failure would not stop writes.

        kind: a group from `_kinds`, whose nodes differ only in their votes. If the failure of one node is tolerated, so
              is the failure of any node with the same or fewer votes.
        """
        return kind[bisect_left(kind, True, key=lambda node: self.obstacle([node]) is None) :]

    def _kinds(self) -> list[list[NodeId]]:
        """Group the members so that those in a group are interchangeable apart from their number of votes.

        Each group is sorted by votes, highest first.
        """
        arbiter, groups = self._arbiter, dict[object, list[NodeId]]()
        holders = arbiter.answer.record.holders if arbiter is not None and arbiter.answer is not None else ()
        votes, numbers = self._quorum.standing.votes, self._quorum.standing.numbers
        for node in sorted(self._members, key=lambda node: -votes[node]):
            known = None if arbiter is None else (node in arbiter.reached, node in arbiter.unbroken, node in holders)
            kind = node == self._quorum.breaker, numbers.get(node), self._store.kind(node, votes[node]), known
            groups.setdefault((kind, node in self._yielding), []).append(node)
        return list(groups.values())

    def _concerns(self, obstacle: Obstacle) -> tuple[NodeId, ...]:
        if obstacle is Obstacle.DISK:
            return tuple(node for node in self._members if node in self._store.failed_disks)
        if obstacle is Obstacle.STALE_COPY:
            return tuple(node for node in self._members if node not in self._store.ready)
        if obstacle is Obstacle.ARBITER_UNREACHED and self._arbiter is not None:
            return tuple(node for node in self._members if node not in self._arbiter.reached)
        return ()

    def obstacle(self, lost: Sequence[NodeId]) -> Obstacle | None:
        """Return why writes would stop if the nodes in `lost` failed at once, or None if writes would continue."""
        left = tuple(node for node in self._members if node not in lost)
        has_arbiter = self._arbiter is not None and ARBITER not in lost
        if not left or not self._quorum.quorate_in(left, has_arbiter):
            return Obstacle.VOTES
        if left == self._members:  # no new ring forms, so the primary stays open
            return None
        vote, refusal = self._vote(left) if has_arbiter else (DeviceVote.NONE, Obstacle.VOTES)
        if self._writes(self._store, left, vote):
            return None
        if (rest := tuple(node for node in left if node not in self._yielding)) and rest != left:
            then = self._vote(rest)[0] if vote is not DeviceVote.NONE else vote
            if self._writes(self._store, rest, then, via=left):
                return None
        return self._store_obstacle(left, has_arbiter) or refusal

    def _writes(self, store: StoreForecast, left: Ring, vote: DeviceVote, via: Ring = ()) -> bool:
        """Return True if the surviving members (`left`) could write in a new ring, given the arbiter's `vote`.

        via: the members of an intermediate ring that forms first, if any.
        """
        arbiter = self._arbiter
        quorate = self._quorum.quorate_in(left, vote is DeviceVote.WITNESS, via)
        if arbiter is not None and vote in (DeviceVote.FOREIGN, DeviceVote.UNANNOUNCED):
            quorate |= self._quorum.quorate_in(left, True, via) & arbiter.reached  # each needs a vote of its own
        return store.can_write(left, quorate, vote, () if arbiter is None else arbiter.unbroken)

    def _store_obstacle(self, left: Ring, has_arbiter: bool) -> Obstacle | None:
        """Return why the surviving members (`left`) could not write, or None if they could.

        has_arbiter: True to assume that they have the vote of an arbiter that records who holds the newest writes.
        """
        store, vote = self._store, DeviceVote.WITNESS if has_arbiter else DeviceVote.NONE
        if self._writes(store, left, vote):
            return None
        if self._writes(replace(store, has_level=True), left, vote):
            return Obstacle.LEVEL
        if store.failed_disks.intersection(left):
            return Obstacle.DISK
        if not store.ready.issuperset(left):
            return Obstacle.STALE_COPY
        return Obstacle.VOTERS if self._quorum.quorate_in(left, has_arbiter) == frozenset(left) else Obstacle.VOTES

    def _vote(self, left: Ring) -> tuple[DeviceVote, Obstacle]:
        """Predict the arbiter's vote for the surviving members (`left`).

        Return the vote and an Obstacle. The Obstacle is the reason to report if that vote is not enough for writing.
        """
        arbiter = self._arbiter
        assert arbiter is not None
        if arbiter.reached.isdisjoint(left):
            return DeviceVote.NONE, Obstacle.ARBITER_UNREACHED
        if not arbiter.witness:
            obstacle = Obstacle.FOREIGN_ARBITER if arbiter.reached.issuperset(left) else Obstacle.ARBITER_UNREACHED
            if arbiter.algorithm != Algorithm.FFSPLIT:
                return DeviceVote.UNANNOUNCED, obstacle
            return DeviceVote.FOREIGN if 2 * len(left) >= arbiter.listed else DeviceVote.NONE, obstacle
        refusal = _witness_refusal(arbiter.answer, self._store, left)
        return (DeviceVote.WITNESS, Obstacle.VOTERS) if refusal is None else (DeviceVote.NONE, refusal)


def _witness_refusal(answer: WitnessAnswer | None, store: StoreForecast, left: Ring) -> Obstacle | None:
    """Return why the arbiter would not vote for the surviving members (`left`), or None if it would.

    This applies to an arbiter that records which nodes hold the newest writes.
    """
    stores = store.stores_in(left)
    if judge(None, stores).vote:  # more than half of the data needs neither the record nor the disk
        return None
    if answer is not None and answer.can_write is False:
        return Obstacle.ARBITER_DISK
    if answer is None or answer.can_write is None or answer.has_record is None:
        return Obstacle.ARBITER_UNKNOWN
    judgment = judge(answer.record if answer.has_record else None, stores)
    if judgment.vote:
        return None
    return Obstacle.NO_RECORD if judgment.reason is Reason.NO_RECORD else Obstacle.NO_PROOF


def _combinations(kinds: Sequence[Sequence[NodeId]], count: int) -> Iterator[list[NodeId]]:
    """Yield the worst-case sets of `count` failed nodes.

    There is one set for each way to spread the failures over the groups in `kinds`. Within each group, the nodes with
    the most votes fail.
    """
    if not kinds:
        yield []
        return
    elsewhere = sum(len(each) for each in kinds[1:])
    for taken in range(min(count, len(kinds[0])), max(0, count - elsewhere) - 1, -1):
        for rest in _combinations(kinds[1:], count - taken):
            yield [*kinds[0][:taken], *rest]
