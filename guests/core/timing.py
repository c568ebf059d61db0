"""Decides when a node fences its HA guests, and when other nodes may restart them.

Let T be the last time at which the guest's node confirmed that it was part of a majority, or the end of planned work
(planned_work.py) if that is later. Let P be the guest's grace period: how long it may run without a majority.

    T + P        the fencer (guests/fencing/fencer.py) kills the guest, which has run on until then
    T + P + 5    systemd kills the fencer if it hangs or its guests have not exited; this may take up to 3 s
    T + P + 13   the fence unit has killed the guests; otherwise, it reboots the host
    T + P + 23   the hardware watchdog has reset the host if its systemd or kernel hangs
    T + P + 25   another node may restart the guest

The other nodes can form a majority without a node only after that node's quorum lease has expired. See "Quorum is a
lease" in docs/reference/quorum.md. They therefore start counting when they have a majority without the guest's node.
"""

from __future__ import annotations

import math
from collections.abc import Collection
from typing import NamedTuple

from guests.config.ha_settings import HaSettings
from guests.core.planned_work import PlannedWork

MARGIN = 25.0
"""Seconds between the time at which a guest is killed and its earliest restart on another node."""
MAX_WATCHDOG = 10
"""The longest timeout of the hardware watchdog, in seconds, for which MARGIN suffices."""


def longest_run(ha_settings: HaSettings) -> float:
    """Return the seconds after which a guest has certainly exited on a node that has lost the majority."""
    return ha_settings.relaxed + ha_settings.grace_period + MARGIN


class Isolation:
    """Tracks how long this node has been without a majority."""

    def __init__(self, now: float) -> None:
        self._confirmed = now  # the time of the last request whose answer was a majority
        self._isolated_since = now
        self._answered = now

    def on_answer(self, asked: float, now: float, majority: bool) -> None:
        """Record the result of a quorum query that was sent at `asked`. Without an answer, `majority` is False.

        All time since the last confirmed majority counts as isolation, even if the fencer was not running.
        """
        self._isolated_since = self._confirmed
        self._answered = now
        if majority:
            self._confirmed = asked

    def must_kill(self, grace_period: float, relaxed_until: float = 0.0) -> bool:
        """Return True if a guest must be killed, based on the last quorum query.

        grace_period:  how many seconds this node may be without a majority before the guest is killed.
        relaxed_until: the time until which the guest needs no majority, because of planned work.
        """
        grace_start = max(self._isolated_since, relaxed_until)
        return self._answered - grace_start >= grace_period


class _SeenMark(NamedTuple):
    """The revision of a guest's mark (planned_work.py), and the time at which this node first saw that revision."""

    revision: int
    first_seen: float


class Absences:
    """Tracks how long each other node has been absent, and since when the marks of their guests are known.

    The count of an absence restarts whenever this node is not part of a majority.
    """

    def __init__(self) -> None:
        self._majority_since = math.inf
        self._ring: str | None = None
        self._members: frozenset[int] = frozenset()
        self._left_at: dict[int, float] = {}  # by node ID
        self._marks: dict[int, _SeenMark] = {}  # by VMID

    def on_verdict(self, now: float, ring: str | None, members: Collection[int], majority: bool) -> None:
        """Record a quorum verdict. Call this for every verdict, in order. If any were missed, call `reset`."""
        departed = self._members - set(members)
        self._left_at |= dict.fromkeys(departed, now)
        self._ring = ring
        self._members = frozenset(members)
        self._majority_since = min(self._majority_since, now) if majority else math.inf

    def reset(self) -> None:
        """Count all absences anew, from the next verdict with a majority."""
        self._majority_since = math.inf

    def on_ha_settings(self, vmid: int, ha_settings: HaSettings, now: float) -> None:
        """Record a guest's HA settings after reading them. Its owner has started to count a mark before `now`."""
        if not ha_settings.relaxed:
            self._marks.pop(vmid, None)
        elif vmid not in self._marks or self._marks[vmid].revision != ha_settings.revision:
            self._marks[vmid] = _SeenMark(ha_settings.revision, now)

    def remaining(
        self, vmid: int, ha_settings: HaSettings, planned: PlannedWork, now: float, ring: str | None
    ) -> float:
        """Return the seconds left until a guest may be restarted on another node, or a negative number once it may.

        The result is infinity unless the node that has promised to kill the guest is absent.

        ha_settings: the last settings that `on_ha_settings` has recorded for this guest.
        now:         a time before the caller read those settings. For a failover, that read must be linearizable.
        ring:        the current ring ID, or None without a majority. The caller must query it after that read.
        """
        node = ha_settings.node
        if not node or node in self._members:
            return math.inf
        if ring is None or ring != self._ring:
            return math.inf

        # The wait starts once this node has a majority without that node, and all planned work is over.
        start = max(self._majority_since, self._left_at.get(node, -math.inf))
        start = max(start, planned.suspended_until(node))
        if ha_settings.relaxed:
            start = max(start, self._marks[vmid].first_seen + ha_settings.relaxed)

        return start + ha_settings.grace_period + MARGIN - now
