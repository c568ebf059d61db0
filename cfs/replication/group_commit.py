"""Holds back the writes of a node's clients for a moment, so that they share one turn of the token and one fsync.

The daemon has real-time priority. Otherwise it would send each write before a client can pass it the next one.
See docs/internals/store-protocol.md, "Group commit".
"""

from __future__ import annotations

from collections import deque

from cfs.events import Event
from transport.service import Multicast

WAIT_PER_WRITER = 0.0004
MAX_WAIT = 0.003
"""Seconds for which the first write of a group may wait."""
MAX_BYTES = 64 * 1024
"""A group of this size is sent at once."""


class GroupCommit:
    """The proposals that wait for others, in one ring configuration. They are sent by appending them to `events`.

    due: the time at which `update` sends them; None if nothing waits.
    """

    def __init__(self, events: deque[Event]) -> None:
        self.due: float | None = None
        self._events = events
        self._held: list[Multicast] = []
        self._bytes = 0
        self._writers = 1  # the most writes that were pending at once, since a group last waited in vain

    def add(self, proposal: Multicast, pending: int, now: float) -> None:
        """Add a proposal, and send the group if every recent writer has one in it. A lone writer thus never waits.

        pending: the number of this node's writes without an outcome, including this one.
        """
        self._held.append(proposal)
        self._bytes += len(proposal.payload)
        self._writers = max(self._writers, pending)
        if len(self._held) >= self._writers or self._bytes >= MAX_BYTES:
            self.flush()
        elif self.due is None:
            self.due = now + min(MAX_WAIT, self._writers * WAIT_PER_WRITER)

    def update(self, pending: int, now: float) -> None:
        """Send the group if it is due, and no longer expect the writers that have not come."""
        if self.due is not None and now >= self.due:
            self._writers = pending
            self.flush()

    def flush(self) -> None:
        """Send the group now. Call this before sending anything that must not overtake it."""
        if self._held:
            self._events.extend(self._held)
            self._held, self._bytes, self.due = [], 0, None
