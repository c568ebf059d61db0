"""Tests invalid messages from a legitimate member: they use bounded memory and time, and stop no other node."""

from __future__ import annotations

import struct
from dataclasses import replace

import pytest

from cfs.limits import CEILINGS, OUTCOMES, Limits
from cfs.log.log import EpochSpan
from cfs.log.records import (
    MAX_NUMBER,
    START,
    EpochKind,
    EpochRecord,
    Lineage,
    LogPosition,
    LogRecord,
    RecordKind,
    VoterSet,
)
from cfs.replication import messages as wire
from cfs.replication import transfer_receive
from cfs.replication.transfer_receive import TransferReceiver
from cfs.replication.transfer_send import ITEM, Item
from cfs.replication.voters import is_next_version
from cfs.tree.digest import encode_entry, make_entry
from cfs.tree.entries import FILE
from cfs.tree.operations import Code, Result
from cfs.tree.state import TreeState
from tests.cfs.building import EPOCH, put, records
from tests.cfs.cluster import Cluster
from transport.codec import Reader, Writer
from transport.errors import WireError
from transport.ids import NO_RING, RingId

RING = RingId(0x1A8, 1, 77)
M = EpochKind.MAJORITY
HUGE = MAX_NUMBER + 1


def epoch_spans(*made: tuple[int, int]) -> tuple[EpochSpan, ...]:
    return tuple(EpochSpan(RingId(seq, 1), first, M) for seq, first in made)


@pytest.mark.parametrize(
    "message",
    [
        wire.Report(end=LogPosition(HUGE)),
        wire.Report(end=LogPosition(1, RingId(HUGE, 1))),
        wire.Report(committed=(RingId(1, 1), HUGE)),
        wire.Report(voter_set=VoterSet(HUGE, {1: 1})),
        wire.Report(pending=(HUGE, VoterSet(1, {1: 1}))),
        wire.Report(nodes=dict.fromkeys(range(1, 1100), 1)),
        wire.Report(known=dict.fromkeys(range(1, 1100), (NO_RING, 0))),
        wire.Report(end=LogPosition(9), tail=epoch_spans((4, 0), (8, 0))),
        wire.Report(end=LogPosition(9), tail=epoch_spans((8, 0), (4, 5))),
        wire.Report(end=LogPosition(9), tail=epoch_spans((4, 0), (8, 10))),
        wire.Need(1, LogPosition(9), 0, False, epoch_spans((4, 5), (8, 0)), bytes(wire.SUM_BYTES)),
        wire.ProposeSet(VoterSet(HUGE, {1: 1})),
    ],
)
def test_excessive_numbers_and_lists_are_rejected(message: wire.Message) -> None:
    """Numbers near the 64-bit limit and lists that are too long are rejected."""
    with pytest.raises(WireError):
        wire.decode(wire.encode(RING, message))


def test_lineage_size_is_limited() -> None:
    """The numbers of epochs and holders in a lineage are limited, not only its bytes."""
    epoch = EpochRecord(RING, NO_RING, 1, 1, M, 0, (1,))
    with pytest.raises(WireError):
        Lineage.decode(Lineage((epoch,) * 513).encode())
    with pytest.raises(WireError):
        EpochRecord.decode(replace(epoch, holders=tuple(range(1, 1100))).encode())
    with pytest.raises(WireError):
        LogRecord.decode(LogRecord(HUGE, RING, RecordKind.OPERATION, b"", bytes(32)).encode())
    with pytest.raises(WireError):
        LogPosition.read(Reader(LogPosition(1, RingId(HUGE, 1)).encode()))


@pytest.mark.parametrize(
    ("votes", "version"),
    [
        ({}, 2),  # nobody
        ({1: 0, 2: 1, 3: 1, 4: 1}, 2),  # two changes
        ({1: 1, 2: 1, 3: 1}, 2),  # none
        ({1: 1, 2: 1}, 3),  # not the next
        ({1: 1, 2: 1}, 1),
    ],
)
def test_invalid_voter_set_change_is_ignored(votes: dict[int, int], version: int) -> None:
    """A voter set that is not the next version, or changes several nodes at once, is ignored by all members."""
    assert not is_next_version(VoterSet(1, {1: 1, 2: 1, 3: 1}), VoterSet(version, votes))
    assert not is_next_version(VoterSet(1, {1: 1}), VoterSet(2, {}))
    assert is_next_version(VoterSet(1, {1: 1, 2: 1, 3: 1}), VoterSet(2, {1: 1, 2: 1}))


# --- a transfer --------------------------------------------------------------------------------------------------


def item(kind: int, body: bytes) -> bytes:
    return ITEM.pack(len(body), kind) + body


def head(revision: int = 50, limits: Limits | None = None, index: int = 100) -> bytes:
    writer = Writer().raw(LogPosition(index, EPOCH, b"c" * 32).encode()).u64(revision)
    return item(Item.HEAD, writer.blob((limits or Limits()).encode()).raw(Lineage().encode()).done())


def entry(path: str = "f", **changed: int) -> bytes:
    told = {"revision": 1, "created": 1, "mtime": 1, "writer": 1} | changed
    return item(Item.ENTRY, encode_entry(make_entry(path, FILE, b"x", **told)))


def outcome(index: int) -> bytes:
    return index.to_bytes(16, "big") + Result(Code.OK, index).encode()


def upload(touched: int, pieces: int) -> bytes:
    return item(Item.STAGED, Writer().raw(b"u" * 16).u64(touched).u32(pieces).done())


