"""Tracks whether the arbiter's disk works.

The arbiter writes nothing while a cluster is healthy. A failed disk would thus go unnoticed until the cluster splits
evenly and needs the arbiter's vote. To detect a failure earlier, the arbiter probes its disk regularly. The result is
reported to the nodes, but does not affect any vote.
"""

from __future__ import annotations

from collections import deque
from itertools import count
from math import inf

from quorum.device.events import Event, ProbeDisk, SaveRecord
from transport.core import Log

PROBE_INTERVAL = 30.0
"""Seconds from the end of a probe to the next one."""
PROBE_AGAIN = 5.0
"""The same while the disk fails."""
WRITE_TIMEOUT = 5.0
"""Seconds after which a write counts as failed, because the nodes would wait too long for their vote."""


class Disk:
    """Issues all of the arbiter's write requests, and determines the disk's health from the latest result.

    works: whether the disk works; None until the first write has finished.
    error: the reason why the disk does not work, or "".
    """

    __slots__ = ("_events", "_log", "_probe", "_probe_at", "_receipts", "_writes", "error", "works")

    def __init__(self, events: deque[Event], log: Log, now: float) -> None:
        self.works: bool | None = None
        self.error = ""
        self._events = events
        self._log = log
        self._receipts = count(1)
        self._writes: dict[int, float] = {}  # receipt -> deadline, or infinity once it has passed
        self._probe: int | None = None  # the receipt of the probe in progress
        self._probe_at = now
        self.handle_timeout(now)

    def save(self, cluster: str, data: bytes, now: float) -> int:
        """Request a write of a cluster's record. Return the receipt that `on_saved` will be called with."""
        receipt = self._start_write(now)
        self._events.append(SaveRecord(receipt, cluster, data))
        return receipt

    def on_saved(self, receipt: int, error: str | None, now: float) -> None:
        """Handle a completed write. A write that succeeds after its deadline does not mark the disk as working."""
        deadline = self._writes.pop(receipt, None)
        if deadline is None:
            return
        if error is not None or deadline != inf:
            self._set_error(error or "")
        if receipt == self._probe:
            self._probe, self._probe_at = None, now + PROBE_INTERVAL
        if not self.works:
            self._probe_at = min(self._probe_at, now + PROBE_AGAIN)

    def next_timeout(self) -> float:
        """Return the time of the next disk probe or write deadline; infinity while only overdue writes remain."""
        return min((self._probe_at if self._probe is None else inf, *self._writes.values()))

    def handle_timeout(self, now: float) -> None:
        for receipt, deadline in self._writes.items():
            if now >= deadline:
                self._writes[receipt] = inf
                self._set_error(f"a write takes more than {WRITE_TIMEOUT:g} s")
        if self._probe is None and now >= self._probe_at:
            self._probe = self._start_write(now)
            self._events.append(ProbeDisk(self._probe))

    def _start_write(self, now: float) -> int:
        receipt = next(self._receipts)
        self._writes[receipt] = now + WRITE_TIMEOUT
        return receipt

    def _set_error(self, error: str) -> None:
        if error and not self.error:
            self._log.error(
                "arbiter: cannot write to the disk, "
                f"so a partition with only half of a cluster's nodes cannot get the vote: {error}"
            )
        elif self.error and not error:
            self._log.info("arbiter: the disk works again")
        self.works, self.error = not error, error
