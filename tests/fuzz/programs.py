"""Fuzzes what programs of corosync and pmxcfs can write: the ring buffers that they share with the daemon, and the
requests of Proxmox VE's programs."""

from __future__ import annotations

import contextlib
import os
import struct
import tempfile
from functools import cache

from clusterd.compat.ipc.ring_files import FLOW_CONTROL_AT, HEADER_SIZE, create_files, data_size
from clusterd.compat.ipc.rings import OutputRing, RequestRing
from tests.clusterd.compat.pve2.test_service import CONFIGURATION, READER, TOKENS, Node, field, guests, log_entry
from tests.fuzz.draws import Draws
from tests.fuzz.mutation import changed

MAX_MESSAGE = 100
_CHUNKS = [struct.pack("=IIi4xi4x", 16 + size, 0xA1A1A1A1, 1, 16 + size) + b"x" * size for size in (0, 8, 40, 84)]


@cache
def _files() -> list[int]:
    with tempfile.TemporaryDirectory() as directory:  # the open files remain
        return create_files(directory, "fuzz", MAX_MESSAGE, os.getuid(), os.getgid())


def rings(data: bytes) -> None:
    """Read requests from a ring with any content, and write to a ring with any position."""
    draw = Draws(data)
    header, content = _files()[:2]
    size = data_size(MAX_MESSAGE)
    start = draw.of((0, 4, size - 4, size - 8, size - 64))
    os.ftruncate(header, HEADER_SIZE)
    os.ftruncate(content, size)
    requests, output = RequestRing(header, content, MAX_MESSAGE), OutputRing(header, content, MAX_MESSAGE)
    try:
        requests._position = output._position = output._read_position = start
        given = b"".join(changed(draw, _CHUNKS) for _ in range(draw.below(6)))[:size]
        room = size - start
        os.pwrite(content, given[:room], start)
        os.pwrite(content, given[room:], 0)
        if draw.below(8) == 0:
            os.ftruncate(content, draw.below(size))
        with contextlib.suppress(OSError):
            taken = requests.take(1 + draw.below(5))
            assert 1 <= len(taken) <= 5
            assert all(16 <= len(message) <= MAX_MESSAGE for message in taken)
            requests.release()
        os.pwrite(header, struct.pack("=I", draw.number((0, size // 4)) & 0xFFFFFFFF), 4)
        with contextlib.suppress(OSError):
            messages = [(b"", b"y" * draw.below(MAX_MESSAGE + 1)) for _ in range(draw.below(100))]
            assert 0 <= output.write(messages) <= len(messages)
        assert os.fstat(content).st_size <= size
        assert os.fstat(header).st_size <= max(HEADER_SIZE, FLOW_CONTROL_AT + 4)
    finally:
        requests.close()
        output.close()


_BODIES = [
    b"",
    field("kv/a") + b"1\0",
    field("rrd/pve2-node/n1") + b"1:2\0",
    field("kv/a") + field("n1"),
    b"priv/token.cfg\0",
    log_entry("text"),
    bytes(16) + b"root@pam\0",
    struct.pack("=I", 100) + b"lock\0",
    guests(0, "lock", "name"),
    TOKENS.partition(b"\n")[0] + b"\0",
]


@cache
def _node() -> Node:
    node = Node()
    node.write("nodes/n1/qemu-server/100.conf", CONFIGURATION)
    node.write("priv/token.cfg", TOKENS)
    return node


def pve2(data: bytes) -> None:
    """Answer requests with any content."""
    draw = Draws(data)
    for _ in range(1 + draw.below(4)):
        _node().ask(draw.below(15), changed(draw, _BODIES), draw.of((0, READER)))
