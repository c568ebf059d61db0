"""Reads the clock once for each input to a core, and detects jumps of the wall clock.

All work caused by one input must use the same timestamp. For example, a wall clock jump triggers a key renewal just
before the input is processed. If the renewal read the clock again, it would get a later timestamp than the input.
Sessions established by that input would then appear to be older than the new keys.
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
        """Take the first reading of both clocks.

        clock:   a function that returns the time on the clock that the cores use.
        wall:    a function that returns Unix time.
        on_jump: called when the wall clock has jumped, with the size of the jump in seconds. At that point, `self.now`
                 already holds the time of the new input.
        """
        self._clock = clock
        self._wall = wall
        self._on_jump = on_jump
        self.now = clock()
        """The time of the last input."""
        self._offset = wall() - self.now

    def start_input(self) -> float:
        """Read the clock and return the timestamp for a new input.

        If the wall clock has jumped, call `on_jump` first, so that it runs before the core encrypts another packet.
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
