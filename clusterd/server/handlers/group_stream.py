"""Keeps a client in a closed process group and streams the group's events to it.

A client misses no messages while it is a member. If it stops reading, up to QUEUE_EVENTS events and QUEUE_BYTES bytes
are queued. If the queue overflows, the client is removed from the group, as if its process had ended. When the client
resumes reading, it receives the queued events and then the number of events it has missed.
"""

from __future__ import annotations

from collections import deque

from clusterd.control.responses.status import GroupEvent
from clusterd.server.connections.subscriptions import Client, Subscription
from clusterd.server.handlers.group_senders import MESSAGE_COST
from clusterd.server.handlers.node_handlers import NodeHandlers
from transport.groups import Reason

QUEUE_EVENTS = 4096
QUEUE_BYTES = 8 << 20


class GroupStream(Subscription):
    """A client's membership in `group`, from construction until `close`."""

    def __init__(self, client: Client, ident: int, node: NodeHandlers, group: str) -> None:
        """Join the group. Raises the same errors as `ProcessGroups.join_group`."""
        super().__init__(client, ident)
        self._queue: deque[GroupEvent] = deque()
        self._size = 0
        self._started = False
        self._missed = 0
        self._leave = node.processes.join_group(group.encode(), client.pid, self._push)

    def _push(self, event: GroupEvent) -> None:
        if self._started and not self._queue and self._client.writable:
            self._send_event(event)
            return
        size = _size(event)
        if len(self._queue) < QUEUE_EVENTS and self._size + size <= QUEUE_BYTES:
            self._queue.append(event)
            self._size += size
        else:
            self._missed = len(event["messages"]) + (event["change"] is not None)
            self._leave(Reason.PROCDOWN)

    def flush(self) -> None:
        self._started = True
        while self._queue and self._client.writable:
            event = self._queue.popleft()
            self._size -= _size(event)
            self._send_event(event)
        if self._missed and not self._queue and self._client.writable:
            self._end_as_slow(self._missed)

    def close(self) -> None:
        self._queue.clear()
        self._leave(Reason.LEAVE if self._client.connected else Reason.PROCDOWN)


def _size(event: GroupEvent) -> int:
    return sum(len(data) + MESSAGE_COST for _, _, data in event["messages"])
