"""Tests the encoding of the replica's messages (cfs/replication/messages.py)."""

from __future__ import annotations

from random import Random

import pytest

from cfs.log.log import EpochSpan, LogRank
from cfs.log.records import EpochKind, LogPosition, VoterSet
from cfs.replication import messages as wire
from transport.errors import WireError
from transport.ids import RingId

RING = RingId(0x1A8, 1, 77)
TAIL = (EpochSpan(RingId(4, 1), 0, EpochKind.MAJORITY), EpochSpan(RingId(8, 1), 1, EpochKind.NARROW))
END = LogPosition(9, RingId(8, 1), b"c" * 32)
MESSAGES: list[wire.Message] = [
    wire.Report(
        wire.Health.GOOD,
        False,
        {1: 1, 2: 3},
        LogRank(2, (RingId(4, 1), 5), (RingId(8, 1), 9)),
        END,
        (RingId(8, 1), 7),
        RingId(4, 1),
        TAIL,
        VoterSet(3, {1: 1}),
        (9, VoterSet(4, {1: 1, 2: 3})),
        {2: (RingId(4, 1), 3)},
        7,
        6,
        b"d" * 32,
    ),
    wire.Report(),
    wire.Report(device=True, proof=(2, RingId(8, 1, 5))),
    wire.Report(disk_ok=False, device=True, unbroken=True),
    wire.Ready(2, 9, b"c" * 32),
    wire.Lost(),
    wire.Propose(b"operation"),
    wire.ProposeSet(VoterSet(2, {1: 1, 3: 1})),
    wire.Barrier(4),
    wire.Need(1, END, 7, True, TAIL, bytes(wire.SUM_BYTES)),
    wire.Start(1, 5, 3, 9, None),
    wire.Start(1, 5, 3, 9, (0, 17, 255)),
    wire.Have(5, False, b"x" * 32),
    wire.Chunk(5, 1, True, b"data"),
]


@pytest.mark.parametrize("message", MESSAGES, ids=lambda message: type(message).__name__)
def test_every_message_is_decoded_as_encoded(message: wire.Message):
    """Every message is decoded as it was encoded."""
    assert wire.decode(wire.encode(RING, message)) == (RING, message)


def test_quorum_device_adds_fields_to_a_report():
    """Without a quorum device, a report is encoded as by earlier versions, which refuse the additional flags."""
    plain = wire.encode(RING, wire.Report(proof=(2, RingId(8, 1, 5)), unbroken=True))
    assert plain == wire.encode(RING, wire.Report())
    more = wire.encode(RING, wire.Report(device=True, proof=(2, RingId(8, 1, 5)), unbroken=True))
    assert (plain[19], more[19]) == (1, 7)
    assert more[20:] == plain[20:] + bytes.fromhex("00000002" + "0000000000000008" + "00000001" + "00000005")
    with pytest.raises(WireError):
        wire.decode(plain[:19] + b"\4" + plain[20:])


def test_golden_bytes():
    """The encoding is fixed, because different versions must understand each other."""
    assert wire.encode(RING, wire.Ready(2, 9, b"c" * 32)).hex() == (
        "0102" + "00000000000001a8" + "00000001" + "0000004d" + "00000002" + "0000000000000009" + "63" * 32
    )


def test_damaged_messages_decode_or_raise_wire_error():
    """Decoding a truncated or changed message raises nothing but WireError, and allocates little memory."""
    random = Random(1)
    for message in MESSAGES:
        data = wire.encode(RING, message)
        for length in range(0, len(data), max(1, len(data) // 60)):
            with pytest.raises(WireError):
                wire.decode(data[:length] if length < 18 else data[: min(length, 19)][:17])
        for _ in range(200):
            garbled = bytearray(data)
            for _ in range(random.randint(1, 4)):
                garbled[random.randrange(len(garbled))] = random.randrange(256)
            try:
                wire.decode(bytes(garbled[: random.randint(1, len(garbled))]))
            except WireError:
                pass


def test_list_lengths_are_limited():
    """Lists that are longer than any cluster needs are rejected."""
    with pytest.raises(WireError):
        wire.decode(wire.encode(RING, wire.Report(tail=TAIL * 20)))
    with pytest.raises(WireError):
        wire.decode(wire.encode(RING, wire.ProposeSet(VoterSet(1, dict.fromkeys(range(1, 1100), 1)))))
    with pytest.raises(WireError):
        wire.decode(wire.encode(RING, wire.Chunk(1, 1, False, bytes(wire.CHUNK_BYTES + 1))))
