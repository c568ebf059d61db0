"""Tests the transfer of a state or log to another member (cfs/replication/transfer_send.py, transfer_receive.py)."""

from __future__ import annotations

from dataclasses import replace

import pytest

from cfs import turns
from cfs.log.log import ReplicatedLog
from cfs.log.records import LogRecord, RecordKind
from cfs.replication import messages as wire
from cfs.replication import transfer_receive, transfer_send
from cfs.tree.digest import DIGEST_BYTES
from cfs.tree.operations import Kind, Operation
from cfs.tree.state import TreeState
from cfs.turns import run_to_end
from transport.errors import WireError
from transport.ids import RingId

A = RingId(10, 1)


def add_files(state: TreeState, log: ReplicatedLog, names: list[str], size: int = 10) -> None:
    for name in names:
        operation = Operation(name.encode().ljust(16, b"."), Kind.PUT, name, name.encode() * size, writer=1)
        log.append(LogRecord.after(log.end, A, RecordKind.OPERATION, operation.encode()))
        state.apply(operation, log.end.index)


def need_of(state: TreeState, everything: bool = False) -> wire.Need:
    return wire.Need(1, ReplicatedLog().end, state.index, everything, (), b"".join(state.bucket_sums()))


def run_transfer(
    sender: transfer_send.TransferSender, receiver: transfer_receive.TransferReceiver
) -> tuple[transfer_receive.ReceivedTransfer, int]:
    """Pass all chunks to the receiver. Return the received transfer and its size in bytes."""
    size = 0
    while True:
        sender.resume()
        if (chunk := sender.next_chunk()) is None:  # it checked as many entries as fit into a turn
            continue
        size += len(chunk.data)
        sender.on_delivered()
        received = receiver.receive_chunk(chunk)
        if received is not None:
            return received, size


def transfer_state(
    state: TreeState, log: ReplicatedLog, mine: TreeState, everything: bool = False
) -> tuple[transfer_receive.ReceivedTransfer, int]:
    need = need_of(mine, everything)
    start = wire.Start(1, 1, 2, 0, transfer_send.differing_buckets(state, need))
    sender = transfer_send.TransferSender(start, need, state, log, log.end.index)
    receiver = transfer_receive.TransferReceiver(start, need, mine, None)
    if transfer_send.expects_have(need):
        assert sender.next_chunk() is None
        sender.on_have(run_to_end(receiver.make_have()))
    return run_transfer(sender, receiver)


def test_empty_member_receives_everything():
    """A member without a store receives all entries, outcomes and uploads, and the digest."""
    state, log = TreeState(), ReplicatedLog()
    add_files(state, log, [f"f{n}" for n in range(300)], 500)
    upload = Operation(b"u" * 16, Kind.STAGE, data=b"part", staging=b"s" * 16, writer=1)
    log.append(LogRecord.after(log.end, A, RecordKind.OPERATION, upload.encode()))
    state.apply(upload, log.end.index)
    received, _ = transfer_state(state, log, TreeState())
    assert received.image is not None
    made = TreeState(received.image)
    assert made.digest() == state.digest() == received.digest
    assert made.image() == state.image()


def test_only_entries_that_differ_are_sent():
    """Only entries that differ are sent."""
    state, mine, log = TreeState(), TreeState(), ReplicatedLog()
    add_files(state, log, [f"f{n}" for n in range(500)], 200)
    add_files(mine, ReplicatedLog(), [f"f{n}" for n in range(500)], 200)
    add_files(state, log, ["new"])
    received, size = transfer_state(state, log, mine)
    assert received.image is not None
    assert TreeState(received.image).digest() == state.digest()
    outcomes = 501 * 41
    assert size < outcomes + 2000


def test_entries_the_sender_lacks_are_dropped():
    """Entries that the sender does not have are removed."""
    state, mine, log = TreeState(), TreeState(), ReplicatedLog()
    add_files(state, log, ["a", "b"])
    add_files(mine, ReplicatedLog(), ["a", "c", "d"])
    received, _ = transfer_state(state, log, mine)
    assert received.image is not None
    assert sorted(received.image.entries) == ["a", "b"]


def test_bytes_in_flight_are_limited():
    """At most 256 KiB are in flight; the next chunk is sent when one has been delivered."""
    state, log = TreeState(), ReplicatedLog()
    add_files(state, log, [f"f{n}" for n in range(40)], 10_000)
    need = need_of(TreeState())
    sender = transfer_send.TransferSender(
        wire.Start(1, 1, 2, 0, transfer_send.differing_buckets(state, need)), need, state, log, 0
    )
    sent = 0
    while sender.next_chunk() is not None:
        sender.resume()
        sent += 1
    assert sent == transfer_send.MAX_OUTSTANDING // wire.CHUNK_BYTES
    sender.on_delivered()
    assert sender.next_chunk() is not None
    sender.resume()
    assert sender.next_chunk() is None


