"""Serves one connected program: reads its requests, and sends responses and events (clusterd/compat/service.py).

Messages travel through ring buffers in shared memory; the socket only announces them. The program sends one byte for
each request, and expects one byte for each event. Responses are not announced.

Sources: libqb's ipcs.c and ipc_shm.c.
"""

from __future__ import annotations

import asyncio
import os
import socket
import time
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from clusterd.compat.ipc.messages import request_id
from clusterd.compat.ipc.rings import OutputRing, RequestRing
from clusterd.compat.service import Credentials, GroupSession, IpcService, Session
from clusterd.server.connections.time_budget import TimeBudget
from transport.core import Log

MAX_QUEUED = 32 << 20
"""Bytes of events that wait for a program that does not read them. With more, it is disconnected."""
POLL = 0.0001 if len(os.sched_getaffinity(0)) > 1 else 0.0  # the program needs a processor meanwhile
"""Seconds for which the daemon polls for the next request after a response, if the last request came that soon.
Programs such as corosync-cmapctl make many calls in a row, and waking the daemon takes longer than answering."""
_BYTES = 4096
_RETRY, _LONGEST_RETRY = 0.001, 0.05
"""Limits in seconds for the pause before the next attempt to write to a full ring. Its reader sends no signal."""


@dataclass(slots=True)
class Counters:
    """The statistics of a connection. The fields are named as in libqb."""

    requests: int = 0
    responses: int = 0
    events: int = 0
    send_retries: int = 0
    flow_control_state: int = 0
    flow_control_count: int = 0


