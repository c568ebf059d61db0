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
        """Return the function that records a request's outcome; None if it is not recorded."""
        ...

    def on_denied(self, caller: Peer, operation: Operation) -> None:
        """Record that a caller lacks the permission for an operation."""
        ...

    def on_wrong_credential(self, caller: Peer, credential: str) -> None:
        """Record that the ticket or token in a hello is not valid."""
        ...
