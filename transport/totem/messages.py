"""Encodes the Totem messages of an installed ring: token, multicast, token request (want) and progress report.

The membership messages are in joins.py. Every message starts with a u8 type; for a progress report, the endpoint adds
that byte. Integers are big-endian. The fields are listed in docs/internals/totem-protocol.md. Decoders raise only
WireError, and check counts before allocating memory.

For each member, in node id order, the token carries two u32 offsets:
- the token's `seq` minus the member's aru (the sequence number up to which it has received all messages);
- the token's `head` minus the member's progress value, or 0xFFFFFFFF if the member has none.

A member's values originate only from that member and never decrease. A stale copy can thus be too low, but never too
high.
"""

from __future__ import annotations

import struct
from dataclasses import dataclass, field
from functools import lru_cache

from transport.errors import WireError
from transport.ids import MAX_RING_MEMBERS, NodeId, RingId

TOKEN = 1
MCAST = 2
JOIN = 3
COMMIT = 4
WANT = 5

# Flags of a multicast.
SAFE = 1  # delivered only after every member is known to have it
ENCAPSULATED = 2  # the body is a multicast from an old ring, resent during recovery
CONTINUES = 4  # the first chunk continues a message from the sender's previous multicast
CUT = 8  # the last chunk continues in the sender's next multicast

RING_ID = struct.Struct("!QHI")
_MCAST = struct.Struct("!BBH14sQ")
MCAST_HEAD = _MCAST.size  # 26 bytes
_TOKEN = struct.Struct("!BB14sQQQQIIBBBBH")
TOKEN_HEAD = _TOKEN.size
_RTR = struct.Struct("!IH")
RTR_MAX = 100
REST_UNIT = 0.0001  # seconds
REST_TURN = 256
NO_CLAIM = 0xFFFFFFFF
_U32_MAX = 0xFFFFFFFF
_SEQ_MAX = 1 << 62
_WANT = struct.Struct("!BB14sQ")
_PROGRESS = struct.Struct("!14sQQ")
_NO_VALUE = (1 << 64) - 1


def pack_ring(ring_id: RingId) -> bytes:
    """Encode a ring id in 14 bytes: u64 sequence number, u16 representative, u32 representative's incarnation."""
    return RING_ID.pack(*ring_id)


@lru_cache(maxsize=16)  # each token has one, and creating a RingId is slow
def unpack_ring(data: bytes) -> RingId:
    """Decode a ring id. Raises WireError if its seq is out of range."""
    ring = RingId(*RING_ID.unpack(data))
    if ring.seq > _SEQ_MAX:
        raise WireError(f"ring seq {ring.seq} out of range")
    return ring


def pack_mcast(wire_ring: bytes, seq: int, sender: NodeId, flags: int, *body: bytes | memoryview) -> bytes:
    """Return a multicast frame, which consists of a 26-byte header followed by the concatenated parts of `body`."""
    return b"".join((_MCAST.pack(MCAST, flags, sender, wire_ring, seq), *body))


def mcast_head(frame: bytes) -> tuple[int, NodeId, bytes, int]:
    """Return (flags, sender, encoded ring id, seq) of a multicast frame. Raises WireError if the header is invalid."""
    if len(frame) < MCAST_HEAD:
        raise WireError(f"multicast: {len(frame)} bytes, expected at least {MCAST_HEAD}")
    _, flags, sender, wire_ring, seq = _MCAST.unpack_from(frame)
    if not 0 < seq <= _SEQ_MAX:
        raise WireError(f"multicast: seq {seq} out of range")
    return flags, sender, wire_ring, seq


def mcast_sender(frame: bytes) -> NodeId:
    """Return the sender of a multicast frame that mcast_head has already checked."""
    return frame[2] << 8 | frame[3]