def make_receiver(whole: bool = True) -> TransferReceiver:
    need = wire.Need(1, START, 0, True, (), bytes(wire.SUM_BYTES))
    return TransferReceiver(wire.Start(1, 1, 2, 0, tuple(range(256)) if whole else None), need, TreeState(), START)


@pytest.mark.parametrize(
    "stream",
    [
        entry(),  # before the head
        head() + head(),
        head(revision=HUGE),
        head(limits=replace(CEILINGS, entries=CEILINGS.entries + 1)),
        head() + entry("a/../b"),
        head() + entry("/".join("d" * (CEILINGS.depth + 1))),
        head() + entry(mtime=1 << 63),
        head() + entry(revision=HUGE),
        head() + item(Item.OUTCOME, outcome(101)),  # after the head's index: it would never expire
        head() + item(Item.OUTCOME, outcome(9) + outcome(8)),
        head() + upload(101, 1),
        head() + upload(1, 1 << 31),
        head() + upload(1, 2) + upload(1, 2),
        head() + upload(1, 1) + item(Item.PIECE, bytes((256 << 10) + 1)),
        head() + item(Item.RECORD, records([put("a")])[0].encode()),  # does not follow the head
        head() + item(Item.DROP, b"d" * 16),
    ],
)
def test_invalid_items_are_rejected(stream: bytes) -> None:
    """Each invalid item of a transfer is rejected when it arrives."""
    with pytest.raises(WireError):
        make_receiver().receive_chunk(wire.Chunk(1, 1, False, stream))


def test_unannounced_items_are_rejected() -> None:
    """A transfer of log records may not contain a state."""
    for stream in (head(), entry(), upload(1, 1)):
        with pytest.raises(WireError):
            make_receiver(whole=False).receive_chunk(wire.Chunk(1, 1, False, stream))
    broken = records([put("a"), put("b")])
    with pytest.raises(WireError):
        make_receiver(whole=False).receive_chunk(wire.Chunk(1, 1, False, item(Item.RECORD, broken[1].encode())))


def test_excessive_transfer_is_rejected(monkeypatch: pytest.MonkeyPatch) -> None:
    """A transfer with too many entries, bytes or records is rejected while it arrives."""
    monkeypatch.setattr(transfer_receive, "CEILINGS", replace(CEILINGS, entries=3, total_bytes=100))
    monkeypatch.setattr(transfer_receive, "MAX_RECORDS", 2)
    monkeypatch.setattr(transfer_receive, "OUTCOMES", 2)
    with pytest.raises(WireError, match="exceeds"):
        make_receiver().receive_chunk(wire.Chunk(1, 1, False, head() + b"".join(entry(f"f{n}") for n in range(4))))
    big = item(Item.ENTRY, encode_entry(make_entry("big", FILE, bytes(101), revision=1, created=1, mtime=1, writer=1)))
    with pytest.raises(WireError, match="exceeds"):
        make_receiver().receive_chunk(wire.Chunk(1, 1, False, head() + big))
    made = records([put(f"f{n}") for n in range(3)])
    with pytest.raises(WireError, match="too many log records"):
        stream = b"".join(item(Item.RECORD, record.encode()) for record in made)
        make_receiver(whole=False).receive_chunk(wire.Chunk(1, 1, False, stream))
    with pytest.raises(WireError, match="outcome"):
        make_receiver().receive_chunk(
            wire.Chunk(1, 1, False, head() + item(Item.OUTCOME, b"".join(map(outcome, range(3)))))
        )
    assert OUTCOMES > 2


# --- a replica ---------------------------------------------------------------------------------------------------


def multicast(cluster: Cluster, node: int, message: wire.Message) -> None:
    """Multicast a message from this member, regardless of its replica."""
    ring = cluster.nodes[node].ring
    assert ring is not None
    cluster.nodes[node].queue.append((wire.encode(ring.id, message), False))
    cluster._flush(cluster.nodes[node])


@pytest.mark.parametrize(
    "message",
    [
        wire.Start(1, 0xFFFFFFFF, 3, MAX_NUMBER, tuple(range(256))),
        wire.Start(1, 1, 3, MAX_NUMBER, None),
        wire.Chunk(1, 1, True, item(Item.END, bytes(96))),
        wire.Chunk(0, 1, True, b""),
        wire.Have(1, True, b""),
        wire.Ready(1, MAX_NUMBER, bytes(32)),
        wire.Lost(),
        wire.Barrier((1 << 64) - 1),
        wire.ProposeSet(VoterSet(2, {})),
        wire.Propose(struct.pack("!BB", 1, 255)),
        wire.Need(1, LogPosition(MAX_NUMBER), MAX_NUMBER, False, epoch_spans((4, 5)), bytes(wire.SUM_BYTES)),
        wire.Report(known=dict.fromkeys(range(1, 1000), (RingId(MAX_NUMBER, 1), MAX_NUMBER))),
    ],
    ids=lambda message: type(message).__name__,
)
def test_unexpected_messages_do_no_harm(message: wire.Message) -> None:
    """Unexpected messages during a catch-up raise no exception and stop neither the transfer nor writes."""
    cluster = Cluster(1, 3)
    assert cluster.run_until(cluster.settled)
    for number in range(20):
        cluster.put(1, f"f{number}", bytes(20_000))
    cluster.run(0.5)
    cluster.crash(3)
    cluster.nodes[3].disk.lose()
    cluster.start(3)
    for _ in range(40):
        if cluster.nodes[2].ring is not None:
            multicast(cluster, 2, message)
        cluster.run(0.01)
    cluster.partition({1, 3}, {2})  # its report about its own store is valid for as long as this ring exists
    cluster.run(1.0)
    cluster.finish()
