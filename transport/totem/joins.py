"""Encodes the Totem membership messages: the join, with its sender's view of the cluster, and the commit token.

A join is sent in three cases:
- While gathering (flag GATHERING), to offer a ring of exactly `clique`.
- When leaving, with `left` set in the sender's own row.
- In operation, to announce a changed row, or to detect possible merges with nodes outside the ring.

Every join contains a row for each node that the sender has a view of.
"""

from __future__ import annotations

import struct
from dataclasses import dataclass
from functools import lru_cache
from itertools import compress, pairwise

from transport.codec import Reader, Writer
from transport.errors import WireError
from transport.ids import MAX_RING_MEMBERS, NO_RING, NodeId, RingId
from transport.totem.messages import COMMIT, JOIN, pack_ring, unpack_ring

GATHERING = 1
_HEAD = struct.Struct("!BBHQBB")
_ROW = struct.Struct("!BIIIHHBB")
_KNOWN = 1
_LEFT = 2
_AGE_UNIT = 0.010  # seconds
_AGE_MAX = 0xFFFF
VOTES_MAX = 0xFFFF
"""The highest number of votes that a row can contain. Only clique selection caps votes at this value; the quorum
calculation does not."""
_SEQ_MAX = 1 << 62
_ODD = bytes(char & 1 for char in range(256))  # maps the characters "0" and "1" to the bytes 0 and 1


@lru_cache(maxsize=4096)
def _decode_bitmap(ids: tuple[NodeId, ...], bits: int) -> frozenset[NodeId]:
    """Return the node ids in a bitmap. The results are cached, because joins repeat the same rows."""
    return frozenset(compress(ids, f"{bits:b}"[::-1].encode().translate(_ODD)))  # 5 times faster than a loop


@dataclass(slots=True)
class View:
    """The state that a node reports about itself.

    incarnation: a random number that identifies its process.
    birth:       the ring seq that was reserved on disk when the process started, capped at 32 bits. Joining a ring
                 raises that number, so an incarnation with a higher birth started later. An equal or lower birth
                 proves nothing, because the disk may have been lost.
    stamp:       increases whenever the reported state changes.
    row:         the nodes it can reach in both directions.
    votes:       its votes; one less while it is unable to work.
    ring:        the last ring it installed.
    primary:     the last ring in which it was a member of the primary.
    received_at: the time at which the reporting node last received a message from the described node, on this node's
                 clock.
    """

    incarnation: int
    birth: int
    stamp: int
    row: frozenset[NodeId]
    votes: int
    ring: RingId
    primary: RingId
    left: bool
    received_at: float


@dataclass(slots=True)
class Join:
    """A join message, which carries its sender's view of the cluster and the ring members that it proposes.

    max_seq: the highest ring seq the sender has seen.
    clique:  sorted ids of the proposed members, or of the current members if the sender is not gathering.
    """

    sender: NodeId
    gathering: bool
    max_seq: int
    clique: tuple[NodeId, ...]
    views: dict[NodeId, View]

    def encode(self, now: float) -> bytes:
        """Encode the join.

        The message takes 14 bytes, plus 2 per node, 14 per distinct ring, one bit per node for the clique, and 19 bytes
        plus one bit per node for each row.
        """
        named = {self.sender, *self.views, *self.clique}
        seen = named.union(*(view.row for view in self.views.values()))
        # Rows may contain nodes that have no row of their own. These are omitted if the join cannot hold all nodes,
        # because no node could form a ring with them based on this join anyway.
        ids = sorted(seen if len(seen) <= MAX_RING_MEMBERS else named)
        index = {node: i for i, node in enumerate(ids)}
        width = (len(ids) + 7) // 8

        def bits(nodes: tuple[NodeId, ...] | frozenset[NodeId]) -> bytes:
            return sum(1 << index[node] for node in nodes if node in index).to_bytes(width, "big")

        rings = sorted({v.ring for v in self.views.values()} | {v.primary for v in self.views.values()})
        index_of = {ring: i for i, ring in enumerate(rings)}
        out = Writer().u8(JOIN).u8(GATHERING if self.gathering else 0).u16(self.sender).u64(self.max_seq)
        out.u8(len(ids)).u8(len(rings))
        for node in ids:
            out.u16(node)
        out.raw(bits(self.clique))
        for ring in rings:
            out.raw(pack_ring(ring))
        for node in ids:
            view = self.views.get(node)
            if view is None:
                out.u8(0)
                continue
            out.u8(_KNOWN | (_LEFT if view.left else 0)).u32(view.incarnation).u32(view.birth).u32(view.stamp)
            out.u16(max(0, min(int((now - view.received_at) / _AGE_UNIT), _AGE_MAX))).u16(min(view.votes, VOTES_MAX))
            out.u8(index_of[view.ring]).u8(index_of[view.primary]).raw(bits(view.row))
        return out.done()

    @classmethod
    def decode(cls, data: bytes, now: float) -> Join:
        """Decode a join, and convert its ages to times on this node's clock. Raises WireError."""
        if len(data) < _HEAD.size:
            raise WireError(f"join: {len(data)} bytes, expected at least {_HEAD.size}")
        _, flags, sender, max_seq, count, ring_count = _HEAD.unpack_from(data)
        if not 0 < count <= MAX_RING_MEMBERS or max_seq > _SEQ_MAX:
            raise WireError(f"join: {count} nodes or ring seq {max_seq} out of range")
        width = (count + 7) // 8
        position = _HEAD.size + 2 * count
        end = len(data)
        if end < position + width + 14 * ring_count:
            raise WireError(f"join: {end} bytes are too few for {count} nodes and {ring_count} rings")
        ids: tuple[NodeId, ...] = struct.unpack_from(f"!{count}H", data, _HEAD.size)
        if any(a >= b for a, b in pairwise(ids)) or ids[0] == 0:
            raise WireError("join: node ids are not in order")
        clique_bits = int.from_bytes(data[position : position + width], "big")
        position += width
        rings = [unpack_ring(data[at : at + 14]) for at in range(position, position + 14 * ring_count, 14)]
        position += 14 * ring_count
        views: dict[NodeId, View] = {}
        widest = clique_bits
        for node in ids:
            if position >= end:
                raise WireError("join: truncated row")
            if not data[position] & _KNOWN:
                position += 1
                continue
            if end < position + _ROW.size + width:
                raise WireError("join: truncated row")
            known, incarnation, birth, stamp, age, votes, ring, primary = _ROW.unpack_from(data, position)
            position += _ROW.size + width
            if ring >= ring_count or primary >= ring_count:
                raise WireError("join: a row refers to a missing ring")
            bits = int.from_bytes(data[position - width : position], "big")
            widest |= bits
            received_at = now - age * _AGE_UNIT
            left = bool(known & _LEFT)
            row = _decode_bitmap(ids, bits)
            views[node] = View(incarnation, birth, stamp, row, votes, rings[ring], rings[primary], left, received_at)
        if position != end or widest >> count:
            raise WireError("join: trailing bytes, or a bit set for an unlisted node")
        if sender not in views:
            raise WireError("join: the sender's own row is missing")
        return cls(sender, bool(flags & GATHERING), max_seq, tuple(sorted(_decode_bitmap(ids, clique_bits))), views)


