"""Streams events to a client.

If a client does not read, a limited number of events are queued for it, and further events are dropped. When the client
resumes reading, it receives the queued events, then `{"slow": true, "dropped": n}` with the number of dropped events.
The subscription then ends, and the client may subscribe again.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Callable, Mapping
from typing import Any, Protocol

from clusterd.auth.credentials import Peer
from clusterd.control.responses.status import SocketCounts

Cancel = Callable[[], None]
"""Ends a subscription. May be called repeatedly and at any time, even while an event is being pushed."""


class Client(Protocol):
    """The connection of the client that called an operation."""

    @property
    def caller(self) -> Peer:
        """The caller, as the server has identified it."""
        ...

    @property
    def pid(self) -> int:
        """The client's process id, as reported by the kernel; 0 if it is not visible in the daemon's pid namespace."""
        ...

    @property
    def writable(self) -> bool:
        """True while the client reads fast enough."""
        ...

    @property
    def connected(self) -> bool: ...

    @property
    def has_unstarted_requests(self) -> bool:
        """True if the task of an earlier request has not run yet. Later requests must not overtake it."""
        ...

    @property
    def max_queue(self) -> int:
        """The maximum number of events queued per subscription for this client."""
        ...

    def run(self, callback: Callable[[], object]) -> None:
        """Call `callback` now or, for a read-only client, when the shared time budget allows it."""
        ...

    def call_soon(self, callback: Callable[[], object]) -> None:
        """Schedule `callback` under the clients' time budget. It never runs before this method returns."""
        ...

    def send(self, message: Mapping[str, Any], *more: Mapping[str, Any]) -> None:
        """Send one or more messages to the client with a single system call."""
        ...

    def forget_subscription(self, ident: int) -> None:
        """Drop a subscription that the server has ended because the client was too slow to read its events."""
        ...

    def may_touch(self, path: str) -> bool:
        """Return True if the client may see that this path exists in the tree."""
        ...

    def may_read_history(self, path: str) -> bool:
        """Return True if the client may read what this path contained earlier."""
        ...

    def socket_counts(self) -> SocketCounts:
        """Return the counters of the socket that serves this client."""
        ...


class Subscription(ABC):
    """An event stream to a client, from the request until it is closed.

    Events are held back until the first `flush`.
    """

    answer: Mapping[str, int] = {}
    """Fields of the response in addition to the subscription's id."""

    def __init__(self, client: Client, ident: int) -> None:
        self._client = client
        self._ident = ident

    @abstractmethod
    def flush(self) -> None:
        """Send the queued events. Called after the response, and whenever the client resumes reading."""

    @abstractmethod
    def close(self) -> None:
        """Stop the stream. Called when the client has cancelled it or disconnected."""

    def _send_event(self, event: Mapping[str, Any]) -> None:
        self._client.send({"sub": self._ident, "event": event})

    def _end_as_slow(self, dropped: int) -> None:
        """Report the number of missed events and end the subscription."""
        self._send_event({"slow": True, "dropped": dropped})
        self._client.send({"sub": self._ident, "end": None})
        self._client.forget_subscription(self._ident)


class EventQueue(Subscription):
    """Streams the events from a source to a client, in order and each at most once.

    cancel: the function that unsubscribes from the source.
    """

    def __init__(self, client: Client, ident: int) -> None:
        super().__init__(client, ident)
        self._queue: deque[Mapping[str, Any]] = deque()
        self._dropped = 0
        self._open = True
        self._started = False
        self.cancel: Cancel = lambda: None

    def push(self, event: Mapping[str, Any]) -> None:
        """Send or queue an event. Never raises and never blocks."""
        if not self._open:
            return
        if self._dropped:
            self._dropped += 1
        elif len(self._queue) == self._client.max_queue:
            self._dropped = 1
        else:
            self._queue.append(event)
            if self._started and len(self._queue) == 1:
                self._client.run(self.flush)

    def flush(self) -> None:
        self._started = True
        while self._queue and self._client.writable:
            self._send_event(self._queue.popleft())
        if self._open and self._dropped and not self._queue and self._client.writable:
            self.close()
            self._end_as_slow(self._dropped)

    def close(self) -> None:
        if self._open:
            self._open = False
            self._queue.clear()
            self.cancel()
