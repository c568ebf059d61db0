"""Defines the ids of nodes, links and rings.

Node ids range from 1 to 65535, as in knet; corosync.conf is checked against this range. Link ids range from 0 to 7.
"""

from __future__ import annotations

from typing import NamedTuple

NodeId = int
LinkId = int

MAX_NODE_ID = 65535
MAX_LINKS = 8
MAX_RING_MEMBERS = 64
FIRST_PORT = 5405
"""The default UDP port of link 0. Link K uses FIRST_PORT + K by default."""


class RingId(NamedTuple):
    """The id of a ring, whether it was installed or only proposed.

    Ids are compared by `seq` first, so a later ring has a greater id.

    seq:         a 64-bit sequence number, higher than that of any earlier ring known to the members.
    rep:         the representative: the member with the lowest node id.
    incarnation: 32 random bits chosen by the representative's process. They keep ring ids unique even if a state file
                 was lost.
    """

    seq: int
    rep: NodeId
    incarnation: int = 0

    def __str__(self) -> str:
        """Return REP.SEQHEX, as corosync prints it, for example `1.1a8`."""
        return f"{self.rep}.{self.seq:x}"


NO_RING = RingId(0, 0, 0)
