"""Connects to the kernel: reads requests from /dev/fuse, and writes replies and notifications.

Programs that call the file system wait until the reply arrives, so every request is answered, even after an internal
error. Code on the event loop must not access paths below its own mount: it would wait for itself.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
import select
import threading
from collections.abc import Callable
from queue import SimpleQueue
from time import monotonic

from clusterd.mount.fuse import replies
from clusterd.mount.fuse.replies import Feature, Notification, Reply
from clusterd.mount.fuse.requests import CHANGES, Destroy, Forget, Initialize, Interrupt, Request
from clusterd.mount.fuse.wire import HEAD, decode
from clusterd.mount.handover import block_signals
from transport.core import Log

FEATURES = (
    Feature.ASYNC_READ
    | Feature.POSIX_LOCKS
    | Feature.BIG_WRITES
    | Feature.ATOMIC_O_TRUNC
    | Feature.FLOCK_LOCKS
    | Feature.DO_READDIRPLUS
    | Feature.READDIRPLUS_AUTO
    | Feature.PARALLEL_DIROPS
    | Feature.MAX_PAGES
    | Feature.EXPLICIT_INVAL_DATA
)
"""Excludes the write-back cache (1 << 16), which would acknowledge writes before this process receives them, and cached
symbolic links (1 << 23), because the targets change when this node is renamed."""

OLDEST = 28
"""The oldest supported minor protocol version (Linux 4.20). It has all FEATURES except EXPLICIT_INVAL_DATA."""
PER_TURN = 16
"""The maximum number of requests handled before other event-loop callbacks run."""
POLL_SECONDS = 100e-6
"""Seconds to wait for the next request without sleeping. A call sends its requests in quick succession, and waking this
process for each would take longer than answering it."""

_MISSES, _PROBE = 3, 16
"""After _MISSES polls in a row without a request, only every _PROBE-th is made. The caller may be waiting for this
process's processor."""
_FIRST_RETRY, _LAST_RETRY = 0.001, 60.0
"""Seconds before a notification is repeated because the kernel does not have the node yet. The delay doubles from the
first value to the last."""
_LARGEST = replies.MAX_WRITE + 4096  # the kernel rejects a buffer that is too small for the largest request
_CALLER_GONE = (errno.ENOENT, errno.ENODEV)  # the caller was interrupted, or the file system unmounted

_Queued = tuple[bytes, Callable[[], None] | None]


