"""Calculates thresholds and tie breakers, and checks votes that are set at runtime.

All functions are pure. Source: votequorum(5). Vote counts do not wrap.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

from quorum.options import MAX_VOTES
from transport.ids import NodeId


def threshold(expected: int, total: int, *, counted: int, two_node: bool, floor: int = 0) -> int:
    """Return the votes needed for quorum: more than half of the expected or present votes, whichever is higher.

    counted:  the number of members, plus one if the quorum device votes for them.
    floor:    the minimum result. Pass the current threshold to keep it from being lowered.
    two_node: if True, one vote suffices while `counted` is at most 2, regardless of `floor`.
    """
    needed = max(max(expected, total) // 2 + 1, floor)
    return 1 if two_node and counted <= 2 else needed


def tie_breaker(
    breaker: str | Sequence[NodeId],
    members: Collection[NodeId],
    previous: Collection[NodeId],
    lowest: NodeId,
    highest: NodeId,
) -> NodeId:
    """Return the member whose presence lets this partition win a tie, or 0 if there is none.

    lowest, highest: the lowest and highest member ids at the last time there were enough votes for quorum; 0 if there
                     has been no such time.

    If `breaker` is a list of node ids, return the first one that is in `members`. However, return 0 if a node earlier
    in the list was in the `previous` membership.
    """
    if isinstance(breaker, str):
        decider = {"lowest": lowest, "highest": highest}.get(breaker, 0)
        return decider if decider in members else 0
    for node in breaker:
        if node in members:
            return node
        if node in previous:
            return 0
    return 0


def objection_to_expected(value: int, total: int, *, counted: int, quorate: bool, two_node: bool) -> str:
    """Return the reason expected votes cannot be set to `value`, or "" if they can.

    total: the votes present.
    """
    if value < total:
        return f"expected votes cannot be set to {value}: {total} votes are present"
    needed = threshold(value, total, counted=counted, two_node=two_node)
    if quorate and needed > total:
        return f"with {value} expected votes, {needed} would be needed, but {total} are present: quorum would be lost"
    return ""


def objection_to_votes(node: NodeId, value: int, present: Mapping[NodeId, int], total: int, needed: int) -> str:
    """Return the reason the votes of `node` cannot be set to `value`, or "" if they can.

    total, needed: the votes present and needed after the change.
    """
    if sum(present.values()) - present.get(node, 0) + value > MAX_VOTES:
        return f"the total number of votes would exceed the maximum of {MAX_VOTES}"
    if not total // 2 <= needed <= total:
        return f"{needed} votes would be needed, but {total} would be present"
    return ""