class Connection:
    """The connection to one program. Implements `Client`.

    sock, files: the connected socket and the file descriptors of the ring buffers. The connection closes them.
    budget:      the processing time that all connected programs share.
    defer:       schedules a callback for after the daemon has handled the current batch of events.
    on_invalid:  called with a description of the first invalid request.
    on_closed:   called once, with the connection and the reason. The reason is "" if the program itself disconnected.

    Raises OSError if the files are unusable. The caller must then close the files and the socket.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        service: IpcService,
        sock: socket.socket,
        files: Sequence[int],
        credentials: Credentials,
        name: str,
        budget: TimeBudget,
        defer: Callable[[Callable[[], None]], object],
        log: Log,
        on_invalid: Callable[[str], None],
        on_closed: Callable[[Connection, str], None],
    ) -> None:
        self.service = service
        self.credentials = credentials
        self.name = name
        self.since = time.time()
        self.counters = Counters()
        self.closed = False
        self._loop = loop
        self._socket = sock
        self._budget = budget
        self._defer = defer
        self._log = log
        self._on_invalid: Callable[[str], None] | None = on_invalid
        self._on_closed = on_closed
        self._session: Session | None = None
        self._announced = 0  # requests that are in the ring
        self._requests: deque[bytes] = deque()  # those that were taken from it
        self._scheduled = False
        self._polling = False
        self._poll_until = 0.0  # POLL after the last response
        self._blocked = False  # the session has postponed the first request
        self._events: deque[tuple[bytes, bytes | memoryview]] = deque()
        self._queued = 0  # bytes in `_events`
        self._owed = 0  # bytes to send for events that are in the ring
        self._flushing = False
        self._pause = _RETRY
        self._files = files
        size = service.max_message
        self._request_ring = RequestRing(files[0], files[1], size)
        self._response_ring = OutputRing(files[2], files[3], size)
        self._event_ring = OutputRing(files[4], files[5], size)

    @property
    def group(self) -> str:
        """The process group that the program is in; "" if there is none."""
        group = self._session.group if isinstance(self._session, GroupSession) else b""
        return group.rstrip(b"\0").decode("utf-8", "replace")

    def start(self) -> None:
        """Begin to serve the program."""
        self._loop.add_reader(self._socket, self._on_readable)
        try:
            self._session = self.service.connect(self)
        except Exception as error:
            self._on_bug(error)

    # -- requests ------------------------------------------------------------------------------------------------

    def _on_readable(self) -> None:
        """Read from the socket, where each byte announces one request in the ring buffer.

        Keep reading even while the session postpones a request, because libqb busy-waits if the socket is full.
        """
        try:
            data = self._socket.recv(_BYTES)
        except BlockingIOError:
            return
        except OSError:
            data = b""
        if not data:
            self.close("")
            return
        self._announced += len(data)
        if not self._blocked and not self._scheduled:
            in_a_row, responses = time.monotonic() < self._poll_until, self.counters.responses
            self._handle_request()  # the first one at once, the others when it is this program's turn
            if in_a_row and self.counters.responses > responses and not self._polling:
                self._polling = True
                self._loop.call_soon(self._poll)

    def _poll(self) -> None:
        """Check the socket for the next request, and keep doing so for a short time after the last response.

        Poll only once per event loop iteration, so that cluster traffic is delayed by at most one request.
        """
        if not self.closed:
            self._on_readable()
        self._polling = not self.closed and time.monotonic() < self._poll_until
        if self._polling:
            self._loop.call_soon(self._poll)

    def _schedule(self) -> None:
        if not self._scheduled and not self.closed:
            self._scheduled = True
            self._budget.call_soon(self._handle_request)

    def _handle_request(self) -> None:
        self._scheduled = False
        if self.closed or self._session is None:
            return
        try:
            if not self._requests:
                taken = self._request_ring.take(self._announced)
                self._announced -= len(taken)
                self._requests.extend(taken)
        except OSError as error:
            self.close(f"its requests are unreadable: {error}")
            return
        self._blocked = True  # until the request is accepted, or `resume` is called
        try:
            accepted = self._session.receive(self._requests[0])
        except Exception as error:
            self._on_bug(error)
            return
        if accepted:
            self._requests.popleft()
            self.counters.requests += 1
            self._blocked = False
        try:
            if not self.closed:
                self._request_ring.release()  # only now, because the program may be waiting for a response
        except OSError as error:
            self.close(f"its requests are unreadable: {error}")
        if not self._blocked and (self._requests or self._announced):
            self._schedule()

    @property
    def has_more_requests(self) -> bool:
        return len(self._requests) + self._announced > 1

    def resume(self) -> None:
        self._blocked = False
        if self._requests or self._announced:
            self._schedule()

    # -- responses and events ------------------------------------------------------------------------------------

    def respond(self, message: bytes) -> None:
        if self.closed:
            return
        if self._events:  # a program may look for an event as soon as it has the response that follows it
            self._write_events()
        try:
            written = self._response_ring.write(((message, b""),))
        except OSError as error:
            self.disconnect(f"its responses cannot be written: {error}")
            return
        if written:
            self.counters.responses += 1
            self._poll_until = time.monotonic() + POLL
        else:
            self.disconnect("it does not read its responses")

    def send_event(self, message: bytes, payload: bytes | memoryview = b"") -> None:
        if self.closed:
            return
        self._events.append((message, payload))
        self._queued += len(message) + len(payload)
        if self._queued > MAX_QUEUED:
            self.disconnect(f"it does not read its events: {len(self._events)} are waiting")
        elif not self._flushing:
            self._flushing = True
            self._defer(self._flush)

    def _flush(self) -> None:
        """Send the queued events to the program. If the ring buffer or the socket is full, try again later."""
        self._flushing = False
        if self.closed or not (self._events or self._owed):
            return
        written = self._write_events()
        if self._events or self._owed:
            self.counters.send_retries += 1
            self._pause = _RETRY if written else min(2 * self._pause, _LONGEST_RETRY)
            self._flushing = True
            self._loop.call_later(self._pause, self._flush)

    def _write_events(self) -> int:
        """Write as many queued events as fit into the ring buffer, and return the number written."""
        events, written = self._events, 0
        try:
            written = self._event_ring.write(events) if events else 0
            for _ in range(written):
                message, payload = events.popleft()
                self._queued -= len(message) + len(payload)
            self.counters.events += written
            self._owed += written
            if self._owed:
                self._owed -= self._socket.send(bytes(self._owed))
        except BlockingIOError:
            pass
        except OSError as error:
            self.disconnect(f"its events cannot be written: {error}")
        return written

    @property
    def queue(self) -> int:
        """The number of events that are waiting for space in the ring buffer."""
        return len(self._events)

    def set_flow_control(self, mode: int) -> None:
        if self.closed or mode == self.counters.flow_control_state:
            return
        self.counters.flow_control_state = mode
        self.counters.flow_control_count += mode != 0
        try:
            self._request_ring.set_flow_control(mode)
        except OSError as error:
            self.disconnect(f"flow control failed: {error}")

    # -- the end -------------------------------------------------------------------------------------------------

    def report_invalid(self, message: bytes) -> None:
        report, self._on_invalid = self._on_invalid, None
        if report is not None:
            report(f"its request {request_id(message)} of {len(message)} bytes is invalid")

    def disconnect(self, reason: str) -> None:
        if not self.closed:
            self._loop.call_soon(self.close, reason)

    def close(self, reason: str) -> None:
        """Close the connection to the program.

        reason: why the connection is being closed; "" if the program itself disconnected.
        """
        if self.closed:
            return
        self.closed = True
        self._loop.remove_reader(self._socket)
        self._socket.close()
        for ring in (self._request_ring, self._response_ring, self._event_ring):
            ring.close()
        for file in self._files:
            os.close(file)
        self._events.clear()
        self._requests.clear()
        if self._session is not None:
            try:
                self._session.close()
            except Exception as error:
                self._report_bug(error)
        self._on_closed(self, reason)

    def _on_bug(self, error: Exception) -> None:
        self._report_bug(error)
        self.close(f"internal error: {error!r}")

    def _report_bug(self, error: Exception) -> None:
        self._log.error(f"{self.service.name}: internal error", exc_info=error)
