"""Provides clusterd's Python clients: the blocking `Client`, and `AsyncClient` for asyncio.

See docs/reference/python-client.md.

The clients need no daemon code, and depend only on msgpack and the standard library.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from clusterd.control.client_errors import (
    ClientError,
    ConfigRefused,
    Conflict,
    Denied,
    Failed,
    LimitExceeded,
    Missed,
    NoDaemon,
    NoQuorum,
    NotFound,
    OutcomeUnknown,
    Timeout,
    UsageError,
)

if TYPE_CHECKING:
    from clusterd.client.aio import AsyncClient
    from clusterd.client.sync import Client

__all__ = [
    "AsyncClient",
    "Client",
    "ClientError",
    "ConfigRefused",
    "Conflict",
    "Denied",
    "Failed",
    "LimitExceeded",
    "Missed",
    "NoDaemon",
    "NoQuorum",
    "NotFound",
    "OutcomeUnknown",
    "Timeout",
    "UsageError",
]


def __getattr__(name: str) -> Any:
    """Import a client class on first use.

    This keeps the package quick to import: only the client classes need msgpack, and asyncio is the slowest import.
    """
    if name == "AsyncClient":
        from clusterd.client.aio import AsyncClient

        return AsyncClient
    if name == "Client":
        from clusterd.client.sync import Client

        return Client
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
