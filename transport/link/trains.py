"""Detects packet filters that drop trains of datagrams.

A train is a batch of equally sized datagrams that is passed to the kernel in one system call (GSO). Firewalls on both
hosts treat it as one long packet. A rule that drops long packets therefore drops all data. Pings and path MTU probes
still get through, because they are sent one by one.

The receiving kernel also merges datagrams into trains (GRO) before they reach its packet filter. This node turns GRO
off for a while if it has had to request retransmission of most messages. Random loss of a few percent is not enough to
trigger this.

A path is checked only after data has been lost. The peer must have missed several bursts of messages
(transport/bursts.py), amounting to at least half of those sent. The check sends a train of probes that is as long as
the last lost burst. If three such trains in a row are lost, the path switches to sending datagrams one by one. Trains
are tried again after RETRY_INTERVAL seconds. If a train does arrive, the losses have another cause, and further checks
of the path back off exponentially.

One path is checked at a time. Once a path is found to drop trains, the same is assumed of all other paths that lose
bursts, until they have been checked.
"""

from __future__ import annotations

from collections.abc import Iterable
from math import inf

MAX_DATAGRAMS = 64  # the kernel's UDP_MAX_SEGMENTS since Linux 4.18
MAX_BYTES = 65_000  # leaves room for all headers in the largest IP packet
PROBES = 4  # datagrams in a probe train that the peer answers; one answer proves that the train has arrived
RETRY_INTERVAL = 60.0  # seconds until a path that drops trains is checked again, and minimum time between two checks
MAX_PER_MINUTE = 6  # limit on probe trains, for all paths together
_LOST_BURSTS = 3  # lost bursts after which a path may be checked
_MAX_MISSES = 3
_LOSING = 1.0  # seconds of continuous losses after which received datagrams are no longer merged
_LOSS_GAP = 0.5  # seconds without a loss after which losses are no longer continuous
_RETRY_MAX = 3600.0  # longest time in seconds between two checks, or until received datagrams are merged again


def split_trains(batch: list[bytes]) -> Iterable[list[bytes]]:
    """Split a batch for one destination into runs that can each be sent in one call.

    All datagrams in a run have the same size, except that the last may be shorter.
    """
    run: list[bytes] = []
    size = total = 0
    for data in batch:
        length = len(data)
        if run and (length > size or len(run[-1]) < size or len(run) == MAX_DATAGRAMS or total + length > MAX_BYTES):
            yield run
            run, total = [], 0
        if not run:
            size = length
        run.append(data)
        total += length
    if run:
        yield run


def cut_train(train: bytes, segment: int) -> list[bytes]:
    """Split `train` into its datagrams. All but the last have `segment` bytes."""
    return [train[at : at + segment] for at in range(0, len(train), segment)]


def is_one_call(train: bytes, segment: int) -> bool:
    """Return True if `train` is small enough to send in one system call, as datagrams of `segment` bytes."""
    return len(train) <= min(MAX_BYTES, MAX_DATAGRAMS * segment)