@dataclass(slots=True)
class Entry:
    """A member's entry in the commit token, with the state of its old ring.

    The member fills in its entry during the first round.

    stamp:       the stamp of its last join, so that later joins can be recognized.
    aru, high:   the aru and the highest seq of the messages it has.
    stable:      the seq up to which all members of its old ring are known to have everything.
    obligations: a bitmap of the old ring's members, in node id order. This member must deliver the messages of the
                 marked nodes even after a gap, because it once reported that it had them all.
    """

    node: NodeId
    incarnation: int
    stamp: int = 0
    filled: bool = False
    old_ring: RingId = NO_RING
    aru: int = 0
    high: int = 0
    stable: int = 0
    obligations: int = 0


@dataclass(slots=True)
class CommitToken:
    """A token that makes two rounds: one to collect the members' entries, and one to show all entries to all members.

    It takes 21 bytes plus 57 per member.

    hop: increases by 1 each time the token is passed on. Member i receives the token at hop i and again at hop i +
         number of members.
    """

    ring_id: RingId
    hop: int
    entries: list[Entry]

    @property
    def members(self) -> tuple[NodeId, ...]:
        return tuple(entry.node for entry in self.entries)

    def encode(self) -> bytes:
        out = Writer().u8(COMMIT).u8(0).raw(pack_ring(self.ring_id)).u32(self.hop).u8(len(self.entries))
        for e in self.entries:
            out.u16(e.node).u32(e.incarnation).u32(e.stamp).u8(1 if e.filled else 0).raw(pack_ring(e.old_ring))
            out.u64(e.aru).u64(e.high).u64(e.stable).u64(e.obligations)
        return out.done()

    @classmethod
    def decode(cls, data: bytes) -> CommitToken:
        read = Reader(data)
        read.u16()
        ring_id = unpack_ring(read.raw(14))
        hop, count = read.u32(), read.u8()
        if not 0 < count <= MAX_RING_MEMBERS or hop > 2 * count:
            raise WireError(f"commit token: {count} members or hop {hop} out of range")
        entries = []
        for _ in range(count):
            node, incarnation, stamp, filled = read.u16(), read.u32(), read.u32(), read.u8()
            old_ring = unpack_ring(read.raw(14))
            aru, high, stable, obligations = read.u64(), read.u64(), read.u64(), read.u64()
            if not stable <= aru <= high <= _SEQ_MAX:
                raise WireError("commit token: stable, aru and high seq are not in order")
            entries.append(Entry(node, incarnation, stamp, filled != 0, old_ring, aru, high, stable, obligations))
        read.expect_end()
        if any(a.node >= b.node for a, b in pairwise(entries)) or entries[0].node == 0:
            raise WireError("commit token: members are not in order")
        if ring_id.rep != entries[0].node:
            raise WireError("commit token: the representative is not the lowest member")
        return cls(ring_id, hop, entries)