class KernelConnection:
    """Reads requests on the event loop until the file system is unmounted or `close` is called."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        descriptor: int,
        serve: Callable[[Request], None],
        log: Log,
        ended: Callable[[], None] = lambda: None,
        looked_up: Callable[[int], bool] = lambda node: False,
        may_poll: Callable[[], bool] = lambda: False,
    ) -> None:
        """Start reading requests from the kernel.

        descriptor: the descriptor returned by mounting.mount. `close` closes it.
        serve:      called with each request. It must send one reply, immediately or later, except to Forget and
                    Interrupt requests. If it raises an exception, a change is answered with ETIMEDOUT, because its
                    outcome is unknown, and any other request with EIO.
        ended:      called once when the file system has been unmounted.
        looked_up:  takes a FUSE node number, and returns True if the kernel has looked it up and not forgotten it.
        may_poll:   returns True if the event loop has nothing more urgent to do than poll for the next request.
        """
        self._loop = loop
        self._descriptor = descriptor
        self._serve = serve
        self._log = log
        self._ended = ended
        self._kernel_has = looked_up
        self._may_poll = may_poll
        self._misses = 0
        self._buffer = memoryview(bytearray(_LARGEST))
        self._open = True
        os.set_blocking(descriptor, False)
        # An unmount is signalled as an error condition, for which uvloop does not call readers. An epoll descriptor in
        # between becomes readable on any condition.
        self._condition = select.epoll()
        self._condition.register(descriptor, select.EPOLLIN)
        loop.add_reader(self._condition.fileno(), self._readable)
        self._notifications = SimpleQueue[_Queued | None]()
        threading.Thread(
            target=self._write_notifications, args=(os.dup(descriptor),), name="notifications", daemon=True
        ).start()

    def send(self, reply: Reply) -> None:
        """Send a reply to the kernel. Do nothing if the request has already been answered or its caller is gone.

        If the kernel rejects the reply, the request is answered with EIO and OSError is raised. This indicates a bug.
        """
        if not self._open:
            return
        try:
            if isinstance(reply, tuple):
                os.writev(self._descriptor, reply)
            else:
                os.write(self._descriptor, reply)
        except OSError as error:
            if error.errno in _CALLER_GONE:
                return
            head = reply[0] if isinstance(reply, tuple) else reply
            with contextlib.suppress(OSError):
                os.write(self._descriptor, replies.error(replies.unique_of(head), errno.EIO))
            raise

    def notify(self, notification: Notification, done: Callable[[], None] | None = None) -> None:
        """Send a cache invalidation to the kernel.

        done: called on the event loop once the notification has taken effect, but never after `close`. Allowed only if
              `notification.waits` is True.

        Some notifications block until this process has delivered the pages that the kernel is reading. A separate
        thread therefore writes these notifications, one after another.

        Cached names are never invalidated; they expire instead (see NAME_VALID in context.py). Invalidating a name
        would also block while programs are changing the directory. If this process were killed at that moment, all
        callers would hang until a forced unmount.
        """
        if not self._open:
            return
        if notification.waits:
            self._notifications.put((notification.data, done))
        else:
            assert done is None
            self._notify_now(notification, _FIRST_RETRY)

    def _notify_now(self, notification: Notification, pause: float) -> None:
        """Send a non-blocking notification to the kernel. If it is too early, retry after `pause` seconds.

        The kernel rejects notifications about a node until it has processed the lookup reply for that node. Without a
        retry, it would keep the outdated attributes from that reply until they expire.
        """
        if not self._open:
            return
        try:
            os.write(self._descriptor, notification.data)
        except OSError:
            if pause < _LAST_RETRY and self._kernel_has(notification.node):
                self._loop.call_later(pause, self._notify_now, notification, 2 * pause)

    def close(self) -> None:
        """Close the connection to the kernel. If the file system is still mounted, access then fails with ENOTCONN."""
        if self._open:
            self._open = False
            self._loop.remove_reader(self._condition.fileno())
            self._condition.close()
            os.close(self._descriptor)
            self._notifications.put(None)

    def _readable(self) -> None:
        for _ in range(PER_TURN):
            try:
                size = os.readv(self._descriptor, [self._buffer])
            except BlockingIOError:
                return
            except FileNotFoundError:  # the request was interrupted before it was read
                continue
            except OSError as error:
                if error.errno != errno.ENODEV:
                    self._log.error(f"kernel: cannot read requests, exiting: {error.strerror}")
                self.close()
                self._ended()
                return
            self._decode_and_serve(self._buffer[:size])
            if not self._open or not self._await_request():
                return

    def _await_request(self) -> bool:
        """Return True if there is another request, or if one arrives within POLL_SECONDS."""
        poll = self._condition.poll
        if poll(0, 1):
            return True
        if not self._may_poll():
            return False
        if self._misses < _MISSES or not self._misses % _PROBE:
            deadline = monotonic() + POLL_SECONDS
            while monotonic() < deadline:
                if poll(0, 1):
                    self._misses = 0
                    return True
        self._misses += 1
        return False

    def _decode_and_serve(self, data: memoryview) -> None:
        try:
            request = decode(data)
        except Exception as error:
            self._log.error("internal error: a file operation failed", exc_info=error)
            self.send(replies.error(HEAD.unpack_from(data)[2], errno.EIO))
        else:
            self.serve(request)

    def serve(self, request: Request) -> None:
        """Serve a request, and answer it with an error if that raises an exception."""
        try:
            match request.body:
                case Initialize():
                    self._initialize(request.unique, request.body)
                case Destroy():
                    self.send(replies.empty(request.unique))
                case _:
                    self._serve(request)
        except Exception as error:
            self._log.error("internal error: a file operation failed", exc_info=error)
            if not isinstance(request.body, Forget | Interrupt):
                unknown = isinstance(request.body, CHANGES)  # it may have been passed on
                self.send(replies.error(request.unique, errno.ETIMEDOUT if unknown else errno.EIO))

    def _initialize(self, unique: int, offered: Initialize) -> None:
        """Negotiate the FUSE protocol version and features.

        If the kernel has a newer major version, it repeats the request with the version given in the reply.
        """
        if (offered.major, offered.minor) < (replies.MAJOR, OLDEST):
            self._log.error(f"kernel: FUSE {offered.major}.{offered.minor} is too old: Linux 4.20 or later is required")
            self.send(replies.error(unique, errno.EPROTO))
            return
        minor = min(offered.minor, replies.MINOR) if offered.major == replies.MAJOR else replies.MINOR
        self.send(replies.initialized(unique, FEATURES & Feature(offered.flags), minor, offered.max_readahead))

    def _write_notifications(self, descriptor: int) -> None:
        """Write queued notifications on a separate thread.

        The thread has its own descriptor, because `close` may be called while it is writing.
        """
        block_signals()
        while (queued := self._notifications.get()) is not None:
            notification, done = queued
            with contextlib.suppress(OSError):  # the kernel does not have this node
                os.write(descriptor, notification)
            if done is not None:
                with contextlib.suppress(RuntimeError):  # the loop is closed
                    self._loop.call_soon_threadsafe(self._confirm, done)
        os.close(descriptor)

    def _confirm(self, done: Callable[[], None]) -> None:
        if self._open:
            done()
