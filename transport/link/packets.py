"""Encodes the link messages that test a path: ping, pong, MTU probe and probe acknowledgement.

These messages are sent inside the session between two nodes, and their first byte is below 0x40. The session has
already authenticated them and rejected replays by the time they are decoded. docs/internals/link-protocol.md describes
them. All fields are big-endian and unsigned.

    PING       type 0x01, flags, id u64
    PONG       type 0x02, awake u8, id u64, ring seq u64, ring rep u16, ring incarnation u32
    PROBE      type 0x03, flags, id u64, size u16, padding
    PROBE_ACK  type 0x04, flags, id u64, size u16

The flags of a ping are:

    bit 0   the sender is receiving the peer's pings on this link
    bit 1   the id contains the counters used by restore_detector.py
    bit 2   the sender can decrypt TRAIN datagrams (transport/security/sealed_trains.py)

All other bits are sent as zero and ignored on receipt. `awake` is 1 more than `Pong.awake` in tenths of a second.
"""

from __future__ import annotations

import struct
from dataclasses import dataclass

from transport.errors import WireError
from transport.ids import RingId

PING, PONG, PROBE, PROBE_ACK = 0x01, 0x02, 0x03, 0x04
_RECEIVING = 0x01
_HAS_COUNTERS = 0x02
_OPENS_TRAINS = 0x04

_PING = struct.Struct("!BBQ")
_PONG = struct.Struct("!BBQQHI")
_PROBE = struct.Struct("!BBQH")
PROBE_HEAD = _PROBE.size


@dataclass(slots=True)
class Ping:
    """Requests a pong.

    id:           unique on the sender's path.
    receiving:    the sender receives the peer's pings on this link.
    has_counters: the id contains the counters used by restore_detector.py.
    opens_trains: the sender can decrypt TRAIN datagrams.
    """

    id: int
    receiving: bool
    has_counters: bool = False
    opens_trains: bool = False

    def encode(self) -> bytes:
        flags = (_RECEIVING if self.receiving else 0) | (_HAS_COUNTERS if self.has_counters else 0)
        return _PING.pack(PING, flags | (_OPENS_TRAINS if self.opens_trains else 0), self.id)


@dataclass(slots=True)
class Pong:
    """The reply to a ping.

    id:      the id of the ping.
    ring_id: the ring reported by the replying node. The pong renews the quorum lease of the node that sent the ping
             only if that node is in the same ring (docs/reference/guarantees.md, Q4).
    awake:   seconds for which the replying process has been running without a pause, up to 25.4.
    """

    id: int
    ring_id: RingId
    awake: float = 0.0

    def encode(self) -> bytes:
        ring = self.ring_id
        awake = 1 + int(min(254.0, 10 * max(0.0, self.awake)))
        return _PONG.pack(PONG, awake, self.id, ring.seq, ring.rep, ring.incarnation)


@dataclass(slots=True)
class Probe:
    """An MTU probe, which tests whether a datagram of a given size gets through.

    size: the UDP payload size of the datagram after encryption, in bytes.
    """

    id: int
    size: int

    def encode(self, length: int) -> bytes:
        """Return the payload, padded with zeros to `length` bytes (at least PROBE_HEAD)."""
        return _PROBE.pack(PROBE, 0, self.id, self.size).ljust(length, b"\0")


@dataclass(slots=True)
class ProbeAck:
    """Confirms that the probe with this id arrived. `size` is the UDP payload size that arrived."""

    id: int
    size: int

    def encode(self) -> bytes:
        return _PROBE.pack(PROBE_ACK, 0, self.id, self.size)


def decode(payload: bytes) -> Ping | Pong | Probe | ProbeAck:
    """Decode one link message. Invalid input always raises WireError, never struct.error or IndexError."""
    size = len(payload)
    kind = payload[0] if size else -1
    if kind == PING and size == _PING.size:
        _, flags, number = _PING.unpack(payload)
        return Ping(number, bool(flags & _RECEIVING), bool(flags & _HAS_COUNTERS), bool(flags & _OPENS_TRAINS))
    if kind == PONG and size == _PONG.size:
        _, awake, number, seq, rep, incarnation = _PONG.unpack(payload)
        return Pong(number, RingId(seq, rep, incarnation), max(0, awake - 1) / 10)
    if kind == PROBE and size >= _PROBE.size:
        _, _, number, declared = _PROBE.unpack_from(payload)
        return Probe(number, declared)
    if kind == PROBE_ACK and size == _PROBE.size:
        _, _, number, declared = _PROBE.unpack(payload)
        return ProbeAck(number, declared)
    raise WireError(f"invalid link message: type {kind}, {size} bytes")
