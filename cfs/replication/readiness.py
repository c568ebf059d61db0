"""Reports the state of this node's store to the other members, through READY and LOST messages and the ring's token.

READY is sent once this node is quorate, has caught up with the leader, and has the leader's log on disk. LOST revokes
READY. The token carries this node's *claim*, which shows how much of the log is on disk.

Each leader election creates a new Readiness. See docs/internals/store-protocol.md, "The life of a configuration".
"""

from __future__ import annotations

from collections.abc import Callable

from cfs.events import StoreSettings
from cfs.replication import messages as wire
from cfs.replication.catchup import CatchUp
from cfs.replication.local_store import LocalStore
from cfs.replication.primary import Primary
from transport.core import Log as Logger
from transport.ids import NodeId

MAX_UNWRITTEN = 100_000  # records that a node with a failed disk keeps in memory before it falls behind
MAX_UNWRITTEN_BYTES = 64 << 20  # total size of their bodies


class Readiness:
    """Tracks and announces this node's readiness.

    announced: True if READY has been sent and has not been revoked by LOST.
    """

    def __init__(
        self,
        me: NodeId,
        primary: Primary,
        catchup: CatchUp,
        store: LocalStore,
        settings: StoreSettings,
        send: Callable[[wire.Message], None],
        logger: Logger,
    ) -> None:
        self.me = me
        self.announced = False
        self._primary = primary
        self._catchup = catchup
        self._store = store
        self._settings = settings
        self._send = send
        self._logger = logger
        self._first_index = 0  # the disk must have reached this log index before it counts

    def on_caught_up(self) -> None:
        """Record the index at which this node's log caught up with the leader's."""
        self._first_index = self._store.log.end.index

    def update(self, may_open: bool, now: float) -> None:
        """Send READY or LOST if this node's readiness has changed.

        may_open: True if this node is quorate and, where required, has the arbiter's vote.
        """
        store, durability, end = self._store, self._store.durability, self._store.log.end
        caught_up = self._catchup.caught_up
        if caught_up and durability.is_unavailable(now) and self._exceeds_unwritten_limit():
            self._logger.error("store: too many records are waiting for the disk: dropping them")
            store.drop_unwritten()
            self._catchup.on_fell_behind()
            caught_up = False
        if not caught_up or durability.is_unavailable(now):
            if self.announced:
                self.announced = False
                self._send(wire.Lost())
            return
        if self.announced or not may_open or durability.on_disk < self._first_index:
            return
        self.announced = True
        self._send(wire.Ready(self._primary.attempt, end.index, end.chain))

    def _exceeds_unwritten_limit(self) -> bool:
        log = self._store.log
        count = log.end.index - self._store.durability.on_disk
        return count > MAX_UNWRITTEN or (count > 0 and log.size > self._settings.retain_bytes + MAX_UNWRITTEN_BYTES)

    def claim(self, now: float) -> int | None:
        """Return this node's disk progress for the ring's token: the last log index on disk, plus 1.

        Return None if there is nothing to report, for example before the current epoch's first record is on disk.
        """
        primary, on_disk = self._primary, self._store.durability.on_disk
        if not self._catchup.caught_up or not primary.opened or self._store.durability.is_unavailable(now):
            return None
        if on_disk < max(self._first_index, primary.first_index):
            return None
        primary.claims[self.me] = on_disk
        return on_disk + 1
