"""Defines the channels on the ring and the queue of messages to send on them."""

from __future__ import annotations

from collections import deque

from transport.endpoint import Endpoint
from transport.errors import QueueFull, Refused
from transport.totem.packing import CHUNK_MAX

SYNC, QUORUM, STORE, GROUPS, CONFIG, STATUS = 1, 2, 3, 4, 5, 6
"""Channel numbers. The first byte of every message on the ring is its channel. Nodes ignore unknown channels."""
STOP = 7
"""The channel of requests to stop a node (stop_request.py). No service belongs to it."""
TIMEOUTS = 9
"""The channel on which the members choose their timeouts (timeouts.py)."""
DEVICE, LAME_DUCK = 0, -1
"""The places of the quorum device and of lame_duck.py among the services. They send no messages on the ring."""


class Outbox:
    """A queue of messages from this node's services. Its size is bounded, because each service limits its messages."""

    def __init__(self, endpoint: Endpoint) -> None:
        self._endpoint = endpoint
        self.waiting: deque[tuple[bytes, bool, bytes | memoryview]] = deque()
        """Messages that the ring had no room for, with their `safe` flags and tails."""

    def send(self, channel: int, payload: bytes, safe: bool = False, tail: bytes | memoryview = b"") -> None:
        """Queue a message for multicast, and submit it to the ring right away if there is room.

        safe: True if the message must not be delivered until every member has received it.
        tail: the rest of the message, after `payload` (see `Multicast`).
        """
        if channel == GROUPS and len(tail) > CHUNK_MAX:  # no other service accepts a delivery with a tail
            self.waiting.append((bytes((channel,)) + payload, safe, tail))
        else:
            self.waiting.append((b"".join((bytes((channel,)), payload, tail)), safe, b""))
        self.retry()

    def retry(self) -> bool:
        """Submit as many messages as the ring has room for. Return True if any were submitted."""
        moved = False
        while self.waiting:
            try:
                payload, safe, tail = self.waiting[0]
                self._endpoint.submit(payload, safe, tail)
            except QueueFull:
                break
            except Refused:  # this node is leaving: the messages no longer matter
                self.waiting.clear()
                break
            self.waiting.popleft()
            moved = True
        return moved
