"""Holds a client's lease until the client cancels its request or disconnects."""

from __future__ import annotations

from clusterd.control.responses.status import LeaseEvent
from clusterd.server.connections.subscriptions import Client, Subscription
from clusterd.server.handlers.node_handlers import NodeHandlers


class LeaseStream(Subscription):
    """Holds a lease, or a place in the queue for it, until closed.

    If the client is not reading, only the newest event is kept, because it supersedes all earlier ones.
    """

    def __init__(self, client: Client, ident: int, node: NodeHandlers, name: str, text: str, wait: bool) -> None:
        """Request the lease. Raises the same errors as `LocalLeases.lease`."""
        super().__init__(client, ident)
        self._next: LeaseEvent | None = None
        self._started = False
        self._cancel = node.local_leases.lease(name, text, wait, self._push)

    def _push(self, event: LeaseEvent) -> None:
        self._next = event
        if self._started:
            self.flush()

    def flush(self) -> None:
        self._started = True
        if self._next is not None and self._client.writable:
            event, self._next = self._next, None
            self._send_event(event)

    def close(self) -> None:
        self._next = None
        self._cancel()
