"""Predicts whether nodes remain quorate after failures, by running the code that makes the real decision.

The quorum rules are not duplicated here. Instead, the failed nodes are removed from a surviving node's vote counter
(`Electorate`), as in a real membership change. The daemon uses a copy of its own electorate. A client has none, so it
builds one. It replays a plausible membership history (`Past`), then applies the current expected votes.

Nodes with the same number of votes are interchangeable, except for the one that would break a tie (see `kind`). Even a
large cluster therefore has few distinct outcomes.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace
from enum import Enum
from typing import NamedTuple

from quorum import reasons
from quorum.electorate import Electorate, Rule
from quorum.events import SavedState
from quorum.node_table import Device
from quorum.options import QuorumOptions
from quorum.votes import tie_breaker
from transport.core import SilentLog
from transport.ids import NodeId

_MOST_SUMS = 2000  # limit on the sums of votes tried for an even split
VoterKind = tuple[int, bool]
Ring = tuple[NodeId, ...]


class Numbers(NamedTuple):
    """A member's expected votes, and the votes that it needs for quorum."""

    expected: int
    quorum: int


@dataclass(frozen=True, slots=True)
class ClusterState:
    """The current quorum state of a cluster, taken from one member's verdict.

    votes:   the votes of each member, by node id.
    device:  True if a quorum device votes for the members.
    cut_off: the members that have no connection to the arbiter. They count the arbiter's vote only while another member
             is connected to it.
    numbers: each member's expected votes and threshold, if known. The defaults are `expected` and `quorum`.
    """

    votes: Mapping[NodeId, int]
    expected: int
    quorum: int
    quorate: bool
    device: bool = False
    cut_off: frozenset[NodeId] = frozenset()
    numbers: Mapping[NodeId, Numbers] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Outcome:
    """The predicted quorum verdict of the nodes that survive a failure.

    breaker: the node that breaks a tie in their favor, or 0 if there is none.
    reason:  the explanation that they would report.
    """

    quorate: bool
    votes: int
    quorum: int
    breaker: NodeId
    reason: str


class Past(Enum):
    """A sequence of membership changes that could have led to the current membership.

    A forecast tries each sequence in turn, and uses the first that reproduces the actual quorum verdict.
    """

    AT_ONCE = "all nodes were members, then the absent ones left at the same time"
    ONE_BY_ONE = "all nodes were members, then the absent ones left one after the other"
    NEVER = "the nodes were never all members at the same time"


