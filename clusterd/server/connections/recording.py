"""Defines the server's interface to the audit log. Implemented in clusterd/server/handlers/record.py."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Protocol

from clusterd.auth.credentials import Peer
from clusterd.control.requests.base import Operation, Request

OnAnswer = Callable[[Mapping[str, Any]], None]
"""Called once with the response to a request, or with an empty one if the client has stopped waiting for it."""


class Recorder(Protocol):
    """Writes requests and their outcomes to the audit log."""

    def on_request(self, caller: Peer, operation: Operation, request: Request) -> OnAnswer | None:
        """Return a callback that records the request's outcome, or None if the request needs no log entry."""
        ...

    def on_denied(self, caller: Peer, operation: Operation) -> None:
        """Record that a caller lacks the permission for an operation."""
        ...

    def on_wrong_credential(self, caller: Peer, credential: str) -> None:
        """Record that a client has connected with an invalid session ticket or API token."""
        ...
