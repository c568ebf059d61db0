"""The arbiter: casts the votes of the quorum devices of any number of clusters (docs/internals/arbiter-protocol.md).

It is a core like all others (transport/core.py). Its process passes in bytes, certificates and the time, and processes
all events after each call. Nothing that a client sends makes it raise, and each client costs bounded memory and time.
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
    """Tracks the connections and passes their input to them."""

    __slots__ = ("_clusters", "_disk", "_due", "_events", "_log", "_sessions")

    def __init__(self, records: Mapping[str, bytes], now: float, log: Log, restarted: bool = True) -> None:
        """records:   the content of the record files, by cluster.
        restarted: an earlier process may have voted, and nodes may still count these votes.
        """
        self._events: deque[Event] = deque()
        self._log = RateLimitedLog(log)
        self._disk = Disk(self._events, self._log, now)
        self._clusters = Clusters(records, now if restarted else None, self._disk, self._events, log)
        self._sessions: dict[int, ClientSession] = {}
        self._due = self._disk.next_timeout()  # none is earlier, so most messages need not look at all connections

    def on_connected(self, client: int, address: str, now: float) -> None:
        """client: a number that no open connection has."""
        self.on_disconnected(client, now)  # otherwise, a reused number would leave its node in the cluster
        if len(self._sessions) >= MAX_CONNECTIONS:
            self._events.append(Close(client, "too many connections"))
            return
        session = self._sessions[client] = ClientSession(client, address, self._clusters, self._events, self._log, now)
        self._after(session)

    def receive(self, client: int, data: bytes, now: float) -> None:
        """Process bytes of the stream, in any split: first those in clear, then those from TLS."""
        self._advance(now)
        session = self._sessions.get(client)
        if session is not None:
            session.receive(data, now)
            self._after(session)

    def on_secured(self, client: int, cluster: str, now: float, alias: str = "") -> None:
        """TLS has been established.

        cluster: the name in the client's certificate, or "" if it has none.
        alias:   the name under which the node gets its votes and its record instead.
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
        """Handle the end of a write: of a record, or a probe. error: None if the data is on disk."""
        self._advance(now)
        self._clusters.on_saved(receipt, error, now)
        self._find_next_deadline()

    def answer_enrollment(self, client: int, reply: EnrollReply, now: float) -> None:
        self._advance(now)
        session = self._sessions.get(client)
        if session is not None:
            session.answer_enrollment(reply)

    def rename(self, alias: str, cluster: str, now: float) -> None:
        """Let the nodes that use an alias continue as this cluster, whose own connections are being closed."""
        self._advance(now)
        for session in self._sessions.values():
            if session.alias == alias:
                session.alias = ""
        self._clusters.rename(alias, cluster, now)
        self._find_next_deadline()

    def restart(self, cluster: str, now: float) -> None:
        """Prepare for another cluster with this name, whose nodes would otherwise prolong the last vote forever."""
        self._clusters.restart(cluster, now)

    def forget(self, cluster: str) -> None:
        """Drop the record of a cluster whose connections are being closed for good."""
        self._clusters.forget(cluster)

    def next_event(self) -> Event | None:
        return self._events.popleft() if self._events else None

    def next_timeout(self) -> float | None:
        """Return a time before which no deadline passes. It may be too early, because messages postpone deadlines."""
        return None if self._due == math.inf else self._due

    def handle_timeout(self, now: float) -> None:
        self._advance(now)

    def status(self) -> ArbiterStatus:
        return ArbiterStatus(len(self._sessions), self._clusters.status(), self._disk.error)

    def _advance(self, now: float) -> None:
        """Process the deadlines that have passed, before any other input.

        After a pause of this process, the messages that arrived meanwhile prove nothing: their senders have stopped
        counting their votes.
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
        """Note the deadlines that this session's input may have changed, and forget the session if it has ended."""
        self._due = min(self._due, session.next_timeout(), self._disk.next_timeout())
        if not session.is_open:
            del self._sessions[session.client]

    def _find_next_deadline(self) -> None:
        silent = min((session.silent_at for session in self._sessions.values()), default=math.inf)
        self._due = min(silent, self._clusters.next_timeout() or math.inf)
