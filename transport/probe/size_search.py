"""Finds the largest datagram that gets through a path, by trying several sizes in each round.

A size counts as too large if it is lost repeatedly while a smaller datagram arrives. Each round therefore includes a
size that is known to work. A round without any answer is ignored, because the other host may just be busy.

For example, with an upper limit of 1500 bytes, it takes 12 rounds to find a path MTU of exactly 1400 bytes.
"""

from __future__ import annotations

SIZES_PER_ROUND = 8
TRIES = 3
"""The number of tries before a size counts as too large. TRIES_LOSSY applies instead if the path loses packets."""
TRIES_LOSSY = 10
MAX_UNANSWERED = 6
"""Consecutive unanswered rounds after which the search gives up. Each waits up to twice as long as the previous one."""


class SizeSearch:
    """Searches for the largest datagram size that gets through a path.

    largest_passed:   the largest size known to get through.
    largest_possible: the largest size that has not been ruled out.

    Invariant between calls: largest_passed <= largest_possible.
    """

    def __init__(self, good: int, high: int, lossy: bool) -> None:
        self.largest_passed = good
        self.largest_possible = self._upper_limit = max(good, high)
        self._tries = TRIES_LOSSY if lossy else TRIES
        self._tried = 0
        self._round: list[int] = []
        self._unanswered = 0

    @property
    def is_done(self) -> bool:
        return self.largest_passed >= self.largest_possible or self.is_silent

    @property
    def is_silent(self) -> bool:
        """True if the search has given up because nothing came back. In that case, the result is unknown."""
        return self._unanswered >= MAX_UNANSWERED

    @property
    def result(self) -> int | None:
        """The largest datagram size that gets through, or None if it is unknown."""
        return None if self.is_silent else self.largest_passed

    @property
    def wait_factor(self) -> int:
        """The factor by which the answer timeout is multiplied in this round."""
        return 1 << max(0, self._unanswered - 1)

    def next_sizes(self) -> list[int]:
        """Return the datagram sizes to try in the next round, or [] when the search is finished.

        Call this once the timeout for the previous round's answers has expired.
        """
        if self.is_done:
            return []
        left = [size for size in self._round if size > self.largest_passed]
        if self._unanswered:
            self._tried -= 1  # a round without any answer proves nothing
        if left and self._tried >= self._tries:
            self.largest_possible = left[0] - 1
            if self.is_done:
                return []
            left = []
        if not left:
            span = self.largest_possible - self.largest_passed
            parts = min(span, SIZES_PER_ROUND)
            left = [self.largest_passed + span * part // parts for part in range(1, parts + 1)]
            self._tried = 0
        self._round = left
        self._tried += 1
        self._unanswered += 1
        return [self.largest_passed, *left, self.largest_passed]

    def on_passed(self, size: int) -> None:
        """Record that a datagram of `size` bytes arrived. If that size had been ruled out, widen the search again."""
        self._unanswered = 0
        if size > self.largest_possible:
            self.largest_possible = self._upper_limit
        self.largest_passed = max(self.largest_passed, min(size, self.largest_possible))
