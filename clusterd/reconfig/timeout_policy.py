"""Decides which token timeout the network needs (docs/reference/timing.md, "Adaptive timeouts"). Times are in seconds.

Every member applies the same rules to its own measurements:

    it needs more than the present timeout       it proposes a longer one
    it needs more than the next lower timeout    it repeats the present one, after half of the quiet period
    nobody has proposed one for the quiet period  the lowest member proposes the next lower one
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass

from clusterd.records.timeout_choice import LONGEST_TOKEN, MAX_LOWERINGS, Cause, TimeoutChoice
from transport.config import DEFAULT_TOKEN
from transport.ids import NodeId
from transport.link.stalls import Stall

ROUND_TRIPS = 4.0
"""Round trips in a token timeout. A path is down after half of it, and must survive a lost ping."""
ROTATIONS = 6.0
"""Rotations in a token timeout. With fewer, flow control leaves almost no room for data (transport/totem/flow.py)."""
STALLS = 2.5
"""Stalls in a token timeout. A lease must outlast the stall, the rest of the token before it, and the resend after."""
HEADROOM = 1.25
"""The factor between a need and the timeout that is chosen for it, so that small changes cause no further step."""
LOWERING = 2 / 3
QUIET = 600.0
STALL_TOKEN = 3.0
"""The longest timeout that stalls can cause. It is corosync's default: a longer one would slow down every failover."""
LONGEST_STALL = 2.0
"""A longer silence is an outage, which STALL_TOKEN would not bridge."""
RECENT = 5.0
"""A stall that ended longer ago was measured while the cluster did not choose its timeouts, and is ignored."""


@dataclass(frozen=True, slots=True)
class Need:
    """The shortest token timeout that suits a measurement. For the other fields, see TimeoutChoice."""

    least: float
    cause: Cause = Cause.NONE
    measured: float = 0.0
    peer: NodeId = 0

    @property
    def token(self) -> float:
        """The timeout to choose for this need. It may exceed LONGEST_TOKEN."""
        token = _round_up(HEADROOM * self.least)
        return min(token, STALL_TOKEN) if self.cause is Cause.STALL else token


def measured_need(round_trips: Mapping[NodeId, float], rotation: float) -> Need:
    """Return the need of a network with these round trips to the peers, and this rotation of the token."""
    needs = [Need(ROUND_TRIPS * seconds, Cause.ROUND_TRIP, seconds, peer) for peer, seconds in round_trips.items()]
    return _greatest([Need(ROTATIONS * rotation, Cause.ROTATION, rotation), *needs])


def joining_need(round_trips: list[float], rotation: float) -> Need:
    """Return the need of a ring with this rotation, once a host with these round trips to the members has joined."""
    farthest = max(round_trips)
    return Need(max(ROUND_TRIPS * farthest, ROTATIONS * (rotation + min(round_trips) / 2)), Cause.JOINING, farthest)


def estimate_rotation(round_trips: list[float]) -> float:
    """Estimate the rotation of a ring that cannot form, from the round trips to its other members.

    The result is exact if all distances are equal. The true rotation takes at most twice as long.
    """
    return (sum(round_trips) + max(round_trips, default=0.0)) / 2


def describe_choice(choice: TimeoutChoice, name_of: Callable[[NodeId], str]) -> str:
    """Return the reason for a chosen timeout, as a phrase."""
    measured = f"{choice.measured * 1000:.0f} ms"
    if choice.cause is Cause.ROUND_TRIP:
        return f"a round trip to {name_of(choice.peer)} takes {measured}"
    if choice.cause is Cause.ROTATION:
        return f"the token needs at least {measured} to pass all nodes"
    if choice.cause is Cause.STALL:
        return f"the network to {name_of(choice.peer)} has stalled for {measured}"
    if choice.cause is Cause.JOINING:
        return f"a round trip to a joining host took {measured}"
    return (
        "the network is fast and steady"
        if choice.token == DEFAULT_TOKEN
        else "being lowered in steps while the network is stable"
    )


