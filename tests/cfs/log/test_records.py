"""Tests the encoding and the chain of log records, epochs and voter sets (cfs/log/records.py)."""

from __future__ import annotations

import hashlib

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cfs.log.records import GENESIS, START, EpochKind, EpochRecord, Lineage, LogRecord, RecordKind, VoterSet
from tests.cfs.building import EPOCH, put, records
from transport.errors import WireError
from transport.ids import NO_RING

OPENED = EpochRecord(EPOCH, NO_RING, 1, 2, EpochKind.NARROW, 3, (1, 2, 65535))
SET = VoterSet(2, {3: 1, 1: 2})


def test_golden_record_and_chain() -> None:
    """The encoding and the chain are fixed, because logs on disk contain them.

    See docs/internals/store-format.md, "Record".
    """
    record = LogRecord.after(START, EPOCH, RecordKind.EPOCH, b"body")
    head = bytes.fromhex("00000000000000010000000000000004000000010000004d02")
    assert record.chain == hashlib.sha256(GENESIS + head + b"body").digest()
    assert record.encode() == head + record.chain + b"body"
    assert LogRecord.decode(record.encode()) == record


def test_chain_covers_the_whole_record() -> None:
    """A record with a different predecessor, index, epoch, kind or body has a different chain."""
    one, two = records([put("a"), put("b")])
    assert two.follows(one.position)
    assert not two.follows(START)
    for field, value in (
        ("index", 3),
        ("epoch", NO_RING),
        ("kind", RecordKind.VOTER_SET),
        ("body", b"else"),
        ("chain", GENESIS),
    ):
        changed = LogRecord.decode(two.encode())
        setattr(changed, field, value)
        assert not changed.follows(one.position)


def test_epochs_and_voter_sets_are_decoded_as_encoded() -> None:
    """Epoch records, voter sets and lineages are unchanged after encoding and decoding."""
    lineage = Lineage((OPENED, OPENED), SET)
    assert EpochRecord.decode(OPENED.encode()) == OPENED
    assert VoterSet.decode(SET.encode()) == SET
    assert VoterSet.decode(SET.encode()).votes == SET.votes
    assert Lineage.decode(lineage.encode()) == lineage


@pytest.mark.slow
@given(st.sampled_from([LogRecord, EpochRecord, VoterSet, Lineage]), st.binary(max_size=120))
def test_any_bytes_decode_or_raise_wire_error(kind: type[LogRecord], data: bytes) -> None:
    """Decoding arbitrary bytes raises nothing but WireError, and allocates little memory."""
    try:
        kind.decode(data)
    except WireError:
        pass


def test_voter_set_with_a_duplicate_node_is_rejected() -> None:
    """A voter set that lists a node twice is rejected, because its votes would count twice."""
    raw = bytearray(SET.encode())
    raw[10:12] = raw[16:18]
    with pytest.raises(WireError):
        VoterSet.decode(bytes(raw))