@dataclass(slots=True)
class Token:
    """The Totem token, which gives its holder the right to multicast.

    Its encoded size is TOKEN_HEAD bytes, plus 8 per member and 6 per retransmission request.

    arus:   for each member in node id order, the sequence number up to which it has received all messages.
    claims: the members' progress values, in the same order.
    rtr:    the retransmission requests, as (first seq, count) pairs.
    """

    ring_id: RingId
    token_seq: int  # increases by 1 at every hop, which distinguishes a new token from a resent one
    seq: int  # highest message seq assigned on this ring
    head: int  # the reference for the claims (claims.py)
    install: int  # recovery: seq of the last recovery message, set once `pending` is 0
    fcc: int  # bytes multicast by all members in the last rotation
    backlog: int  # bytes waiting at all members
    pending: int  # recovery: number of members that may still have old messages to send
    ready: int  # recovery: number of members that have everything up to `install`
    accelerated: int  # number of members that sent multicasts after the token in their last visit
    arus: list[int]
    claims: list[int | None]
    rtr: list[tuple[int, int]] = field(default_factory=list)
    rested: int = 0  # total rest time at all members since the ring started, in units of REST_UNIT, modulo REST_TURN

    def encode(self) -> bytes:
        seq, head = self.seq, self.head
        count = len(self.arus)
        fields: list[int] = []
        for aru, claim in zip(self.arus, self.claims, strict=True):
            below = seq - aru
            # A claim above the head or too far below it is omitted, because a capped distance would make the claim too
            # high.
            distance = NO_CLAIM if claim is None or not 0 <= head - claim < NO_CLAIM else head - claim
            fields += (below if below < _U32_MAX else _U32_MAX, distance)
        for first, length in self.rtr:
            fields += (seq - first, length)
        return _TOKEN.pack(
            TOKEN,
            self.rested,
            RING_ID.pack(*self.ring_id),
            self.token_seq,
            seq,
            head,
            self.install,
            min(self.fcc, _U32_MAX),
            min(self.backlog, _U32_MAX),
            self.pending,
            self.ready,
            self.accelerated,
            count,
            len(self.rtr),
        ) + struct.pack("!" + "II" * count + "IH" * len(self.rtr), *fields)

    @classmethod
    def decode(cls, data: bytes) -> Token:
        if len(data) < TOKEN_HEAD:
            raise WireError(f"token: {len(data)} bytes, expected at least {TOKEN_HEAD}")
        fields = _TOKEN.unpack_from(data)
        _, rested, wire_ring, token_seq, seq, head, install, fcc, backlog, pending, ready, accelerated = fields[:12]
        count, requests = fields[12:]
        if not 0 < count <= MAX_RING_MEMBERS or requests > RTR_MAX:
            raise WireError(f"token: {count} members or {requests} requests out of range")
        if len(data) != TOKEN_HEAD + 8 * count + _RTR.size * requests:
            raise WireError(f"token: invalid length of {len(data)} bytes for {count} members and {requests} requests")
        if max(token_seq, seq, head, install) > _SEQ_MAX or max(pending, ready, accelerated) > count:
            raise WireError("token: a counter is out of range")
        entries = struct.unpack_from(f"!{2 * count}I", data, TOKEN_HEAD)
        arus = [seq - below for below in entries[::2]]
        claims = [None if below == NO_CLAIM else head - below for below in entries[1::2]]
        if min(arus) < 0 or min([claim for claim in claims if claim is not None], default=0) < 0:
            raise WireError("token: an entry is negative")
        rtr = []
        for below, length in _RTR.iter_unpack(data[TOKEN_HEAD + 8 * count :]):
            if below >= seq or not 0 < length <= below + 1:
                raise WireError("token: a retransmission request is out of range")
            rtr.append((seq - below, length))
        return cls(
            unpack_ring(wire_ring),
            token_seq,
            seq,
            head,
            install,
            fcc,
            backlog,
            pending,
            ready,
            accelerated,
            arus,
            claims,
            rtr,
            rested,
        )


@dataclass(slots=True)
class Want:
    """A member's request for the idle token, sent when the member has messages to multicast.

    The request may be sent more than once. Members of other rings ignore it.

    token_seq: the hop count of the token when the sender last had it. The holder uses it to detect an outdated request.
    """

    ring_id: RingId
    token_seq: int

    def encode(self) -> bytes:
        return _WANT.pack(WANT, 0, RING_ID.pack(*self.ring_id), self.token_seq)

    @classmethod
    def decode(cls, data: bytes) -> Want:
        if len(data) != _WANT.size:
            raise WireError(f"want: {len(data)} bytes, expected {_WANT.size}")
        _, _, wire_ring, token_seq = _WANT.unpack(data)
        return cls(unpack_ring(wire_ring), token_seq)


@dataclass(slots=True)
class ProgressReport:
    """A member's report of its progress, sent while another member holds the idle token.

    aru:   the sequence number up to which the member has received all messages.
    claim: the value that the member last passed to `Srp.set_progress`.

    The values never decrease, so a lost report is harmless.
    """

    ring_id: RingId
    aru: int
    claim: int | None

    def encode(self) -> bytes:
        claim = _NO_VALUE if self.claim is None else self.claim
        return _PROGRESS.pack(RING_ID.pack(*self.ring_id), self.aru, claim)

    @classmethod
    def decode(cls, data: bytes) -> ProgressReport:
        if len(data) != _PROGRESS.size:
            raise WireError(f"progress: {len(data)} bytes, expected {_PROGRESS.size}")
        wire_ring, aru, claim = _PROGRESS.unpack(data)
        if aru > _SEQ_MAX or (claim > _SEQ_MAX and claim != _NO_VALUE):
            raise WireError("progress: a counter is out of range")
        return cls(unpack_ring(wire_ring), aru, None if claim == _NO_VALUE else claim)
