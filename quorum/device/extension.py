"""Encodes the fields of the witness extension (docs/internals/arbiter-protocol.md), which corosync peers ignore."""

from __future__ import annotations

from itertools import pairwise

from quorum.device.types import WitnessOffer
from transport.codec import Reader, Writer
from transport.errors import WireError
from transport.ids import NO_RING, RingId
from transport.witness import Reason, Stores, StoreStanding, WitnessAnswer, WitnessRecord

MAX_NODES = 1024
"""The maximum number of nodes in a list."""
_FACTS: dict[bool | None, int] = {None: 0, True: 1, False: 2}
"""The encoding of a fact that may be unknown."""


def encode_ring(ring: RingId) -> bytes:
    """Encode a ring id in 16 bytes, as the store does: u64 seq, u32 rep, u32 incarnation."""
    return Writer().u64(ring.seq).u32(ring.rep).u32(ring.incarnation).done()


def read_ring(reader: Reader) -> RingId:
    """Read a 16-byte ring id. Raises WireError if too few bytes remain."""
    return RingId(reader.u64(), reader.u32(), reader.u32())


def read_flag(reader: Reader) -> bool:
    value = reader.u8()
    if value > 1:
        raise WireError(f"{value} is not 0 or 1")
    return value == 1


def write_numbers(writer: Writer, values: tuple[int, ...]) -> None:
    for value in values:
        writer.u16(value)


def write_offer(writer: Writer, offer: WitnessOffer) -> None:
    writer.u16(offer.version)
    if offer.hold:
        writer.u32(round(offer.hold * 1000))


def read_offer(reader: Reader) -> WitnessOffer:
    version = reader.u16()
    hold = reader.u32() / 1000 if reader.left else 0.0
    reader.rest()  # later versions may add fields
    return WitnessOffer(version, hold)


def write_stores(writer: Writer, stores: Stores) -> None:
    writer.raw(encode_ring(stores.ring)).raw(encode_ring(stores.origin)).u64(stores.version).u32(stores.total)
    writer.u16(len(stores.nodes))
    for each in stores.nodes:
        writer.u16(each.node).u32(each.votes).u8(each.good).u32(each.era).raw(encode_ring(each.ring))


def read_stores(reader: Reader) -> Stores:
    ring, origin, version, total, count = read_ring(reader), read_ring(reader), reader.u64(), reader.u32(), reader.u16()
    if count > MAX_NODES:
        raise WireError(f"too many stores: {count} (maximum {MAX_NODES})")
    nodes = tuple(
        StoreStanding(reader.u16(), reader.u32(), read_flag(reader), reader.u32(), read_ring(reader))
        for _ in range(count)
    )
    if any(earlier.node >= later.node for earlier, later in pairwise(nodes)):
        raise WireError("the stores are not in order of node id")
    return Stores(ring, origin, version, total, nodes)


def write_answer(writer: Writer, answer: WitnessAnswer) -> None:
    record = answer.record
    writer.u8(answer.reason).u32(record.era).raw(encode_ring(record.ring)).u16(len(record.holders))
    write_numbers(writer, record.holders)
    writer.u32(round(answer.wait * 1000))
    if answer.has_record is not None:
        writer.u8(_FACTS[answer.can_write]).u8(_FACTS[answer.has_record]).raw(encode_ring(answer.origin))


def read_answer(reader: Reader) -> WitnessAnswer:
    reason, era, ring, count = reader.u8(), reader.u32(), read_ring(reader), reader.u16()
    if count > MAX_NODES:
        raise WireError(f"too many holders: {count} (maximum {MAX_NODES})")
    holders = tuple(reader.u16() for _ in range(count))
    wait = reader.u32() / 1000
    disk = (_read_fact(reader), _read_fact(reader), read_ring(reader)) if reader.left else (None, None, NO_RING)
    reader.rest()  # later versions may add fields
    known = Reason(reason) if reason in frozenset(Reason) else Reason.UNKNOWN
    return WitnessAnswer(known, WitnessRecord(era, ring, holders), wait, *disk)


def _read_fact(reader: Reader) -> bool | None:
    value = reader.u8()
    return next((fact for fact, number in _FACTS.items() if number == value), None)


def read_release(_reader: Reader) -> bool:
    return True