class TimeoutPolicy:
    """Turns one node's measurements into proposals.

    quiet: the quiet period.
    """

    def __init__(self, now: float) -> None:
        self.quiet = QUIET
        self._chosen_at = now
        self._kept, self._kept_until = Need(0.0), now
        self._stall: Stall | None = None  # the longest one that may still cost the quorum
        self._costly_at = -math.inf  # the end of the last stall that has cost the quorum
        self._quorate = False
        self._gained_at = -math.inf

    def on_choice(self, now: float) -> None:
        """Begin a new quiet period, because a timeout has been chosen or repeated."""
        self._chosen_at = now

    def on_verdict(self, quorate: bool, now: float) -> None:
        if quorate and not self._quorate:
            self._gained_at = now
        self._quorate = quorate

    def keep(self, need: Need, now: float) -> None:
        """Count a need that cannot be measured again, for the quiet period."""
        if need.least >= self._kept.least or now >= self._kept_until:
            self._kept, self._kept_until = need, now + self.quiet

    def on_stalls(self, stalls: Iterable[Stall], token: float, now: float) -> None:
        """Judge the stalls since the last call. Call this regularly, because quorum may be lost just after a stall.

        A stall raises the timeout only if it costs the quorum, and if another one did so within the quiet period.
        """
        for new in stalls:
            is_recent = now - new.ended < RECENT
            if (
                is_recent
                and new.seconds <= LONGEST_STALL
                and (self._stall is None or new.seconds > self._stall.seconds)
            ):
                self._stall = new
        stall = self._stall
        if stall is None:
            return
        least = min(STALLS * stall.seconds, STALL_TOKEN)
        if self._quorate and self._gained_at <= stall.began:  # the present timeout was enough, but a lower may not be
            least = min(least, token)
            self._stall = stall if now < stall.ended + token else None
        else:
            self._stall = None
            is_repeated = self._costly_at <= stall.began < self._costly_at + self.quiet
            self._costly_at = stall.ended
            if not is_repeated:
                return
        self.keep(Need(least, Cause.STALL, stall.seconds, stall.peer), now)

    def decide(self, choice: TimeoutChoice, measured: Need, is_lowest: bool, now: float) -> TimeoutChoice | None:
        """Return the choice to propose in place of `choice`, or None.

        is_lowest: True if this node is the lowest member of its ring.
        """
        need = _greatest([measured, self._kept]) if now < self._kept_until else measured
        if need.least > choice.token and choice.token < LONGEST_TOKEN:
            return TimeoutChoice(choice.lowerings, min(need.token, LONGEST_TOKEN), need.cause, need.measured, need.peer)
        lower = _next_lower(choice)
        waited = now - self._chosen_at
        if lower == choice.token or waited < self.quiet / 2:
            return None
        if need.token > lower:
            return TimeoutChoice(choice.lowerings, choice.token, need.cause, need.measured, need.peer)
        if is_lowest and self._quorate and waited >= self.quiet and choice.lowerings < MAX_LOWERINGS:
            return TimeoutChoice(choice.lowerings + 1, lower)
        return None


def _next_lower(choice: TimeoutChoice) -> float:
    """Return the timeout after the next lowering.

    Version 0.4.0 chose more than STALL_TOKEN for stalls. Its steps stop at STALL_TOKEN, because a node that still sees
    stalls would object to a step below it, and so keep the longer timeout.
    """
    is_too_long = choice.cause is Cause.STALL and choice.token > STALL_TOKEN
    floor = STALL_TOKEN if is_too_long else DEFAULT_TOKEN
    return max(floor, _round_up(LOWERING * choice.token))


def _greatest(needs: list[Need]) -> Need:
    return max(needs, key=lambda need: need.least)


def _round_up(seconds: float) -> float:
    """Round up to a tenth of a second."""
    return math.ceil(round(seconds * 10, 6)) / 10