def test_an_outcome_may_not_arrive_twice():
    state, log = TreeState(), ReplicatedLog()
    add_files(state, log, ["f1", "f2"])
    need = need_of(TreeState())
    start = wire.Start(1, 1, 2, 0, transfer_send.differing_buckets(state, need))
    receiver = transfer_receive.TransferReceiver(start, need, TreeState(), None)
    chunk = transfer_send.TransferSender(start, need, state, log, 0).next_chunk()
    assert chunk is not None
    with pytest.raises(WireError, match="the id of an earlier one"):
        receiver.receive_chunk(replace(chunk, data=chunk.data.replace(b"f2......", b"f1......")))


def test_entries_per_chunk_are_limited():
    """A chunk has few entries, even if they are small, because the receiver processes all of them in one turn."""
    state, log = TreeState(), ReplicatedLog()
    add_files(state, log, [f"f{n}" for n in range(10 * turns.SENT)])
    need = need_of(TreeState())
    start = wire.Start(1, 1, 2, 0, transfer_send.differing_buckets(state, need))
    receiver = transfer_receive.TransferReceiver(start, need, TreeState(), None)
    sender = transfer_send.TransferSender(start, need, state, log, 0)
    seen = 0
    while (chunk := sender.next_chunk()) is not None:
        sender.on_delivered()
        receiver.receive_chunk(chunk)
        assert len(receiver._entries) - seen <= turns.SENT
        seen = len(receiver._entries)
        sender.resume()
    assert seen == 10 * turns.SENT and receiver.bytes > 0


@pytest.mark.parametrize(("size", "chunks"), [(10, turns.TRANSFERRED // turns.SENT), (20_000, 1)])
def test_chunks_per_turn_are_limited(size: int, chunks: int):
    """The token's holder receives its own chunks at once, so the limits on chunks in flight do not stop it."""
    state, log = TreeState(), ReplicatedLog()
    add_files(state, log, [f"f{n}" for n in range(4 * chunks * turns.SENT)], size)
    need = need_of(TreeState())
    sender = transfer_send.TransferSender(
        wire.Start(1, 1, 2, 0, transfer_send.differing_buckets(state, need)), need, state, log, 0
    )
    for _ in range(2):
        sent = 0
        while sender.next_chunk() is not None:
            sender.on_delivered()
            sent += 1
        assert (sent, sender.paused) == (chunks, True)
        sender.resume()


def test_only_log_records_are_sent_if_possible():
    """If the log goes back to a common index, only the records after it are sent."""
    state, log = TreeState(), ReplicatedLog()
    add_files(state, log, [f"f{n}" for n in range(10)])
    need = need_of(TreeState())
    start = wire.Start(1, 1, 2, 6, None)
    receiver = transfer_receive.TransferReceiver(start, need, TreeState(), log.position_at(6))
    received, _ = run_transfer(transfer_send.TransferSender(start, need, state, log, 10), receiver)
    assert received.image is None
    assert [record.index for record in received.records] == [7, 8, 9, 10]
    assert received.end == log.end


@pytest.mark.parametrize(
    "data",
    [
        b"\x00\x00\x00\x01\x63x",  # an unknown kind
        b"\xff\xff\xff\xff\x01",  # a too long item
        b"\x00\x00\x00\x03\x03abc",  # digests cut
        b"\x00\x00\x00\x01\x06x",  # a chunk without an upload
        b"\x00\x00\x00\x02\x02ab",  # a truncated entry
        b"\x00\x00",  # incomplete
    ],
)
def test_invalid_stream_raises_wire_error(data: bytes):
    """An invalid stream raises WireError."""
    need = need_of(TreeState(), everything=True)
    receiver = transfer_receive.TransferReceiver(wire.Start(1, 1, 2, 0, ()), need, TreeState(), None)
    with pytest.raises(WireError):
        receiver.receive_chunk(wire.Chunk(1, 1, True, data))


def test_missing_chunk_raises_wire_error():
    """A gap in the chunks raises WireError."""
    receiver = transfer_receive.TransferReceiver(wire.Start(1, 1, 2, 0, None), need_of(TreeState()), TreeState(), None)
    with pytest.raises(WireError):
        receiver.receive_chunk(wire.Chunk(1, 2, False, b""))


def test_kept_records_are_limited():
    """The number and bytes of records kept during a transfer are limited."""
    kept = transfer_receive.KeptRecords()
    body = bytes(1 << 20)
    assert all(kept.keep(RecordKind.OPERATION, body) for _ in range(60))
    assert not all(kept.keep(RecordKind.OPERATION, body) for _ in range(10))


def test_sums_have_one_digest_per_bucket():
    """A request has one sum for each bucket."""
    assert len(need_of(TreeState()).sums) == wire.SUM_BYTES == 256 * DIGEST_BYTES
