"""Both sides of the ring buffers exchange messages."""

from __future__ import annotations

import fcntl
import os
import struct
import threading
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from clusterd.compat.ipc.mapped_file import LIBRARY
from clusterd.compat.ipc.ring_files import HEADER_SIZE, data_size, ring_names
from clusterd.compat.ipc.rings import OutputRing, RequestRing
from tests.clusterd.compat.ipc.ring_client import FLOW_CONTROL_AT, READY, ClientRing, create_rings
from tests.harness.waiting import wait_until

MAX = 4000
HEADER = struct.pack("=i4xi4x", 3, 16)
ALLOW_SEALING, ADD_SEALS = 2, 1033  # some builds of Python lack these constants
SEAL_FUTURE_WRITE = 0x10  # only existing mappings can change the file


@dataclass
class Rings:
    place: Path
    requests: RequestRing
    output: OutputRing
    sent: ClientRing
    received: ClientRing


@pytest.fixture
def rings(tmp_path: Path) -> Iterator[Rings]:
    files, (sent, received, events) = create_rings(tmp_path, MAX)
    requests, output = RequestRing(files[0], files[1], MAX), OutputRing(files[2], files[3], MAX)
    yield Rings(tmp_path, requests, output, sent, received)
    for ring in (requests, output, sent, received, events):
        ring.close()
    for file in files:
        os.close(file)


def parts(messages: list[bytes]) -> list[tuple[bytes, bytes]]:
    """Split each message into a header and a payload."""
    return [(message[:5], message[5:]) for message in messages]


def test_new_header(tmp_path: Path) -> None:
    """The positions, the size in words, both paths, one user, and a shared semaphore (as in corosync's files)."""
    files, clients = create_rings(tmp_path, 1 << 20)
    name = ring_names(str(tmp_path), "test")[0]
    header = Path(f"{name}-header").read_bytes()
    assert len(header) == HEADER_SIZE == 8252
    assert header[:12] == struct.pack("=III", 0, 0, 263168)
    assert header[12:4108].rstrip(b"\0").decode() == f"{name}-header"
    assert header[4108:8204].rstrip(b"\0").decode() == f"{name}-data"
    assert header[8204:8224] == struct.pack("=i", 1) + bytes(8) + struct.pack("=i", 128) + bytes(4)
    assert Path(f"{name}-data").stat().st_size == 1052672
    for ring in clients:
        ring.close()
    for file in files:
        os.close(file)


@pytest.mark.parametrize(("max_message", "size"), [(1048576, 1052672), (65536, 69632), (4083, 4096), (4084, 8192)])
def test_size_of_the_data(max_message: int, size: int) -> None:
    assert data_size(max_message) == size


def test_chunk_has_libqbs_format(rings: Rings) -> None:
    """A message of 340 bytes: its length, the marker, and the next chunk at word 87 (as in corosync's files)."""
    rings.output.write(parts([bytes(340)]))
    assert rings.received.data[:8] == struct.pack("=II", 0x154, READY)
    assert (rings.received.word(0), rings.received.word(4), rings.received.count) == (87, 0, 1)


def test_requests_of_all_lengths_arrive_over_the_end_of_the_ring(rings: Rings) -> None:
    for length in (*range(40), MAX - 16, 7, MAX - 17, 5, MAX - 18, 6, MAX - 19):
        message = HEADER + os.urandom(length)
        rings.sent.write(message)
        assert rings.requests.take(1) == [message]
        rings.requests.release()
        assert rings.sent.count == 0
        assert rings.sent.word(0) == rings.sent.word(4)


def test_several_requests_are_taken_at_once(rings: Rings) -> None:
    """Those that are not announced yet stay in the ring."""
    messages = [HEADER + bytes([number]) * number for number in range(50)]
    for message in messages:
        rings.sent.write(message)
    assert rings.requests.take(30) == messages[:30]
    assert rings.sent.count == 50
    rings.requests.release()
    rings.requests.release()
    assert rings.sent.count == 20
    assert rings.requests.take(20) == messages[30:]


def test_output_of_all_lengths_arrives_over_the_end_of_the_ring(rings: Rings) -> None:
    for length in (*range(40), MAX, 7, MAX - 1, 5, MAX - 2, 6, MAX - 3):
        message = os.urandom(length)
        assert rings.output.write(parts([message])) == 1
        assert rings.received.read() == message


