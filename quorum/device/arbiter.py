"""Implements the arbiter, which casts the quorum device's votes for any number of clusters.

The protocol is described in docs/internals/arbiter-protocol.md. This is a core as described in transport/core.py. The
caller passes in bytes, certificates and the time, and processes all events after each call. Nothing that a client sends
can make a method raise, and each client costs bounded memory and time.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Mapping

from quorum.device.clusters import Clusters
from quorum.device.disk import Disk
from quorum.device.events import Close, EnrollReply, Event
from quorum.device.session import ClientSession
from quorum.device.status import ArbiterStatus
from quorum.rate_limited_log import RateLimitedLog
from transport.core import Log

MAX_CONNECTIONS = 2000
"""Its process also limits the connections without a valid certificate (clusterd/qnetd/limits.py)."""


class Arbiter:
    """The arbiter's protocol core, which tracks client connections and passes input to the matching session."""

    __slots__ = ("_clusters", "_disk", "_due", "_events", "_log", "_sessions")

    def __init__(self, records: Mapping[str, bytes], now: float, log: Log, restarted: bool = True) -> None:
        """Create the arbiter from its stored records.

        records:   the content of the record files, by cluster.
        restarted: True if an earlier arbiter process may have cast votes that nodes still count.
        """
        self._events: deque[Event] = deque()
        self._log = RateLimitedLog(log)
        self._disk = Disk(self._events, self._log, now)
        self._clusters = Clusters(records, now if restarted else None, self._disk, self._events, log)
        self._sessions: dict[int, ClientSession] = {}
        self._due = self._disk.next_timeout()  # none is earlier, so most messages need not look at all connections

    def on_connected(self, client: int, address: str, now: float) -> None:
        """Register a new connection. `client` is a number that no other open connection uses."""
        self.on_disconnected(client, now)  # otherwise, a reused number would leave its node in the cluster
        if len(self._sessions) >= MAX_CONNECTIONS:
            self._events.append(Close(client, "too many connections"))
            return
        session = self._sessions[client] = ClientSession(client, address, self._clusters, self._events, self._log, now)
        self._after(session)

    def receive(self, client: int, data: bytes, now: float) -> None:
        """Process a chunk of a client's stream: plain text before TLS starts, and decrypted data afterwards."""
        self._advance(now)
        session = self._sessions.get(client)
        if session is not None:
            session.receive(data, now)
            self._after(session)

    def on_secured(self, client: int, cluster: str, now: float, alias: str = "") -> None:
        """Handle a completed TLS handshake.

        cluster: the cluster name in the client's certificate, or "" if there is none.
        alias:   if not empty, the arbiter keeps the node's votes and record under this name instead of `cluster`.
        """
        self._advance(now)
        session = self._sessions.get(client)
        if session is not None:
            session.on_secured(cluster, now, alias)

    def on_disconnected(self, client: int, now: float) -> None:
        self._advance(now)
        session = self._sessions.get(client)
        if session is not None:
            session.on_disconnected(now)
            self._after(session)

    def on_saved(self, receipt: int, error: str | None, now: float) -> None:
        """Handle the result of writing a record file or probing the disk. `error` is None on success."""
        self._advance(now)
        self._clusters.on_saved(receipt, error, now)
        self._find_next_deadline()

    def answer_enrollment(self, client: int, reply: EnrollReply, now: float) -> None:
        self._advance(now)
        session = self._sessions.get(client)
        if session is not None:
            session.answer_enrollment(reply)

    def rename(self, alias: str, cluster: str, now: float) -> None:
        """Move the nodes that are connected under the name `alias` to the cluster named `cluster`.

        The caller must close any older connections of `cluster`.
        """
        self._advance(now)
        for session in self._sessions.values():
            if session.alias == alias:
                session.alias = ""
        self._clusters.rename(alias, cluster, now)
        self._find_next_deadline()

    def restart(self, cluster: str, now: float) -> None:
        """Reset the voting state of `cluster`, so that a new cluster with the same name cannot inherit its vote."""
        self._clusters.restart(cluster, now)

    def forget(self, cluster: str) -> None:
        """Forget a cluster's record, because the cluster's connections are being closed permanently."""
        self._clusters.forget(cluster)

    def next_event(self) -> Event | None:
        return self._events.popleft() if self._events else None

    def next_timeout(self) -> float | None:
        """Return the time of the next deadline, or None.

        The time may be earlier than necessary, because it is not updated when a message postpones a deadline.
        """
        return None if self._due == math.inf else self._due

    def handle_timeout(self, now: float) -> None:
        self._advance(now)

    def status(self) -> ArbiterStatus:
        return ArbiterStatus(len(self._sessions), self._clusters.status(), self._disk.error)

    def _advance(self, now: float) -> None:
        """Handle expired deadlines. Call this before processing any input.

        If this process was paused, messages queued during the pause must not revive sessions that have timed out. The
        senders of those messages have already stopped counting the arbiter's vote.
        """
        self._log.now = now
        if now < self._due:
            return
        for session in [each for each in self._sessions.values() if now >= each.silent_at]:
            session.close("no message for too long", now)
            del self._sessions[session.client]
        self._clusters.handle_timeout(now)
        self._find_next_deadline()

    def _after(self, session: ClientSession) -> None:
        """Update the next deadline after input for `session`, and remove the session if it has ended."""
        self._due = min(self._due, session.next_timeout(), self._disk.next_timeout())
        if not session.is_open:
            del self._sessions[session.client]

    def _find_next_deadline(self) -> None:
        silent = min((session.silent_at for session in self._sessions.values()), default=math.inf)
        self._due = min(silent, self._clusters.next_timeout() or math.inf)
