"""Decides for how long the fencer lets guests run without a majority, during a planned restart or an HA pause.

For that time, the fencer is called relaxed. Other nodes must then wait longer before a failover, so the guest's node
first writes a mark into the guest's HA settings: the longest time for which the fencer may stay relaxed. Other nodes
count that time from when they first see the mark, and then wait as usual (timing.py). Only the guest's node sets and
removes the mark, always in the order of `Step`. This keeps true:

    the fencer is relaxed until U  =>  the tree has a mark of R seconds, which was sent after U - R

Every write is a compare-and-set, so the next acknowledged one voids all whose outcome is unknown.
"""

from __future__ import annotations

import math
from collections.abc import Collection
from typing import NamedTuple

from guests.config.ha_settings import HaSettings

RESTART = 120
"""Seconds for which a planned restart relaxes the fencer at most."""
SETTLE = 5.0
"""Seconds for which the fencer stays relaxed after the restarted daemon has a majority, while the daemon catches up."""
DRIFT = 1.02
"""The factor by which a mark is longer than the time that the fencer counts, because clocks differ in speed."""


class Step(NamedTuple):
    """A change of the time until which the fencer is relaxed for one guest.

    before:      the time to give to the fencer first. It is never later than the time that the fencer has now.
    ha_settings: the settings to commit next, with a new revision even if they are unchanged; None to commit nothing.
    after:       the time to give to the fencer once a majority has acknowledged that write.
    """

    before: float
    ha_settings: HaSettings | None
    after: float


class _Work(NamedTuple):
    """A planned restart or an HA pause: the time at which it ends, and its whole length in seconds."""

    end: float
    length: int


class PlannedWork(NamedTuple):
    """The planned work that one node knows of. It is valid until the host reboots.

    revision:     the revision of the file that holds the cluster's HA pause; 0 if HA is not paused.
    pause_length: the length of the last HA pause, in seconds.
    pause_end:    the end of that pause, counted from before this node first read the file.
    unconfirmed:  the nodes that have been absent ever since HA was resumed.
    daemon:       the process ID of the daemon that is to be restarted.
    restart_end:  the end of that restart.
    """

    revision: int = 0
    pause_length: int = 0
    pause_end: float = 0.0
    unconfirmed: Collection[int] = ()
    daemon: int = 0
    restart_end: float = 0.0

    def with_pause(self, revision: int, seconds: int, asked: float, absent: Collection[int]) -> PlannedWork:
        """Apply the HA pause that the tree shows.

        revision: 0 if HA is not paused.
        seconds:  the length of the pause.
        asked:    a time before the tree was read.
        absent:   the nodes that are not members now.
        """
        if not revision:
            # An absent node may have missed the end of the pause, so its fencer may still be relaxed.
            unconfirmed = [node for node in absent if self.revision or node in self.unconfirmed]
            return self._replace(revision=0, unconfirmed=unconfirmed)
        if revision == self.revision:
            return self
        return self._replace(revision=revision, pause_length=seconds, pause_end=asked + seconds)

    def with_restart(self, daemon: int, now: float) -> PlannedWork:
        """Plan the restart of the daemon with this process ID."""
        return self._replace(daemon=daemon, restart_end=now + RESTART)

    def with_majority(self, daemon: int, now: float) -> PlannedWork:
        """Record that the daemon with this process ID has a majority. If it is a new daemon, the restart ends soon."""
        if daemon == self.daemon:
            return self
        return self._replace(restart_end=min(self.restart_end, now + SETTLE))

    def is_overdue(self, now: float) -> bool:
        """Return True if this node must resume HA for the whole cluster, because the time of the pause is over."""
        return bool(self.revision) and now >= self.pause_end

    def suspended_until(self, node: int) -> float:
        """Return the time before which the usual wait for the guests of an absent node does not begin."""
        return self.pause_end if self.revision or node in self.unconfirmed else -math.inf

    def next_timeout(self, now: float) -> float:
        """Return the next time at which some work ends, or infinity."""
        return min((work.end for work in self._list_open(now)), default=math.inf)

    def next_step(self, ha_settings: HaSettings, relaxed_until: float | None, now: float) -> Step | None:
        """Return what this node must change for one of its HA guests, or None.

        relaxed_until: the time that the fencer has for this guest; None if the guest is not running.
        """
        open_work = self._list_open(now) if relaxed_until is not None else []
        wanted = max((work.end for work in open_work), default=0.0)
        longest = max((work.length for work in open_work), default=0)
        mark = math.ceil(DRIFT * longest)

        # The fencer's time may be shortened at once. It may be extended only after a new mark has been committed.
        present = relaxed_until or 0.0
        limit = max(wanted, now) if ha_settings.relaxed else now
        before = min(present, limit)

        if ha_settings.relaxed != mark or before < wanted:
            return Step(before, ha_settings._replace(relaxed=mark), max(before, wanted))
        if before < present:
            return Step(before, None, before)
        return None

    def _list_open(self, now: float) -> list[_Work]:
        """Return all work that has not ended."""
        restart = _Work(self.restart_end, RESTART)
        pause = _Work(self.pause_end if self.revision else 0.0, self.pause_length)
        return [work for work in (restart, pause) if now < work.end]
