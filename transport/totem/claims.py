"""Chooses the reference value against which the token encodes the members' progress values (*claims*).

The choice ensures that one extreme claim cannot push the others out of range. The encoding is described in
docs/internals/totem-protocol.md under "Token".
"""

from __future__ import annotations

REACH = 1 << 31  # half the u32 range of distances, which leaves room for claims to increase


def claims_head(claims: list[int | None], own: int | None) -> int:
    """Return the reference claim: the one that has the most claims within REACH below it, or 0 if there are no claims.

    A claim above the reference or too far below it is not encoded, so an absurd claim affects only the member that made
    it. If several claims tie, those whose range includes this node's own claim are preferred, then the lowest one.
    """
    present = [claim for claim in claims if claim is not None]
    if not present:
        return 0
    head = max(present)
    if head - min(present) <= REACH:
        return head

    def standing(head: int) -> tuple[int, bool, int]:
        within = own is not None and head - REACH <= own <= head
        return sum(head - REACH <= claim <= head for claim in present), within, -head

    return max(present, key=standing)
