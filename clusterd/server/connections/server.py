"""Serves the daemon's local socket: accepts clients within limits and checks their permissions.

Every local user may connect, because the socket has mode 0666. Permissions depend on the user that the kernel reports
(credentials.py). Users who may only read get few connections and share one time budget (time_budget.py), so that they
can neither lock out the administrator nor delay the ring.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import Path

from clusterd.auth.credentials import Authority, Peer, WebUsers
from clusterd.control import sockets
from clusterd.control.requests.base import Permission
from clusterd.control.responses.status import SocketCounts
from clusterd.server.connections.connection import Connection, Node
from clusterd.server.connections.handler import HandledOperation
from clusterd.server.connections.recording import Recorder
from clusterd.server.connections.time_budget import READERS_REST, TimeBudget
from transport.core import Log


@dataclass(frozen=True, slots=True)
class Limits:
    """Limits for the local socket.

    clients:       total concurrent connections. Root, the daemon's user and the web service are special: for each of
                   them, only its own connections count toward this limit.
    reserved:      how many of the total connections are reserved for the web service and users with write permission.
    per_uid:       concurrent connections per user, except for root and the daemon's user.
    in_flight:     concurrent requests per client.
    subscriptions: concurrent subscriptions per client.
    queue:         events queued per subscription for a slow client.
    high_water:    number of unsent bytes above which a slow client's next request has to wait.
    hello_timeout: seconds until a client that sends no hello message is disconnected.
    stall_timeout: seconds until a client that does not read is disconnected.
    """

    clients: int = 256
    reserved: int = 192
    per_uid: int = 128
    in_flight: int = 64
    subscriptions: int = 64
    queue: int = 256
    high_water: int = 256 * 1024
    hello_timeout: float = 5.0
    stall_timeout: float = 30.0


@dataclass(slots=True)
class Stats:
    """Counters for the local socket since the daemon started (see SocketCounts)."""

    accepted: int = 0
    turned_away: int = 0
    garbage: int = 0
    slow: int = 0
    bugs: int = 0

    def counts(self) -> SocketCounts:
        return {
            "accepted": self.accepted,
            "turned_away": self.turned_away,
            "garbage": self.garbage,
            "slow": self.slow,
            "bugs": self.bugs,
        }


class ControlServer:
    """Serves the operations of `node` on a Unix socket until closed.

    operations: name -> operation.
    lab:        whether to allow lab operations.
    authority:  the permissions of local users.
    users:      the users for whom the web service can act; None if there are none.
    record:     receives the requests and their outcomes.
    """

    def __init__(
        self,
        node: Node,
        operations: Mapping[str, HandledOperation],
        path: str,
        log: Log,
        *,
        lab: bool = False,
        authority: Authority | None = None,
        limits: Limits | None = None,
        users: WebUsers | None = None,
        record: Recorder | None = None,
    ) -> None:
        self.node = node
        self.operations = operations
        self.path = path
        self.log = log
        self.lab = lab
        self.authority = authority or Authority()
        self.limits = limits or Limits()
        self.users = users
        self.record = record
        self.stats = Stats()
        self.loop: asyncio.AbstractEventLoop
        self.readers_budget: TimeBudget
        """The time of all clients that may only read."""
        self.budget: TimeBudget
        """The time of all clients that may change the cluster."""
        self._reader_limits = replace(self.limits, per_uid=16, in_flight=4, subscriptions=8)
        self._readers = 0  # connections with these limits
        self._connections: set[Connection] = set()
        self._by_uid: Counter[int] = Counter()
        self._server: asyncio.AbstractServer | None = None
        self._file: tuple[int, int] | None = None

    async def start(self) -> None:
        """Start listening on the local socket.

        Raises Refused if another process already serves the socket, and OSError if the socket cannot be opened.
        """
        self.loop = asyncio.get_running_loop()
        self.readers_budget = TimeBudget(self.loop, READERS_REST)
        self.budget = TimeBudget(self.loop, 0.0)
        sock = sockets.listen(self.path)
        self._file = self._identity()
        self._server = await self.loop.create_unix_server(lambda: Connection(self), sock=sock, backlog=sockets.BACKLOG)

    async def close(self) -> None:
        """Disconnect all clients and remove the socket file. Keep the file if another process has replaced it."""
        if self._server is None:
            return
        self._server.close()
        for connection in list(self._connections):
            connection.close()
        if self._file is not None and self._file == self._identity():
            with contextlib.suppress(FileNotFoundError):
                Path(self.path).unlink()
        self._server = None

    def _identity(self) -> tuple[int, int] | None:
        try:
            found = os.lstat(self.path)
        except OSError:
            return None
        return found.st_dev, found.st_ino

    def set_group(self, group: int | None) -> None:
        """Change the group that may change ordinary files. Disconnect the members of the old and the new one."""
        affected = {self.authority.group, group}
        for connection in list(self._connections) if len(affected) > 1 else ():
            peer = connection.peer
            if not self.authority.may_forward(peer) and not affected.isdisjoint({peer.gid, *peer.groups}):
                self.forget(connection)  # while it still counts by its old rights
                connection.close()
        self.authority.group = group

    def has_mount(self) -> bool:
        """Return True if a clusterd-mount that root has started is connected."""
        return any(connection.is_mount for connection in self._connections)

    # called by connections

    def limits_of(self, peer: Peer) -> Limits:
        return self.limits if self.authority.is_preferred(peer) else self._reader_limits

    def admit(self, connection: Connection) -> str | None:
        """Register a new client. Return the reason if the client is refused, or None if it is admitted."""
        peer, limits = connection.peer, self.limits_of(connection.peer)
        reader = not self.authority.is_preferred(peer)
        counted = self._by_uid[peer.uid] if self.authority.may_forward(peer) else len(self._connections)
        if counted >= limits.clients:
            reason = f"this daemon already has {len(self._connections)} connections"
        elif reader and self._readers >= limits.clients - limits.reserved:
            reason = f"this daemon already has {self._readers} connections from users who may only read"
        elif not self.authority.owner(peer) and self._by_uid[peer.uid] >= limits.per_uid:
            reason = f"user {peer.uid} already has {limits.per_uid} connections to this daemon"
        else:
            self._connections.add(connection)
            self._by_uid[peer.uid] += 1
            self._readers += reader
            self.stats.accepted += 1
            return None
        self.stats.turned_away += 1
        return reason

    def forget(self, connection: Connection) -> None:
        if connection in self._connections:
            self._connections.remove(connection)
            self._readers -= not self.authority.is_preferred(connection.peer)
            self._by_uid[connection.peer.uid] -= 1
            if not self._by_uid[connection.peer.uid]:
                del self._by_uid[connection.peer.uid]

    def permissions(self, peer: Peer) -> list[Permission]:
        """Return a client's permissions, as listed in the server's hello message."""
        allowed: list[Permission] = ["read"]
        if self.authority.may_change(peer):
            allowed.append("write")
            if self.lab and self.authority.owner(peer):
                allowed.append("lab")
        elif self.authority.may_forward(peer):
            allowed.append("web")
        return allowed

    def denial(self, peer: Peer, permission: Permission) -> tuple[str, str] | None:
        """Return None if the peer has this permission. Otherwise, return an error message and a hint."""
        if permission == "read":
            return None
        if permission == "web" and self.authority.may_forward(peer):
            return None
        if permission == "lab" and not self.lab:
            return (
                "this daemon was not started with --lab",
                "run this in a lab: `clusterctl lab` starts its daemons with --lab",
            )
        if self.authority.owner(peer) or (permission == "group" and self.authority.may_view(peer)):
            return None
        if permission == "write" and self.authority.may_change(peer):
            return None
        if peer.user is None and permission not in ("group", "write"):
            return "only root and the daemon's user may do this", "run the command with `sudo`"
        if peer.user is not None:
            return f"{peer.user.name} may not change this cluster", "log in as a user with the role admin"
        what = "read this" if permission == "group" else "change this cluster"
        hint = "run the command with `sudo`; only root, the daemon's user and its group may do this"
        return f"user {peer.uid} may not {what}", hint
