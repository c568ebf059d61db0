"""Defines the interface between the IPC server and the services that programs connect to.

When a program connects, the server calls `IpcService.connect`. It then calls `Session.receive` for each request, in
order, and finally `Session.close`. A session answers through its `Client`.

No method may block or raise, regardless of what the program sends. Any exception is a bug: the server catches it, logs
it and disconnects the program.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Protocol, runtime_checkable

if TYPE_CHECKING:  # clusterd-compat does not load them
    from clusterd.node.events import NodeEvent
    from quorum.events import Verdict
    from transport.events import ConfigurationChange


@dataclass(frozen=True, slots=True)
class Credentials:
    """The process on the other side of a connection, as reported by the kernel."""

    pid: int
    uid: int
    gid: int


class Client(Protocol):
    """A connected program, as its session sees it."""

    credentials: Credentials
    name: str
    """The program's name for people, for example `pacemakerd`."""

    @property
    def has_more_requests(self) -> bool:
        """True if the program has already sent requests after the current one."""
        ...

    def respond(self, message: bytes) -> None:
        """Send the response to the oldest request that has not been answered.

        Each request that the library waits for needs exactly one response, now or later, in the order of the requests.
        The response must not be larger than the structure that the library expects.
        """
        ...

    def send_event(self, message: bytes, payload: bytes | memoryview = b"") -> None:
        """Send an event that consists of `message` followed by `payload`.

        Events are queued in a limited buffer. If it overflows, the program is disconnected.
        """
        ...

    def resume(self) -> None:
        """Call `Session.receive` again with the request for which it returned False."""
        ...

    def set_flow_control(self, mode: int) -> None:
        """Set which requests the client library refuses with CS_ERR_TRY_AGAIN.

        mode: 0 for none, 1 for all, 2 for cpg multicasts only.
        """
        ...

    def report_invalid(self, message: bytes) -> None:
        """Log an unknown or malformed request. Only the first such request on each connection is logged."""
        ...

    def disconnect(self, reason: str) -> None:
        """Close the connection, and log the reason. `Session.close` is called later."""
        ...


class Session(Protocol):
    """One program's connection to a service."""

    def receive(self, message: bytes) -> bool:
        """Handle a request, header included.

        Return False to receive the same request again after `Client.resume`. Meanwhile, no other requests are read, and
        the client library reports CS_ERR_TRY_AGAIN once its buffer is full.
        """
        ...

    def close(self) -> None:
        """Release everything that belongs to the connection, because the program has closed it or ended."""
        ...


@runtime_checkable
class GroupSession(Protocol):
    """A session that can be in a process group."""

    @property
    def group(self) -> bytes:
        """The name of the process group that the session has joined; empty if it has joined none."""
        ...


class IpcService(Protocol):
    """A service that programs reach under its own socket name.

    name:        the name that client libraries connect to, for example `cpg`.
    max_message: the maximum size of a message in bytes. It determines the size of the buffers in /dev/shm.
    """

    name: str
    max_message: int

    def check_access(self, credentials: Credentials) -> int:
        """Return 0 if the process may connect, or else an errno such as EACCES.

        EAGAIN makes the program try again later.
        """
        ...

    def connect(self, client: Client) -> Session:
        """Return the session of a program that has connected."""
        ...


@runtime_checkable
class RingObserver(Protocol):
    """A service that needs to know the active ring."""

    def on_ring_active(self, change: ConfigurationChange, verdict: Verdict) -> None:
        """Handle a new ring, after all services of the node have activated it.

        It is also called once after the service is created, if the node is in a ring at that time.
        """
        ...


@runtime_checkable
class EventObserver(Protocol):
    """A service that needs the node's events."""

    def on_event(self, event: NodeEvent) -> None:
        """Handle an event of the node. If the event activates a ring, this is called before `on_ring_active`."""
        ...


@runtime_checkable
class AccessRules(Protocol):
    """A service that decides which users other than root may use corosync's services."""

    def admits(self, credentials: Credentials) -> bool:
        """Return True if the keys `uidgid.*` let a program use corosync's services."""
        ...

    def trusts(self, credentials: Credentials) -> bool:
        """Return True if root has admitted a program on this host."""
        ...