def train_length(size: int, payload: int) -> int:
    """Return how many datagrams of `payload` bytes are needed to imitate a burst of `size` bytes.

    The result is limited to what one system call can send, and is at least 1.
    """
    return max(1, min(size // payload + 2, MAX_DATAGRAMS, MAX_BYTES // payload))


class TrainCheck:
    """Tracks whether a path delivers trains: batches of datagrams that are sent in one system call (GSO).

    Trains are assumed to get through until data is lost on the path.
    """

    __slots__ = (
        "_due",
        "_first",
        "_lost",
        "_misses",
        "_next_at",
        "_pause",
        "_sent",
        "_sent_at",
        "passing",
        "size",
        "tested_at",
    )

    def __init__(self) -> None:
        self.passing = True
        self.size = 0  # bytes in the last lost burst
        self.tested_at = -inf  # when the last probe train was sent
        self._due = False  # a check is in progress or waiting for its turn
        self._next_at = -inf  # the earliest time for the next check
        self._pause = RETRY_INTERVAL  # doubles if a check finds nothing; reset if none was needed for _RETRY_MAX
        self._first = 0  # id of the first probe in the last probe train
        self._sent_at: float | None = None  # when that train was sent, while it is unanswered
        self._misses = 0
        self._sent = self._lost = 0  # bursts when losses were last evaluated

    @property
    def in_progress(self) -> bool:
        """True while a check is in progress. Until it ends, no ping should be skipped."""
        return self._sent_at is not None or self._misses > 0

    def restart(self) -> None:
        """Discard earlier results and assume that trains get through. Call this when the route or the MTU changes."""
        self.passing, self._due = True, False
        self._next_at, self._sent_at, self._misses = -inf, None, 0

    def on_bursts_lost(self, sent: int, lost: int, size: int, now: float) -> None:
        """Schedule a check of this path if at least half of the recent bursts were lost and no check ran recently.

        sent, lost: the total numbers of multicast bursts that were sent and lost (transport/bursts.py).
        size:       the size of the last lost burst, in bytes.
        """
        if lost - self._lost < _LOST_BURSTS:
            return
        most = 2 * (lost - self._lost) >= sent - self._sent
        self._sent, self._lost = sent, lost
        if most and self.passing and now >= self._next_at:
            self._due, self.size = True, size

    def is_due(self, now: float, wait: float, answered: float) -> bool:
        """Check whether the last batch of probes was lost, and return True if another should be sent now.

        wait:     how many seconds to wait for an answer.
        answered: the time at which the newest answered ping was sent.
        """
        if not self.passing and now >= self._next_at:
            self._due = True
        sent_at = self._sent_at
        if sent_at is not None and now - sent_at >= wait:
            if answered >= sent_at:  # only the train was lost, not everything
                self._misses += 1
            if answered >= sent_at or now - sent_at >= 4 * wait:
                self._sent_at = None
            if self._misses >= (_MAX_MISSES if self.passing else 1):
                self._finish(False, now + RETRY_INTERVAL)
        return self._due and self._sent_at is None

    def assume_dropped(self, now: float) -> None:
        """Assume that this path drops trains, because another path does. Send datagrams singly until it is checked."""
        if self.passing:
            self._finish(False, now)

    def on_sent(self, first: int, now: float) -> None:
        """Record that a batch of probes is being sent. `first` is the number of its first probe."""
        self._first, self._sent_at, self.tested_at = first, now, now

    def on_acked(self, number: int, now: float) -> None:
        """Handle the answer to probe `number`."""
        if 0 <= number - self._first < PROBES and self._sent_at is not None:
            if not self.passing or now - self._next_at > _RETRY_MAX:
                self._pause = RETRY_INTERVAL
            self._finish(True, now + self._pause)
            self._pause = min(2 * self._pause, _RETRY_MAX)

    def _finish(self, passing: bool, next_at: float) -> None:
        self.passing, self._due = passing, False
        self._next_at, self._sent_at, self._misses = next_at, None, 0


class MergeCheck:
    """Decides whether the kernel may merge the datagrams that this node receives."""

    __slots__ = ("_first_requested", "_lost_at", "_pause", "_received", "_retry_at", "_since", "merging", "requested")

    def __init__(self) -> None:
        self.merging = True
        self.requested = 0
        self._since = self._lost_at = -inf  # start of the current losses, and the last one
        self._first_requested = self._received = 0  # both totals at the start of the current losses
        self._pause = RETRY_INTERVAL
        self._retry_at = -inf  # when merging was or will be turned on again

    def update(self, requested: int, received: int, now: float) -> bool:
        """Turn `merging` off during heavy loss, and on again after a pause. Return True if it has changed.

        requested: the total number of retransmissions that this node has requested.
        received:  the total number of messages that it has received, including retransmissions.
        """
        before, self.requested = self.requested, requested
        if not self.merging and now >= self._retry_at:
            self.merging, self._lost_at = True, -inf
            return True
        if requested == before or not self.merging:
            return False
        if now - self._lost_at > _LOSS_GAP:
            self._since, self._first_requested, self._received = now, before, received
        self._lost_at = now
        if now - self._since < _LOSING:
            return False
        if 2 * (requested - self._first_requested) < received - self._received:
            self._lost_at = -inf  # most messages arrive on the first try, so the next losses are judged on their own
            return False
        if now - self._retry_at > _RETRY_MAX:  # merging has worked for so long that this is a new problem
            self._pause = RETRY_INTERVAL
        self.merging, self._retry_at = False, now + self._pause
        self._pause = min(2 * self._pause, _RETRY_MAX)
        return True
