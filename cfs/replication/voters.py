"""Updates the voter set to match the configured nodes, one node at a time.

A node is added once the state is on its disk. It is removed when it is no longer configured. An absent node is also
removed if last_man_standing or allow_downscale has lowered the expected votes.
"""

from __future__ import annotations

from cfs.log.log import ReplicatedLog
from cfs.log.records import VoterSet
from cfs.replication.primary import Primary
from transport.ids import NodeId


def is_next_version(last: VoterSet, proposed: VoterSet) -> bool:
    """Return True if `proposed` is the version after `last`, changes exactly one node, and leaves at least one vote."""
    changed = [node for node in {*last.votes, *proposed.votes} if last.votes.get(node) != proposed.votes.get(node)]
    return proposed.version == last.version + 1 and len(changed) == 1 and any(proposed.votes.values())


def next_change(
    active: VoterSet, nodes: dict[NodeId, int], lowered: frozenset[NodeId] | None, primary: Primary
) -> VoterSet | None:
    """Return the next voter set to propose.

    Return None if no change is needed, or if the ready members are not a majority of both the old and the new set.

    nodes:   the configured nodes and their votes; empty while unknown.
    lowered: the nodes that remain voters even while absent. Other absent nodes are removed from the voter set. If None,
             all configured nodes remain voters.
    """
    if not nodes:
        return None
    for change in _candidates(active.votes, nodes, lowered, primary):
        made = VoterSet(active.version + 1, change)
        if any(change.values()) and primary.can_commit((active, (0, made))):
            return made
    return None


def _candidates(
    votes: dict[NodeId, int], nodes: dict[NodeId, int], lowered: frozenset[NodeId] | None, primary: Primary
) -> list[dict[NodeId, int]]:
    found = [{**votes, node: nodes[node]} for node in sorted(set(nodes) - set(votes)) if node in primary.ready]
    for node in sorted(votes):
        absent = lowered is not None and node not in lowered and node not in primary.members
        if node not in nodes or absent:
            found.append({other: count for other, count in votes.items() if other != node})
        elif nodes[node] != votes[node]:
            found.append({**votes, node: nodes[node]})
    return found


class VoterSetProposer:
    """Proposes changes to the voter set. The lowest-numbered ready member proposes each change once.

    nodes:   the configured nodes and their votes.
    lowered: see `next_change`.
    """

    def __init__(self, me: NodeId) -> None:
        self.me = me
        self.nodes: dict[NodeId, int] = {}
        self.lowered: frozenset[NodeId] | None = None
        self._check_needed = True
        self._proposed_version = 0

    def reset(self) -> None:
        """Allow changes to be proposed again, after a configuration change or a leader election."""
        self._check_needed, self._proposed_version = True, 0

    def check_again(self) -> None:
        """Request another check for needed changes, because something that affects the voter set has changed."""
        self._check_needed = True

    def next_proposal(self, primary: Primary, log: ReplicatedLog, committed: int) -> VoterSet | None:
        """Return the voter set to propose now, or None. This node must have caught up with the leader."""
        if not self._check_needed or not primary.opened or primary.narrow or min(primary.ready, default=0) != self.me:
            return None
        active, pending = log.voter_sets(committed)
        if (
            pending is not None
            or primary.latest_voter_set.version != active.version
            or self._proposed_version > active.version
        ):
            return None
        change = next_change(active, self.nodes, self.lowered, primary)
        self._check_needed = change is not None  # check again until the change is active
        if change is not None:
            self._proposed_version = change.version
        return change