def test_full_ring_takes_only_what_fits(rings: Rings) -> None:
    """The client never sees equal positions with a message in the ring, which would mean an empty one."""
    messages = [os.urandom(100) for _ in range(200)]
    written = rings.output.write(parts(messages))
    assert 0 < written < 200
    assert rings.output.write(parts(messages[written:])) == 0
    assert [rings.received.read() for _ in range(written)] == messages[:written]
    assert rings.output.write(parts(messages[written : written + 10])) == 10


def test_waiting_thread_is_woken(rings: Rings) -> None:
    """The client waits in the C library's sem_timedwait."""
    found: list[bytes] = []
    reader = threading.Thread(target=lambda: found.extend(rings.received.read() for _ in range(3)))
    reader.start()
    for number in (1, 2):
        wait_until(lambda: rings.received.header[8212:8216] == struct.pack("=I", 1), "one waiting thread")
        rings.output.write(parts([bytes(number)] * number))
    reader.join()
    assert found == [bytes(1), bytes(2), bytes(2)]


def test_flow_control(rings: Rings) -> None:
    rings.requests.set_flow_control(2)
    assert struct.unpack_from("=i", rings.sent.header, FLOW_CONTROL_AT) == (2,)


@pytest.mark.parametrize("length", [0, 15, MAX + 1, 1 << 31, 0xFFFFFFFF])
def test_invalid_length_is_an_error(rings: Rings, length: int) -> None:
    rings.sent.write(HEADER, length=length)
    with pytest.raises(OSError, match="invalid chunk"):
        rings.requests.take(1)


def test_unfinished_chunk_is_an_error(rings: Rings) -> None:
    rings.sent.write(HEADER, marker=0xA110CED0)
    with pytest.raises(OSError, match="invalid chunk"):
        rings.requests.take(1)


def test_truncated_data_is_an_error(rings: Rings) -> None:
    """An access to mapped memory would kill the process."""
    rings.sent.write(HEADER)
    os.truncate(rings.sent.data_file, 0)
    with pytest.raises(OSError, match="truncated"):
        rings.requests.take(1)


def test_truncated_header_is_an_error(rings: Rings) -> None:
    rings.sent.write(HEADER)
    os.truncate(ring_names(str(rings.place), "test")[0] + "-header", 0)
    os.truncate(ring_names(str(rings.place), "test")[1] + "-header", 0)
    rings.requests.take(1)
    with pytest.raises(OSError, match="no longer accessible"):
        rings.requests.release()
    with pytest.raises(OSError, match="no longer accessible"):
        rings.output.write(parts([b"one"]))


def test_invalid_position_is_an_error(rings: Rings) -> None:
    rings.output.write(parts([bytes(MAX)]))
    struct.pack_into("=I", rings.received.header, 4, data_size(MAX) // 4)
    with pytest.raises(OSError, match="invalid position"):
        while rings.output.write(parts([bytes(MAX)])):
            pass


def test_rings_are_written_without_a_write_to_their_files() -> None:
    """Such a write waits for the file's lock, which a client holds for as long as it stalls a write of its own."""
    header, data = files = [LIBRARY.memfd_create(b"ring", ALLOW_SEALING) for _ in range(2)]
    os.ftruncate(header, HEADER_SIZE)
    os.ftruncate(data, data_size(MAX))
    requests, output = RequestRing(header, data, MAX), OutputRing(header, data, MAX)
    for file in files:
        fcntl.fcntl(file, ADD_SEALS, SEAL_FUTURE_WRITE)
    assert output.write(parts([HEADER])) == 1
    assert requests.take(1) == [HEADER]
    requests.release()
    requests.set_flow_control(1)
    assert struct.unpack("=II", os.pread(header, 8, 0)) == (6, 6)
    requests.close()
    output.close()
    for file in files:
        os.close(file)


def test_output_to_truncated_data_is_an_error(rings: Rings) -> None:
    os.truncate(rings.received.data_file, 0)
    with pytest.raises(OSError, match="no longer accessible"):
        rings.output.write(parts([b"one"]))
