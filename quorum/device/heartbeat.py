"""Measures the round-trip time to the arbiter, and decides how long a vote stays valid.

The arbiter may give its vote to other nodes 1.5 heartbeat intervals after this node's last message. This node therefore
counts a vote for at most 1.5 intervals after it *sent* the newest message that the arbiter has answered. This rule is
independent of network delay. It assumes only that the two clocks run at nearly the same rate (`CLOCKS`).

The heartbeat interval adapts to the round-trip time, so a distant arbiter gets a longer interval. A longer interval
takes effect only once the arbiter has confirmed it. A shorter one takes effect immediately, before the request is sent.
The median round-trip time is used, so a short pause of the arbiter has no effect.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Iterable

from quorum.device.types import SILENT_HEARTBEATS
from quorum.device.wire import MessageKind

SHORTEST, LONGEST = 1.0, 120.0
"""Limits of the heartbeat interval in seconds, as real arbiters enforce them."""
CLOCKS = 0.97
"""Allows for clock rates that differ by 1%, and for the delay until the vote is withdrawn."""
ROUND_TRIPS = 4.0
"""The minimum number of round trips in a heartbeat."""
GIVE_UP = 2.0
"""The number of heartbeats without an answer after which the connection is closed."""
_SAMPLES = 5
_MAX_WAITING = 256

REPLIES = {
    MessageKind.PREINIT: MessageKind.PREINIT_REPLY,
    MessageKind.INIT: MessageKind.INIT_REPLY,
    MessageKind.SET_OPTION: MessageKind.SET_OPTION_REPLY,
    MessageKind.ECHO_REQUEST: MessageKind.ECHO_REPLY,
    MessageKind.NODE_LIST: MessageKind.NODE_LIST_REPLY,
    MessageKind.HEURISTICS_CHANGE: MessageKind.HEURISTICS_CHANGE_REPLY,
}


def interval_for(round_trip: float) -> float:
    """Return the heartbeat interval for a round-trip time, both in seconds.

    Each possible interval is twice the previous one, up to LONGEST, so that the result seldom changes.
    """
    interval = SHORTEST
    while interval < ROUND_TRIPS * round_trip and interval < LONGEST:
        interval = min(2 * interval, LONGEST)
    return interval


class Heartbeat:
    """Tracks the heartbeat interval and the round trips of one connection to the arbiter.

    interval:   the heartbeat interval in seconds, which determines how long a vote stays valid.
    answered:   when this node sent the newest message that the arbiter has answered.
    samples:    the last measured round trips.
    """

    def __init__(self, now: float, samples: Iterable[float] = ()) -> None:
        """Start tracking a connection. `samples` are the round trips measured on the previous connection."""
        self.samples: deque[float] = deque(samples, maxlen=_SAMPLES)
        self.interval = interval_for(self.round_trip)
        self.answered = now
        self._measured_at = -math.inf
        self._waiting: deque[tuple[MessageKind, int, float]] = deque()
        self._requested = 0.0  # the longer interval that the arbiter has not confirmed yet

    @property
    def round_trip(self) -> float:
        """The median round trip in seconds (the lower median for an even count); 0.0 before the first sample."""
        return sorted(self.samples)[(len(self.samples) - 1) // 2] if self.samples else 0.0

    @property
    def valid_until(self) -> float:
        """The time until which a vote from this connection counts."""
        return self.answered + CLOCKS * SILENT_HEARTBEATS * self.interval

    @property
    def longest(self) -> float:
        """The interval in use, or a longer one that has been requested."""
        return max(self.interval, self._requested)

    @property
    def lost_at(self) -> float:
        """The time at which the connection counts as lost if no answer arrives."""
        return self.answered + GIVE_UP * self.longest

    def on_sent(self, kind: MessageKind, seq: int, now: float) -> None:
        if kind in REPLIES and len(self._waiting) < _MAX_WAITING:
            self._waiting.append((REPLIES[kind], seq, now))

    def on_reply(self, kind: MessageKind, seq: int | None, now: float) -> None:
        """Record a reply from the arbiter, which proves that it has also received all earlier messages."""
        position = next((i for i, waiting in enumerate(self._waiting) if waiting[:2] == (kind, seq)), None)
        if position is None:
            return
        for _ in range(position + 1):
            sent_at = self._waiting.popleft()[2]
        self.answered = max(self.answered, sent_at)
        is_immediate = kind in (MessageKind.ECHO_REPLY, MessageKind.PREINIT_REPLY)
        if is_immediate and sent_at >= self._measured_at:  # requests that waited together are one measurement
            self.samples.append(now - sent_at)
            self._measured_at = now

    def next_interval(self) -> float:
        """Return the heartbeat interval to request from the arbiter, or 0.0 if no request is needed."""
        wanted = interval_for(self.round_trip)
        if self._requested or wanted == self.interval:
            return 0.0
        if wanted < self.interval:
            if len(self.samples) < _SAMPLES or interval_for(2 * self.round_trip) >= self.interval:
                return 0.0
            self.interval = wanted
        else:
            self._requested = wanted
        return wanted

    def on_confirmed(self, interval: float) -> None:
        """Apply a longer heartbeat interval once the arbiter has confirmed it."""
        if self._requested and interval >= self._requested:
            self.interval, self._requested = self._requested, 0.0
