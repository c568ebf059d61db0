"""Decides when a node kills its protected guests, and when other nodes may restart them. No I/O.

Let T be the last time at which the guest's node confirmed that it was part of a majority. Let P be the guest's
patience: how long the guest may survive without a majority.

    T            the guard (guard.py) pauses the guest, and resumes it if the majority returns in time
    T + P        the guard kills the guest
    T + P + 5    systemd kills the guard if it hangs or its guests have not exited; this may take up to 3 s
    T + P + 13   the fence unit has killed the guests; otherwise, it reboots the host
    T + P + 23   the hardware watchdog has reset the host if its systemd or kernel hangs
    T + P + 25   another node may restart the guest

The other nodes can form a majority without a node only after that node's quorum lease has expired. See "A verdict is a
lease" in docs/reference/quorum.md. They therefore start counting when they have a majority without the guest's node.

Times are seconds on CLOCK_BOOTTIME, which includes suspend.
"""

from __future__ import annotations

import math
from collections.abc import Collection
from enum import Enum
from typing import TYPE_CHECKING

from guests.cluster.majority import configured_votes, has_majority

if TYPE_CHECKING:
    from clusterd.control.responses.status import Status

MARGIN = 25.0
"""Seconds between the time at which a guest is killed and its earliest restart on another node."""
MAX_WATCHDOG = 10
"""The longest timeout of the hardware watchdog, in seconds, for which MARGIN suffices."""
_UNSAFE_OPTIONS = {
    "2Node": "two_node",
    "LastManStanding": "last_man_standing",
    "AutoTieBreaker": "auto_tie_breaker",
    "AllowDownscale": "allow_downscale",
}


def find_quorum_obstacles(status: Status) -> list[str]:
    """Return the reasons why this cluster's quorum does not allow automatic restarts."""
    votes, flags = configured_votes(status), status["quorum"]["flags"]
    found = [f"quorum.{key} lets a minority continue" for flag, key in _UNSAFE_OPTIONS.items() if flag in flags]
    if votes < 3:
        found.append(f"the cluster has {votes} of the 3 votes that it needs: add a node or an arbiter")
    elif not has_majority(status["quorum"], votes):
        found.append(f"only {status['quorum']['votes']['total']} of {votes} votes are present")
    return found


class Action(Enum):
    RUN = "run"
    PAUSE = "pause"
    KILL = "kill"


class Isolation:
    """Tracks how long this node has been without a majority."""

    def __init__(self, now: float) -> None:
        self._confirmed = now  # the time of the last request whose answer was a majority
        self._seconds = 0.0
        self._majority = False

    def on_answer(self, asked: float, now: float, majority: bool) -> None:
        """Record the result of a quorum query that was sent at `asked`. Without an answer, `majority` is False.

        All time since the last confirmed majority counts as isolation, even if the guard was not running.
        """
        self._seconds, self._majority = now - self._confirmed, majority
        if majority:
            self._confirmed = asked

    def judge(self, patience: float) -> Action:
        """Decide whether a guest runs, pauses or is killed, based on the last quorum query.

        patience: how many seconds this node may be without a majority before the guest is killed.
        """
        if self._seconds >= patience:
            return Action.KILL
        return Action.RUN if self._majority else Action.PAUSE


class Absences:
    """Tracks how long each other node has been absent.

    The count restarts whenever this node is not part of a majority.
    """

    def __init__(self) -> None:
        self._since = math.inf
        self._ring: str | None = None
        self._members: frozenset[int] = frozenset()
        self._left: dict[int, float] = {}

    def on_verdict(self, now: float, ring: str | None, members: Collection[int], majority: bool) -> None:
        """Record a quorum verdict. Call this for every verdict, in order. If any were missed, call `reset`."""
        self._left |= dict.fromkeys(self._members - set(members), now)
        self._ring, self._members = ring, frozenset(members)
        self._since = min(self._since, now) if majority else math.inf

    def reset(self) -> None:
        self._since = math.inf

    def remaining(self, node: int, patience: float, now: float, ring: str | None) -> float:
        """Return the seconds left until a guest of `node` may be restarted on another node.

        The result is 0 if the restart is allowed now, and infinity if `node` is not absent.

        ring: the current ring id. The caller must query it after reading the guest's configuration file.
        """
        if node in self._members or ring != self._ring:
            return math.inf
        return max(0.0, max(self._since, self._left.get(node, -math.inf)) + patience + MARGIN - now)
