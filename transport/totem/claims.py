"""Chooses the base value for encoding the members' progress values (*claims*) in the token.

The token stores each claim as an offset from this base. The base is chosen so that one extreme claim cannot push the
others out of range. docs/internals/totem-protocol.md describes the encoding under "Token".
"""

from __future__ import annotations

REACH = 1 << 31  # half the u32 range of distances, which leaves room for claims to increase


def claims_head(claims: list[int | None], own: int | None) -> int:
    """Return the base value for encoding the members' progress values (`claims`), or 0 if there are none.

    The token can encode only values from base - REACH to base. Each claim is tried as the base, and the one whose range
    covers the most claims is chosen. An extreme claim thus affects only the member that made it. In a tie, a range that
    covers this node's claim (`own`) is preferred, and then the lowest base.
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
