"""Simulates the clocks of a machine: a monotonic one, and the wall clock based on it."""

from __future__ import annotations

from tests.sim.clock import Clock

EPOCH = 1_700_000_000  # Unix seconds of the wall clocks at the start
READING = 1e-5  # seconds between two readings of a clock for the same input


class MachineClock:
    """The clocks of a machine, with their own offset and rate. They go back only if the whole machine is restored."""

    def __init__(self, clock: Clock, offset: float, rate: float) -> None:
        self._clock = clock
        self._offset = offset
        self._rate = rate
        self._latest = 0.0
        self._stepped = 0.0  # seconds by which the wall clock was stepped
        self._readings = 0  # for the current input
        self.was_stepped = False  # since the last input

    def now(self) -> float:
        now = self._offset + self._clock.now * self._rate
        if now > self._latest:
            self._latest = now
        return self._latest

    def start_input(self) -> None:
        """Record that the process starts to handle an input."""
        self._readings = 0
        self.was_stepped = False

    def read(self) -> float:
        """Read the clock as a process does while it handles an input: each further reading is a little later."""
        now = self.now()
        if self._readings:
            self._latest = now = now + READING
        self._readings += 1
        return now

    def wall(self) -> float:
        """Return the wall clock in Unix seconds."""
        return EPOCH + self._stepped + self.now()

    def date(self) -> int:
        """Return the wall clock in whole Unix seconds."""
        return int(self.wall())

    def true_time(self, reading: float) -> float:
        """Return the time of the run at which this clock shows `reading`."""
        return (reading - self._offset) / self._rate

    def set_reading(self, reading: float) -> None:
        """Set the reading to a deadline, to remove rounding errors of the conversion to true time and back."""
        self._latest = reading

    def set_rate(self, rate: float) -> None:
        """Let the clock run at another speed from now on."""
        self._offset, self._rate = self.now() - self._clock.now * rate, rate

    def step(self, seconds: float) -> None:
        """Step the wall clock, forward or back."""
        self._stepped += seconds
        self.was_stepped = True

    def restore(self, reading: float) -> None:
        """Continue from the moment at which the clock showed `reading`."""
        self._latest = reading
        self._offset = reading - self._clock.now * self._rate
