"""Reads the clock once for each input, and detects jumps of the wall clock.

All work that one input causes must use the same timestamp. Otherwise, when a wall clock jump triggers a key renewal,
later packets could get an earlier timestamp than the renewal. Their sessions would then look older than the new keys.
"""

from __future__ import annotations

from collections.abc import Callable

JUMP = 0.25
"""A wall clock change of more than this many seconds counts as a jump. On a machine restored from a snapshot, the clock
is usually off by more than that."""


class InputClock:
    """Provides the time of each input to a core."""

    __slots__ = ("_clock", "_offset", "_on_jump", "_wall", "now")

    def __init__(self, clock: Callable[[], float], wall: Callable[[], float], on_jump: Callable[[float], None]) -> None:
        """clock:   returns the time on the cores' clock.
        wall:    returns Unix time.
        on_jump: called with the size of a wall clock jump in seconds. `now` is then the time of the next input.
        """
        self._clock = clock
        self._wall = wall
        self._on_jump = on_jump
        self.now = clock()
        """The time of the last input."""
        self._offset = wall() - self.now

    def start_input(self) -> float:
        """Return the time of a new input. Report a wall clock jump first, before the core seals any packet.

        Gradual clock adjustments are too small to count as jumps.
        """
        self.now = now = self._clock()
        offset = self._wall() - now
        if abs(offset - self._offset) > JUMP:
            # Read both again, because a pause of this process between the two readings looks like a jump.
            self.now = now = self._clock()
            offset = self._wall() - now
        jump, self._offset = offset - self._offset, offset
        if abs(jump) > JUMP:
            self._on_jump(jump)
        return now
