"""The connection to the kernel. The tests replace the kernel with a socket that preserves message boundaries."""

from __future__ import annotations

import asyncio
import errno
import os
import socket
from collections.abc import AsyncIterator
from itertools import count, pairwise

import pytest

from clusterd.mount import kernel_connection
from clusterd.mount.fuse import replies, requests
from clusterd.mount.fuse.replies import Feature
from clusterd.mount.kernel_connection import FEATURES, OLDEST, PER_TURN, POLL_SECONDS, KernelConnection
from tests.clusterd.mount.recorded import request
from tests.transport.security.world import ListLog

INIT, FORGET, STATFS, OPEN, UNLINK = 26, 2, 17, 14, 10
EIO = replies.error(3, errno.EIO)


class Other:
    """The kernel's end of the connection.

    served: requests passed to `serve`, which raises for Open and Forget and answers the others.
    """

    def __init__(self) -> None:
        self.loop = asyncio.get_running_loop()
        ours, self.socket = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self.socket.setblocking(False)
        self.log = ListLog()
        self.idle = False
        self.served: list[requests.Request] = []
        self.kernel = KernelConnection(self.loop, ours.detach(), self.serve, self.log, may_poll=lambda: self.idle)

    def serve(self, request: requests.Request) -> None:
        self.served.append(request)
        if isinstance(request.body, requests.Open | requests.Forget | requests.Unlink):
            raise ZeroDivisionError
        self.kernel.send(replies.empty(request.unique))

    async def asks(self, data: bytes) -> bytes:
        """Send a request and return the next answer."""
        self.socket.send(data)
        return await asyncio.wait_for(self.loop.sock_recv(self.socket, 4096), 10)


@pytest.fixture
async def other() -> AsyncIterator[Other]:
    other = Other()
    yield other
    other.kernel.close()
    other.socket.close()


def hello(major: int, minor: int, flags: int) -> bytes:
    return request(INIT, b"".join(n.to_bytes(4, "little") for n in (major, minor, 131072, flags)).hex())


async def test_common_features_are_used(other: Other):
    """The lower protocol version is used, with the features that both sides support."""
    answer = await other.asks(hello(7, 31, Feature.BIG_WRITES | 1 << 16))
    assert (answer, other.served) == (replies.initialized(3, Feature.BIG_WRITES, 31, 131072), [])


async def test_newer_major_version_gets_ours(other: Other):
    """A kernel with a newer major version receives ours (fuse.h, "Protocol changelog")."""
    answer = await other.asks(hello(8, 0, 0xFFFFFFFF))
    assert answer == replies.initialized(3, FEATURES, replies.MINOR, 131072)


async def test_an_old_kernel_is_refused_with_a_line(other: Other):
    answer = await other.asks(hello(7, OLDEST - 1, 0xFFFFFFFF))
    assert answer == replies.error(3, errno.EPROTO)
    assert "Linux 4.20 or later is required" in other.log.lines[0]


async def test_internal_error_fails_one_request_only(other: Other):
    """After an internal error, the caller gets EIO, the exception is logged, and the next request is served."""
    assert [await other.asks(request(OPEN, "0180000000000000")) for _ in range(2)] == [EIO, EIO]
    assert await other.asks(request(STATFS, "")) == replies.empty(3)
    assert "'exc_info': ZeroDivisionError()" in other.log.lines[0]


async def test_internal_error_in_a_change_leaves_its_outcome_unknown(other: Other):
    assert await other.asks(request(UNLINK, "6100")) == replies.error(3, errno.ETIMEDOUT)


async def test_failed_forget_is_not_answered(other: Other):
    """A Forget that raises an exception gets no answer."""
    other.socket.send(request(FORGET, "0100000000000000"))
    assert await other.asks(request(STATFS, "")) == replies.empty(3)
    assert [type(each.body) for each in other.served] == [requests.Forget, requests.StatFs]


async def test_a_request_that_cannot_be_read_is_answered(other: Other):
    """An undecodable request is answered with EIO, so its caller does not wait for ever."""
    assert (await other.asks(request(OPEN, "01")), other.served) == (EIO, [])


async def test_notification_about_an_unknown_node_is_repeated(other: Other, monkeypatch: pytest.MonkeyPatch):
    """A notification about a node that the kernel does not have yet is repeated until it succeeds."""
    missing, write = [FileNotFoundError()] * 3, os.write

    def late(descriptor: int, data: bytes) -> int:
        if missing:
            raise missing.pop()
        return write(descriptor, data)

    monkeypatch.setattr(os, "write", late)
    kernel = other.kernel
    kernel._kernel_has = lambda node: node == 7
    told = replies.invalidate_inode(7, -1)
    kernel.notify(told)
    assert await asyncio.wait_for(other.loop.sock_recv(other.socket, 4096), 10) == told.data


async def test_many_requests_do_not_block_the_event_loop(other: Other):
    """At most PER_TURN requests are handled in one turn of the event loop, and none is lost."""
    for _ in range(3 * PER_TURN):
        other.socket.send(request(STATFS, ""))
    seen = [0]
    while seen[-1] < 3 * PER_TURN:
        await asyncio.sleep(0)
        seen.append(len(other.served))
    assert max(after - before for before, after in pairwise(seen)) == PER_TURN


@pytest.mark.parametrize("idle", [False, True])
async def test_the_next_request_is_awaited_without_sleeping(other: Other, monkeypatch: pytest.MonkeyPatch, idle: bool):
    """A request that arrives while polling is served in the same turn. Nobody polls while the daemon is awaited."""
    later = [request(STATFS, "")]

    def clock() -> float:
        if later:
            other.socket.send(later.pop())
        return next(ticks) * POLL_SECONDS / 4

    ticks, other.idle = count(), idle
    monkeypatch.setattr(kernel_connection, "monotonic", clock)
    other.socket.send(request(STATFS, ""))
    other.kernel._readable()
    assert len(other.served) == 1 + idle


async def test_polling_in_vain_becomes_rare(other: Other, monkeypatch: pytest.MonkeyPatch):
    """With a single processor, the caller cannot send its next request while the mount polls."""
    ticks, other.idle = count(), True
    monkeypatch.setattr(kernel_connection, "monotonic", lambda: next(ticks))  # read twice for each poll
    for _ in range(64):
        await other.asks(request(STATFS, ""))
    assert 3 < next(ticks) // 2 < 8


async def test_nothing_is_written_after_close(other: Other):
    """Nothing is written after `close`, because the descriptor's number may now belong to another file."""
    number = other.kernel._descriptor
    file, seen = socket.socketpair()
    seen.setblocking(False)
    other.kernel.close()
    with file, seen:
        os.dup2(file.fileno(), number)
        other.kernel.send(replies.empty(3))
        os.close(number)
        with pytest.raises(BlockingIOError):
            seen.recv(100)
