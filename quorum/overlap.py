"""Checks that every majority under one configuration shares a node with every majority under the next.

A configuration change becomes active once the last member agrees. Absent nodes keep running the old configuration, and
so does a node that is cut off just before that moment. The other nodes run the new one. If every old majority shares a
node with every new majority, at most one of these partitions is quorate (docs/reference/guarantees.md, Q1).

That condition always holds if one node gains or loses one vote. It does not hold if two of five nodes are removed.
{1,2} is a majority of the new cluster {1,2,3}, while {3,4,5} is a majority of the old five nodes.

The quorum device counts as a voter, because its arbiter votes for one partition at a time. A device at another address
is a different voter. However, two majorities that share only the device may have different data. The arbiter refuses a
partition with exactly half of the nodes if it lacks the newest writes, but does not refuse a larger partition. The
nodes' votes may therefore change only while the device has no votes.

There is one exception: if only one node with votes is present, it may remove the others. No other node can use the new
configuration, and the arbiter has recorded that this node has the newest writes.

Only configured votes are compared. The guarantee does not cover an operator's runtime changes, last_man_standing, clean
leaves, tie breakers, or expected votes below the sum of all votes (docs/reference/quorum.md).
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass

from quorum.options import QuorumOptions, configured_expected
from transport.ids import NodeId

TOO_MUCH = (
    "too much at once: a majority under this configuration and one under the active one may have no node in common, so "
    "both could be quorate; add or remove one node at a time (starting each one before adding the next), or change one "
    "node's votes by one"
)
DEVICE_FIRST = (
    "the nodes' votes can change only while the quorum device has no votes. `clusterctl join`, `node remove` and "
    "`node set` take the device's votes away first, if the nodes are quorate without those votes. Otherwise, start "
    "the missing nodes; if they are permanently lost, run `clusterctl recover` (with the algorithm lms, "
    "stop the arbiter first)"
)
DEVICE: NodeId = -1
"""The quorum device in a list of voters."""
_OTHER_DEVICE: NodeId = -2
MOST_SUMS = 2000
"""The maximum number of different vote totals to compare. Beyond it, majorities are assumed to be disjoint.

The limit can be exceeded only with more than MOST_SUMS votes that are distributed unequally.
"""


@dataclass(frozen=True, slots=True)
class VotingNodes:
    """The voting nodes of a configuration.

    expected:         the configured expected votes; by default, the sum of all votes.
    newcomer:         the id of a configured node whose votes are not expected until it joins, or 0 if there is none.
    expected_without: the expected votes while the newcomer has not joined.
    """

    votes: Mapping[NodeId, int]
    expected: int
    newcomer: NodeId = 0
    expected_without: int = 0

    @property
    def ways(self) -> tuple[tuple[int, NodeId], ...]:
        """The ways to form a majority, as pairs of the votes needed and a node that must be absent (0 if none)."""
        of_all = (self.expected // 2 + 1, 0)
        return (of_all, (self.expected_without // 2 + 1, self.newcomer)) if self.newcomer else (of_all,)

    def have_majority(self, members: Collection[NodeId]) -> bool:
        """Return True if these nodes are a majority under this configuration."""
        votes = sum(self.votes.get(node, 0) for node in members)
        return any(votes >= needed and without not in members for needed, without in self.ways)


def voters(options: QuorumOptions, newcomer: NodeId, device: NodeId = DEVICE) -> VotingNodes:
    """Return the voting nodes of a configuration.

    device: the node id that represents the quorum device in the result.
    """
    votes = {**options.votes, device: options.votes_of_device} if options.votes_of_device else options.votes
    return VotingNodes(votes, configured_expected(options, 0), newcomer, configured_expected(options, newcomer))


def objection(
    present: QuorumOptions, newcomer: NodeId, then: QuorumOptions, then_newcomer: NodeId, members: Collection[NodeId]
) -> str:
    """Return the reason a one-step change of the quorum options is unsafe, or "" if it is safe.

    present, then:           the options before and after the change.
    newcomer, then_newcomer: the node whose votes are not expected until it joins, before and after the change.
    members:                 the members of the ring that makes the change, including DEVICE if it votes for them.

    Also return "" if split brain is possible regardless of the change. That is the case if either configuration
    permits two quorate partitions, or if `members` is not a majority under `present`.
    """
    moved = present.device_address != then.device_address
    old, new = voters(present, newcomer), voters(then, then_newcomer, _OTHER_DEVICE if moved else DEVICE)
    if not old.have_majority(members) or not must_meet(old, old) or not must_meet(new, new):
        return ""
    if not must_meet(old, new):
        return TOO_MUCH
    return "" if _keeps_data(present, then, new, members) else DEVICE_FIRST


def is_too_much(objections: Iterable[str]) -> bool:
    """Return True if a member has refused a change because it must be made in smaller steps.

    Members send each other their objections only as sentences, so TOO_MUCH must keep the words of version 0.4.0.
    """
    return any(TOO_MUCH in one for one in objections)  # fixed format


def _keeps_data(present: QuorumOptions, then: QuorumOptions, new: VotingNodes, members: Collection[NodeId]) -> bool:
    """Return True if, under the new options (`then`), only a partition that has the newest writes can continue."""
    if not (present.votes_of_device or then.votes_of_device) or _nodes(present) == _nodes(then):
        return True
    last = [node for node in members if present.votes.get(node, 0)]
    return len(last) == 1 and not new.have_majority(new.votes.keys() - set(last))


def _nodes(options: QuorumOptions) -> dict[NodeId, int]:
    return {node: votes for node, votes in options.votes.items() if votes}


def must_meet(one: VotingNodes, other: VotingNodes) -> bool:
    """Return True if every majority under `one` shares a node with every majority under `other`."""
    nodes = sorted(one.votes.keys() | other.votes.keys())
    for needed, without in one.ways:
        for other_needed, other_without in other.ways:
            votes = (0 if node == without else one.votes.get(node, 0) for node in nodes)
            other_votes = (0 if node == other_without else other.votes.get(node, 0) for node in nodes)
            if _can_be_split(list(zip(votes, other_votes, strict=True)), needed, other_needed):
                return False
    return True


def _can_be_split(pairs: Sequence[tuple[int, int]], needed: int, other_needed: int) -> bool:
    """Return True if the nodes can be split into two disjoint majorities, one for each of two configurations.

    pairs: the votes of each node in the first and in the second configuration.
    """
    # votes in the second configuration that the nodes of the first part may have
    spare = sum(votes for _, votes in pairs) - other_needed
    if spare < 0 or sum(max(pair) for pair in pairs) < needed + other_needed:
        return False
    most = {0: 0}  # votes in the second configuration -> the most votes that the first part can have with them
    for votes, cost in pairs:
        for taken, has in list(most.items()):
            if taken + cost <= spare and has + votes > most.get(taken + cost, -1):
                most[taken + cost] = has + votes
        if max(most.values()) >= needed or len(most) > MOST_SUMS:
            return True
    return False