class QuorumForecast:
    """Predicts quorum verdicts after failures, starting from the cluster's current state.

    options: the quorum options of the active configuration.
    actual:  a member's real electorate, if available. It is not modified.
    """

    def __init__(
        self,
        options: QuorumOptions,
        standing: ClusterState,
        name_of: Callable[[NodeId], str],
        actual: Electorate | None = None,
    ) -> None:
        self._actual = actual
        self.options = replace(options, votes={**options.votes, **standing.votes})
        self.standing = standing
        self.members = tuple(sorted(standing.votes))
        self._name_of = name_of
        self._known: dict[tuple[bool, tuple[VoterKind, ...]], Outcome] = {}
        self._quorate: dict[tuple[Ring, bool, Ring], frozenset[NodeId]] = {}
        for self._past in Past:
            present = self._present_electorate(self.members[0])
            if present.quorate == standing.quorate:
                break
        self.fits = present.quorate == standing.quorate
        """True if the votes explain the current verdict. Otherwise, the verdict has some other cause."""
        breaker = options.auto_tie_breaker
        self.breaker = (
            tie_breaker(breaker, self.members, self.members, present.lowest, present.highest) if breaker else 0
        )
        """The node that would break a tie now, or 0 if there is none."""

    # -- predictions -----------------------------------------------------------------------------------------

    def kind(self, node: NodeId) -> VoterKind:
        """Return a member's votes and whether it would break a tie. Members with equal results are interchangeable."""
        return self.standing.votes[node], node == self.breaker

    def after_loss(self, lost: Collection[NodeId]) -> Outcome:
        """Predict the quorum verdict if the members in `lost` fail at once. At least one member must remain."""
        left = [node for node in self.members if node not in lost]
        key = self._may_have_vote(left), tuple(sorted(map(self.kind, lost)))
        if key not in self._known:
            self._known[key] = self.after_membership(left)
        return self._known[key]

    def after_membership(self, members: Collection[NodeId], device: bool | None = None) -> Outcome:
        """Predict the quorum verdict if `members` form the next ring, as seen by one that is already a member.

        device: whether the quorum device votes for `members`; None keeps its current vote.
        """
        return self._after(next(node for node in self.members if node in members), members, device)

    def quorate_in(self, members: Ring, device: bool, via: Ring = ()) -> frozenset[NodeId]:
        """Return which of `members` would be quorate if they formed a ring together.

        The result can differ between members, because each has its own expected votes and threshold.

        via: the members of an intermediate ring that forms first.
        """
        key = members, device, via
        if key not in self._quorate:
            self._quorate[key] = self._find_quorate(*key)
        return self._quorate[key]

    def _find_quorate(self, members: Ring, device: bool, via: Ring) -> frozenset[NodeId]:
        # Counting takes milliseconds in a large cluster, and options matter only near half of the votes.
        votes, numbers = sum(self.standing.votes[node] for node in members), self.standing.numbers.values()
        if numbers and all(votes >= one.quorum and 2 * votes > one.expected for one in numbers):
            return frozenset(members)
        most = votes + self.options.votes_of_device * device
        if numbers and all(most < min(one.quorum, one.expected // 2) for one in numbers):
            return frozenset()
        groups: dict[Numbers | None, list[NodeId]] = {}
        for node in sorted(members):
            groups.setdefault(self.standing.numbers.get(node), []).append(node)
        quorate: set[NodeId] = set()
        for group in groups.values():  # reports are counted in the order of node ids, so the two ends stand for a group
            observers = (group[0], group[-1]) if len(groups) > 1 else group[:1]
            if all(self._after(node, members, device, via).quorate for node in observers):
                quorate.update(group)
        return frozenset(quorate)

    def tolerated_failures(self) -> int:
        """Return how many members can fail at the same time, in any combination, without loss of quorum."""
        order = self._by_impact()
        count = 0
        while self.standing.quorate and count + 1 < len(order) and self.after_loss(order[: count + 1]).quorate:
            count += 1
        return count

    def tolerated_failures_in_turn(self) -> int:
        """Return how many members can fail one after another without loss of quorum.

        This assumes that the last-man-standing window ends before the next member fails.
        """
        order = self._by_impact()
        if not self.standing.quorate:
            return 0
        electorate = self._present_electorate(order[-1])
        for count in range(1, len(order)):
            if self._form(electorate, order[count:], self.standing.device):
                electorate.on_window_end()
            if not electorate.quorate:
                return count - 1
        return len(order) - 1

    def halves(self) -> tuple[tuple[NodeId, ...], tuple[NodeId, ...]]:
        """Split the members into two parts whose votes are as equal as possible."""
        sums: dict[int, tuple[NodeId, ...]] = {0: ()}
        for node in self.members:
            for votes, part in list(sums.items()):
                if len(sums) < _MOST_SUMS:
                    sums.setdefault(votes + self.standing.votes[node], (*part, node))
        total = sum(self.standing.votes.values())
        parts = [part for part in sums.values() if 0 < len(part) < len(self.members)]
        one = min(parts, key=lambda part: abs(total - 2 * sum(self.standing.votes[node] for node in part)))
        return one, tuple(node for node in self.members if node not in one)

    def complete(self) -> QuorumForecast:
        """Return the forecast for the cluster with all listed nodes present."""
        votes = self.options.votes
        together = self.after_membership(sorted(votes))
        expected = max(self.standing.expected, sum(votes.values()) + self.options.votes_of_device)
        standing = ClusterState(votes, expected, together.quorum, together.quorate, self.standing.device)
        return QuorumForecast(self.options, standing, self._name_of)

    def nodes_needed_to_return(self) -> int:
        """Return how many absent nodes must rejoin to restore quorum, if those with the most votes rejoin first.

        Return 0 if the members are already quorate, or if quorum would not be restored even if all nodes rejoined.
        """
        absent = sorted(self.options.votes.keys() - set(self.members), key=lambda n: (-self.options.votes[n], n))
        if not self.standing.quorate:
            for count in range(1, len(absent) + 1):
                if self.after_membership([*self.members, *absent[:count]]).quorate:
                    return count
        return 0

    # -- simulation ------------------------------------------------------------------------------------------

    def _after(self, observer: NodeId, members: Collection[NodeId], device: bool | None, via: Ring = ()) -> Outcome:
        electorate = self._present_electorate(observer)
        if observer in self.standing.numbers:
            electorate.own.expected, electorate.quorum = self.standing.numbers[observer]
        for ring in filter(None, (via, members)):
            self._form(electorate, ring, self.standing.device if device is None else device)
        return self._outcome(electorate)

    def _by_impact(self) -> list[NodeId]:
        """Return the members sorted by how much their failure would threaten quorum, the most critical first.

        They are sorted by votes, highest first. Among members with equal votes, the tie breaker comes first, followed
        by those that are connected to the arbiter.
        """
        votes, cut_off = self.standing.votes, self.standing.cut_off
        return sorted(self.members, key=lambda node: (-votes[node], node != self.breaker, node in cut_off, node))

    def _present_electorate(self, observer: NodeId) -> Electorate:
        """Return a copy or a reconstruction of the current `Electorate` of the member `observer`."""
        if self._actual is not None:
            return self._actual.copy_for(observer)
        standing, everybody = self.standing, sorted(self.options.votes)
        options = self.options
        if self._past is Past.NEVER:  # assume that the members started with these expected votes
            options = replace(options, expected_votes=standing.expected)
        electorate = Electorate(observer, options, SavedState(), self._name_of, SilentLog())
        if self._past is not Past.NEVER:
            self._form(electorate, everybody, True)
        for node in everybody if self._past is Past.ONE_BY_ONE else ():
            if node not in standing.votes:
                self._form(electorate, [n for n in electorate.members if n != node], standing.device)
        self._form(electorate, self.members, standing.device)
        if electorate.own.expected != standing.expected:
            electorate.on_expected(standing.expected, configured=True)
        electorate.quorum = max(electorate.quorum, standing.quorum)  # the threshold is never lowered automatically
        electorate.recount()
        return electorate

    def _form(self, electorate: Electorate, members: Iterable[NodeId], device: bool) -> bool:
        """Simulate a membership change in `electorate`. Return True if the last-man-standing window starts.

        The existing members are assumed to report the same state as `electorate`, apart from their own votes and
        expected votes.
        """
        ring = tuple(sorted(members))
        electorate.device = Device()
        window = electorate.on_membership(ring)
        word = electorate.node_info()
        votes = self.options.votes
        expected = {node: numbers.expected for node, numbers in self.standing.numbers.items()}
        infos = {node: replace(word, votes=votes[node], expected=expected.get(node, word.expected)) for node in ring}
        for node in set(ring) - {electorate.me} - set(electorate.previous):  # these nodes have just started
            fresh = Electorate(node, electorate.options, SavedState(), self._name_of, SilentLog())
            infos[node] = fresh.node_info()
        electorate.count_reports(infos)
        if device and self.options.device and self._may_have_vote(ring):
            electorate.device = Device(registered=True, alive=True, cast=True, name="device")
            electorate.recount()
        return window

    def _may_have_vote(self, members: Iterable[NodeId]) -> bool:
        """Return True unless the arbiter is unable to vote for these members.

        It is unable to if they have less than half of all nodes' votes, or if none of them is connected to it.
        """
        votes, members = self.options.votes, set(members)
        if not self.options.device_address:
            return True
        return 2 * sum(votes[node] for node in members) >= sum(votes.values()) and not members <= self.standing.cut_off

    def _outcome(self, electorate: Electorate) -> Outcome:
        breaker = electorate.breaker if electorate.rule is Rule.TIE else 0
        why = reasons.votes_reason(electorate, False, self._name_of)
        return Outcome(electorate.quorate, electorate.total, electorate.quorum, breaker, why)
