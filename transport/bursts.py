"""Counts the bursts of messages that other members did not receive.

A burst is a group of messages that this node multicasts together and that needs more than one datagram. Some packet
filters drop datagrams that are sent as a batch (transport/link/trains.py). Such a filter drops the whole burst, whereas
random loss seldom affects the first message.

A burst therefore counts as lost if a member is still missing its first message after a full token rotation. The burst
is ignored if that member is also missing an earlier message.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from transport.ids import NodeId


@dataclass(slots=True)
class Bursts:
    """Counts the multicast bursts sent and lost since startup. Only one burst is tracked at a time.

    sent:   for each member, the number of bursts whose arrival was checked.
    lost:   for each member, the number of checked bursts that did not arrive.
    losses: the sum of `lost`.
    size:   the size of the last lost burst, in bytes.
    """

    sent: dict[NodeId, int] = field(default_factory=dict)
    lost: dict[NodeId, int] = field(default_factory=dict)
    losses: int = 0
    size: int = 0
    _first: int = 0  # seq of the first message of the burst in progress, or 0
    _bytes: int = 0
    _visits: int = 0  # token visits until the burst in progress can be evaluated

    def start_ring(self) -> None:
        """Forget the burst in progress, because the messages of a new ring are numbered from 1."""
        self._first = 0

    def on_sent(self, first: int, frames: list[bytes], datagram: int, after_token: bool) -> None:
        """Start tracking the messages in `frames` as a burst.

        Do nothing if they fit into one datagram, or if another burst is already being tracked.

        first:       the sequence number of the first message.
        datagram:    the capacity of one datagram, in bytes.
        after_token: True if some messages are sent after the token, so the next member may receive the token first.
        """
        if self._first == 0 and (size := sum(map(len, frames))) > datagram:
            self._first, self._bytes, self._visits = first, size, 2 if after_token else 1

    def on_token(self, members: tuple[NodeId, ...], me: NodeId, arus: list[int]) -> None:
        """Check which members have received the tracked burst, now that the token has returned.

        arus: for each member, the sequence number up to which it has received all messages.
        """
        if self._first == 0:
            return
        self._visits -= 1
        if self._visits:
            return
        for node, aru in zip(members, arus, strict=True):
            if node == me or aru < self._first - 1:
                continue
            self.sent[node] = self.sent.get(node, 0) + 1
            if aru < self._first:
                self.lost[node] = self.lost.get(node, 0) + 1
                self.losses += 1
                self.size = self._bytes
        self._first = 0
