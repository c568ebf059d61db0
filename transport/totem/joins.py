"""Encodes the Totem membership messages: the join message and the commit token.

A join message contains the last known state (`View`) of each node, as far as its sender knows it. It is sent in three
cases:
- While gathering (flag GATHERING), to propose a ring of exactly the nodes in `clique`.
- When the sender leaves, with `left` set in the sender's own state.
- While a ring is operational, to announce a change in the sender's state, or to find outside nodes to merge with.
"""

from __future__ import annotations

import struct
from bisect import bisect_right
from dataclasses import dataclass, field
from functools import lru_cache
from itertools import compress, pairwise

from transport.codec import Reader, Writer
from transport.errors import WireError
from transport.ids import MAX_RING_MEMBERS, NO_RING, NodeId, RingId
from transport.totem.messages import COMMIT, JOIN, pack_ring, unpack_ring

GATHERING = 1
_FOLLOWS_ROUTES = 2  # always set: version 0.4.0 uses routes only if all members set it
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
_EXCLUSIONS = (0.0, *(0.01 * 2 ** (step / 16) for step in range(254)))
"""The seconds of T_excl that the values 1 to 255 of an entry's byte `filled` stand for."""
_ODD = bytes(char & 1 for char in range(256))  # maps the characters "0" and "1" to the bytes 0 and 1


@lru_cache(maxsize=4096)
def _decode_bitmap(ids: tuple[NodeId, ...], bits: int) -> frozenset[NodeId]:
    """Return the node ids in a bitmap. Results are cached, because join messages often repeat the same bitmaps."""
    return frozenset(compress(ids, f"{bits:b}"[::-1].encode().translate(_ODD)))  # 5 times faster than a loop


@dataclass(slots=True)
class View:
    """The state that a node reports about itself in join messages.

    incarnation: a random number that identifies the node's process.
    birth:       the ring sequence number found on disk when the process started, capped at 32 bits. A process with a
                 higher value started later. An equal or lower value proves nothing, because the disk may have been
                 lost.
    stamp:       a counter that increases whenever the state changes.
    row:         the peers that the node can reach in both directions.
    votes:       the node's votes; one fewer while it is unable to work.
    ring:        the last ring that the node installed.
    primary:     the last ring in which the node belonged to the store's primary partition.
    received_at: when the node's latest message was received, either here or by a peer that relayed this state. The time
                 is converted to the local clock.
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
        """Encode the join message.

        Its size is the sum of:
        - 14 bytes for the header;
        - 2 bytes per node, and 14 bytes per distinct ring id;
        - a bitmap of the proposed members, with one bit per node;
        - 19 bytes and another such bitmap for each `View`.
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
        flags = (GATHERING if self.gathering else 0) | _FOLLOWS_ROUTES
        out = Writer().u8(JOIN).u8(flags).u16(self.sender).u64(self.max_seq)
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
        """Decode a join message. Raises WireError if it is malformed.

        The message contains the age of each `View`, which is converted to a time on this node's clock.
        """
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
        clique = tuple(sorted(_decode_bitmap(ids, clique_bits)))
        return cls(sender, bool(flags & GATHERING), max_seq, clique, views)


@dataclass(slots=True)
class Entry:
    """A member's entry in the commit token, which describes what the member received in its old ring.

    The member fills in its entry during the token's first rotation.

    stamp:       the counter in the member's last join message, so that later join messages can be recognized.
    aru:         the sequence number up to which the member has received all messages.
    high:        the highest sequence number that the member has received.
    stable:      the sequence number up to which all members of the old ring are known to have all messages.
    obligations: a bitmap of the old ring's members, in node id order. The member has confirmed that it has all messages
                 from the marked nodes. It must deliver those messages even after a gap in the sequence.
    exclusion:   the member's T_excl in seconds (exclusion.py), which the encoding rounds down; 0 if unknown.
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
    exclusion: float = field(default=0.0, compare=False)


@dataclass(slots=True)
class CommitToken:
    """The token that sets up a new ring. Its encoded size is 21 bytes plus 57 per member, or 59 with `by_site`.

    It circulates twice: first to collect an entry from each member, then to distribute all entries to all members.

    hop:     increases by 1 each time the token is passed on. In a ring of n members, the member at place i of the route
             receives the token at hops i and i + n.
    entries: in the order of the node ids.
    by_site: the route (route.py); empty if it is the order of the ids.
    """

    ring_id: RingId
    hop: int
    entries: list[Entry]
    by_site: tuple[NodeId, ...] = ()

    @property
    def members(self) -> tuple[NodeId, ...]:
        return tuple(entry.node for entry in self.entries)

    @property
    def route(self) -> tuple[NodeId, ...]:
        return self.by_site or self.members

    def encode(self) -> bytes:
        out = Writer().u8(COMMIT).u8(0).raw(pack_ring(self.ring_id)).u32(self.hop).u8(len(self.entries))
        for e in self.entries:
            filled = bisect_right(_EXCLUSIONS, e.exclusion) if e.filled else 0
            out.u16(e.node).u32(e.incarnation).u32(e.stamp).u8(filled).raw(pack_ring(e.old_ring))
            out.u64(e.aru).u64(e.high).u64(e.stable).u64(e.obligations)
        for node in self.by_site:
            out.u16(node)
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
            entry = Entry(node, incarnation, stamp, filled != 0, old_ring, aru, high, stable, obligations)
            entry.exclusion = _EXCLUSIONS[max(0, filled - 1)]
            entries.append(entry)
        by_site = tuple(read.u16() for _ in range(count)) if read.left else ()
        read.expect_end()
        if any(a.node >= b.node for a, b in pairwise(entries)) or entries[0].node == 0:
            raise WireError("commit token: members are not in order")
        if ring_id.rep != entries[0].node:
            raise WireError("commit token: the representative is not the lowest member")
        if by_site and (by_site[0] != ring_id.rep or sorted(by_site) != [entry.node for entry in entries]):
            raise WireError("commit token: the route does not lead from the representative through all members")
        return cls(ring_id, hop, entries, by_site)
