"""Decides for how long a guard lets guests run without a majority, during a planned restart or maintenance.

A relaxed guard promises less, so the guest's node first writes a mark into the guest's protection: the longest time
for which the guard may stay relaxed. Other nodes count that time from their first sight of the mark, and then wait as
usual (timing.py). Only the guest's node sets and removes the mark, always in the order of `Step`. This keeps true:

    the guard is relaxed until U  =>  the tree has a mark of R seconds, which was sent after U - R

Every write is a compare-and-set, so the next acknowledged one voids all whose outcome is unknown.
"""

from __future__ import annotations

import math
from collections.abc import Collection
from typing import NamedTuple

from guests.config.ha_settings import HaSettings

RESTART = 120
"""Seconds for which a planned restart relaxes the guard at most."""
SETTLE = 5.0
"""Seconds for which the guard stays relaxed after the restarted daemon has a majority. It is still catching up."""
DRIFT = 1.02
"""The factor by which a mark is longer than the time that the guard counts, because clocks differ in speed."""


class Step(NamedTuple):
    """A change of the time until which a guest's guard is relaxed.

    before:     the time to give to the guard first. It is never later than the present one.
    protection: the protection to commit next, with a new revision even if it is unchanged; None if none is needed.
    after:      the time to give to the guard once a majority has acknowledged that write.
    """

    before: float
    ha_settings: HaSettings | None
    after: float


class PlannedWork(NamedTuple):
    """The planned work that one node knows of. It is valid until the host reboots.

    revision:    of the file that holds the cluster's maintenance window; 0 if there is none.
    window:      the length of the last window, in seconds.
    pause_end:  its end, counted from before this node first read it.
    unconfirmed: the nodes that have been absent ever since that window was closed.
    daemon:      the process id of the daemon that is to be restarted.
    restart_end: the end of that restart.
    """

    revision: int = 0
    pause_length: int = 0
    pause_end: float = 0.0
    unconfirmed: Collection[int] = ()
    daemon: int = 0
    restart_end: float = 0.0

    def with_pause(self, revision: int, seconds: int, asked: float, absent: Collection[int]) -> PlannedWork:
        """Apply the maintenance window that the tree shows.

        revision: 0 if there is no window.
        asked:    a time before the tree was read.
        absent:   the nodes that are not members now.
        """
        if not revision:
            unconfirmed = [node for node in absent if self.revision or node in self.unconfirmed]
            return self._replace(revision=0, unconfirmed=unconfirmed)
        if revision == self.revision:
            return self
        return self._replace(revision=revision, pause_length=seconds, pause_end=asked + seconds)

    def with_restart(self, daemon: int, now: float) -> PlannedWork:
        """Plan the restart of the daemon with this process id."""
        return self._replace(daemon=daemon, restart_end=now + RESTART)

    def with_majority(self, daemon: int, now: float) -> PlannedWork:
        """Apply that the daemon with this process id has a majority. If it is a new one, the restart ends soon."""
        return self if daemon == self.daemon else self._replace(restart_end=min(self.restart_end, now + SETTLE))

    def is_overdue(self, now: float) -> bool:
        """Return True if this node must close the maintenance window for all, because its time is over."""
        return bool(self.revision) and now >= self.pause_end

    def suspended_until(self, node: int) -> float:
        """Return the time before which the usual wait for the guests of an absent node does not begin."""
        return self.pause_end if self.revision or node in self.unconfirmed else -math.inf

    def next_timeout(self, now: float) -> float:
        """Return the next time at which some work ends, or infinity."""
        return min((end for end, _ in self._list_open(now)), default=math.inf)

    def next_step(self, ha_settings: HaSettings, relaxed_until: float | None, now: float) -> Step | None:
        """Return what this node must change for one of its protected guests, or None.

        relaxed_until: the time that the guard has for this guest; None if the guest is not running.
        """
        work = self._list_open(now) if relaxed_until is not None else []
        wanted = max((end for end, _ in work), default=0.0)
        mark = math.ceil(DRIFT * max((seconds for _, seconds in work), default=0))
        present = relaxed_until or 0.0
        before = min(present, max(wanted, now) if ha_settings.relaxed else now)
        if ha_settings.relaxed != mark or before < wanted:
            return Step(before, ha_settings._replace(relaxed=mark), max(before, wanted))
        return Step(before, None, before) if before < present else None

    def _list_open(self, now: float) -> list[tuple[float, int]]:
        """Return the end and the whole length of all work that has not ended."""
        work = [(self.restart_end, RESTART), (self.pause_end if self.revision else 0.0, self.pause_length)]
        return [(end, seconds) for end, seconds in work if now < end]
