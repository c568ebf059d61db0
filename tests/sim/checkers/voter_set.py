"""Checks that the set of voting data nodes changes one node at a time.

Any majority of the old set and any majority of the new one then share a member, which S1 depends on.
"""

from __future__ import annotations

from cfs.log.records import EpochKind
from tests.sim.history import History, Violation
from transport.ids import NodeId


def check(history: History) -> int:
    """Check all changes of the voter set whose previous version is known, and return their number. Raises Violation.

    On separate branches of history, the same version may have different sets. Each must differ in one node from a set
    of the previous version.
    """
    judged = 0
    alone = {(e.voter_set + 1, ((e.holders[0], 1),)) for e in history.epochs.values() if e.kind is EpochKind.FORCED}
    for version, sets in sorted(history.voter_sets.items()):
        before = [dict(votes) for votes in sorted(history.voter_sets.get(version - 1, ()))]
        for votes in sorted(sets) if before else ():
            if (version, votes) in alone:  # a manual recovery gives up all other nodes at once
                continue
            judged += 1
            changes = [_changed(old, dict(votes)) for old in before]
            if not any(len(nodes) == 1 for nodes in changes):
                text = f"voter set {version} differs from the previous one in nodes {changes[0]}, not in a single node"
                raise Violation(0.0, "S1", text)
    return judged


def _changed(old: dict[NodeId, int], new: dict[NodeId, int]) -> list[NodeId]:
    return sorted(node for node in {*old, *new} if old.get(node) != new.get(node))
