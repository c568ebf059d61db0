"""Fuzzes each decoder on its own.

Any bytes decode to a message or raise the one error that the decoder may raise. A decoded message can be encoded and
decoded again. Some inputs are derived from recorded encodings, so that they get past the header.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import cache
from typing import Any

from cfs.log.records import START, EpochKind, EpochRecord, Lineage, LogPosition, LogRecord, RecordKind, VoterSet
from cfs.replication import messages as wire
from cfs.tree.operations import Kind, Operation
from clusterd.config.parser import ConfigError
from clusterd.config.schema import NodeSelector, load_config
from clusterd.config.version import version_of, with_version
from clusterd.control import frames
from clusterd.mount.fuse.wire import decode
from quorum import messages as quorum_messages
from tests.clusterd.config import samples
from tests.clusterd.config.test_manual import SHOWN
from tests.clusterd.mount import recorded as mounted
from tests.fuzz.draws import Draws
from tests.fuzz.mutation import changed
from transport import sync
from transport.codec import Reader
from transport.errors import ClusterError, WireError
from transport.ids import NO_RING, RingId
from transport.link import packets
from transport.security import handshake, messages
from transport.totem.joins import CommitToken, Entry, Join, View
from transport.totem.messages import ProgressReport, Token, Want, mcast_head, pack_mcast, pack_ring

RING = RingId(7, 1, 99)
NOW = 1000.0


def _check_round_trip(decode: Callable[[bytes], Any]) -> Callable[[bytes], None]:
    """Return a check that a decoded message can be encoded, and decodes to the same message."""

    def check(data: bytes) -> None:
        found = decode(data)
        assert decode(found.encode()) == found

    return check


def _quorum(data: bytes) -> None:
    found = quorum_messages.decode(data)
    assert quorum_messages.decode(quorum_messages.encode(found)) == found


def _store(data: bytes) -> None:
    ring, found = wire.decode(data)
    assert wire.decode(wire.encode(ring, found)) == (ring, found)


def _link(data: bytes) -> None:
    found = packets.decode(data)
    again = found.encode(len(data)) if isinstance(found, packets.Probe) else found.encode()
    assert packets.decode(again) == found


def _join(data: bytes) -> None:
    found = Join.decode(data, NOW)
    again = Join.decode(found.encode(NOW), NOW)
    assert (again.sender, again.clique, again.max_seq) == (found.sender, found.clique, found.max_seq)


def _sync(data: bytes) -> None:
    ring, blobs = sync.decode(data)
    assert sync.decode(sync.encode(ring, blobs)) == (ring, blobs)


def _frames(data: bytes) -> None:
    reader = frames.Reader(1 << 16, 64)
    reader.feed(data)
    while reader.next_message() is not None:
        pass
    assert reader.buffered <= len(data)


@cache
def _decoders() -> list[tuple[Callable[[bytes], object], list[bytes]]]:
    """Return the decoders, each with encodings to start from."""
    view = View(5, 1, 2, frozenset({1, 2}), 1, RING, RING, False, NOW)
    entry = Entry(1, 5, 3, True, RING, 9, 9, 9, 0)
    operation = Operation(bytes(16), Kind.PUT, "a/b", b"data", writer=1, time=1)
    record = LogRecord.after(START, RING, RecordKind.OPERATION, operation.encode())
    return [
        (
            _check_round_trip(Token.decode),
            [Token(RING, 5, 9, 7, 0, 0, 0, 0, 0, 0, [9, 8], [7, None], [(3, 2)]).encode()],
        ),
        (_join, [Join(1, True, 9, (1, 2), {1: view, 2: view}).encode(NOW)]),
        (_check_round_trip(CommitToken.decode), [CommitToken(RING, 1, [entry, Entry(2, 6)]).encode()]),
        (_check_round_trip(Want.decode), [Want(RING, 5).encode()]),
        (_check_round_trip(ProgressReport.decode), [ProgressReport(RING, 5, None).encode()]),
        (mcast_head, [pack_mcast(pack_ring(RING), 1, 1, 0, b"x")]),
        (_link, [packets.Ping(1, True).encode(), packets.Pong(1, RING).encode()]),
        (_sync, [sync.encode(RING, {"quorum": b"x", "groups": b""})]),
        (_quorum, [quorum_messages.encode(m) for m in (quorum_messages.SetExpected(3), quorum_messages.CancelWait())]),
        (
            _quorum,
            [quorum_messages.encode(quorum_messages.NodeInfo(1, 3, quorum_messages.Flag.QUORATE, 0, 1, "Qdevice"))],
        ),
        (_store, [wire.encode(RING, m) for m in (wire.Report(), wire.Propose(b"x"), wire.Lost())]),
        (_check_round_trip(Operation.decode), [operation.encode()]),
        (_check_round_trip(LogRecord.decode), [record.encode()]),
        (VoterSet.decode, [VoterSet(1, {1: 1, 2: 1}).encode()]),
        (_frames, [frames.pack({"id": 1, "op": "status", "args": {}}), frames.pack({"part": b"x", "more": True})]),
        (messages.decode_sender_key, [messages.encode_sender_key(1, 2, bytes(32))]),
        (messages.decode_cluster_key, messages.encode_cluster_key(2, True, bytes(64))),
        (messages.decode_cluster_key_ack, [messages.encode_cluster_key_ack(2, True)]),
        (messages.decode_removed, [messages.encode_removed(5, "n1")]),
        (handshake.Init.decode, [bytes(handshake.INIT_SIZE)]),
        (handshake.Response.decode, [bytes(handshake.RESPONSE_SIZE)]),
    ]


def formats(data: bytes) -> None:
    """Pass bytes to one of the decoders."""
    draw = Draws(data)
    decode, recorded = draw.of(_decoders())
    given = changed(draw, recorded) if recorded and draw.flag() else draw.rest()
    try:
        decode(given)
    except WireError:
        pass


def _position(data: bytes) -> None:
    found = LogPosition.read(Reader(data))
    assert found.encode() == data[: len(found.encode())]


@cache
def _log_formats() -> list[tuple[Callable[[bytes], object], list[bytes]]]:
    """Return the decoders of log records and of their lineage, each with encodings to start from."""
    epochs = (
        EpochRecord(RING, NO_RING, 1, 1, EpochKind.MAJORITY, 0, (1, 2, 3)),
        EpochRecord(RingId(9, 2, 7), RING, 40, 2, EpochKind.FORCED, 1, (2,)),
    )
    held = VoterSet(2, {1: 1, 2: 0, 3: 7})
    first = LogRecord.after(START, RING, RecordKind.EPOCH, epochs[0].encode())
    change = LogRecord.after(first.position, RING, RecordKind.VOTER_SET, held.encode())
    write = LogRecord.after(change.position, RING, RecordKind.OPERATION, b"any")
    return [
        (_check_round_trip(EpochRecord.decode), [epoch.encode() for epoch in epochs]),
        (_check_round_trip(VoterSet.decode), [held.encode(), VoterSet().encode()]),
        (_check_round_trip(Lineage.decode), [Lineage(epochs, held).encode(), Lineage().encode()]),
        (_check_round_trip(LogRecord.decode), [first.encode(), change.encode(), write.encode()]),
        (_position, [write.position.encode()]),
    ]


def records(data: bytes) -> None:
    """Decode bytes as a log record, an epoch, a voter set, a lineage or a position."""
    draw = Draws(data)
    decode, recorded = draw.of(_log_formats())
    try:
        decode(changed(draw, recorded) if draw.flag() else draw.rest())
    except WireError:
        pass


_OLD = """\
totem {
\tversion: 2
\tcluster_name: lab
\tinterface {
\t\tringnumber: 0
\t\tbindnetaddr: 10.0.0.0
\t}
}
logging {
\tlogger_subsys {
\t\tsubsys: QUORUM
\t}
}
"""
"""The first part of a file from corosync 2."""


@cache
def _config_files() -> list[bytes]:
    old = _OLD + samples.three()
    return [samples.three().encode(), SHOWN.encode(), old.encode(), old.replace("\n", "\r\n").encode("utf-8-sig")]


def config(data: bytes) -> None:
    """Parse bytes as corosync.conf. The result is a configuration or a ConfigError with all problems."""
    draw = Draws(data)
    text = changed(draw, _config_files()) if draw.flag() else draw.rest()
    found = []
    for accepted in ((), None):
        try:
            found.append(load_config(text, NodeSelector("n1"), accepted=accepted))
        except ConfigError as error:
            assert error.problems and all(problem.sentence for problem in error.problems)
            "\n".join([*error.lines, *error.warnings]).encode()
        except ClusterError as error:
            raise AssertionError(f"not a ConfigError: {error!r}") from error
    assert len(found) < 2 or not found[1].unknown
    assert version_of(with_version(text, 7)) in (7, version_of(text))


def mount(data: bytes) -> None:
    """Decode bytes as a request from the kernel to the mounted file system."""
    draw = Draws(data)
    fitting = draw.flag()
    given = bytearray(changed(draw, mounted.ENCODED) if draw.flag() else draw.rest())
    if fitting:
        given[:4] = len(given).to_bytes(4, "little")  # past the first check
    try:
        decode(bytes(given))
    except WireError:
        pass
