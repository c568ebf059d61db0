"""Limits the time that the event loop spends on clients before it serves the ring again.

Without a shared limit, many clients together could keep the loop busy until this node misses its turn on the ring.
Read-only clients share one time budget, which pauses after each turn. The pauses are needed because any local user may
connect, and the daemon usually has real-time priority. All other clients share a second budget, which has no pauses.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import Callable

TURN = 0.0003
"""Seconds after which a turn ends, once the running callback has returned."""
READERS_REST = 4.0
"""Ratio of pause to turn for clients that may only read. They get at most a fifth of the loop's time."""
_CHARGE = 0.001  # seconds assumed for a request that continues outside the budget
_MIN_PAUSE = 0.001  # the resolution of the event loop's timers


class TimeBudget:
    """Runs queued callbacks in order, for one short turn in each iteration of the event loop.

    rest:  the pause after each turn, as a multiple of the turn's duration.
    clock: returns the time in seconds.
    """

    def __init__(
        self, loop: asyncio.AbstractEventLoop, rest: float, clock: Callable[[], float] = time.monotonic
    ) -> None:
        self._loop = loop
        self._rest = rest
        self._clock = clock
        self._waiting: deque[Callable[[], object]] = deque()
        self._scheduled = False
        self._free_at = 0.0  # the next turn must not begin earlier
        self._charged = 0.0  # additional seconds that count as part of the current turn

    def call_soon(self, callback: Callable[[], object]) -> None:
        """Run `callback` after all waiting callbacks, but never before this method returns."""
        self._waiting.append(callback)
        if not self._scheduled:
            self._schedule()

    def charge_turn(self) -> None:
        """End the current turn, and add a fixed amount to the time that it has used.

        The added time accounts for work that the running callback has started, but that runs outside this budget.
        """
        self._charged += _CHARGE

    def _schedule(self) -> None:
        self._scheduled = True
        pause = self._free_at - self._clock()
        if pause > 0:
            self._loop.call_later(max(pause, _MIN_PAUSE), self._run_turn)
        else:
            self._loop.call_soon(self._run_turn)

    def _run_turn(self) -> None:
        began = now = self._clock()
        self._charged = 0.0
        while self._waiting and now - began + self._charged < TURN:
            self._waiting.popleft()()
            now = self._clock()
        early = max(0.0, self._free_at - began)  # the loop rounds its timers; the next pause makes up for it
        self._free_at = now + early + self._rest * (now - began + self._charged)
        self._scheduled = False
        if self._waiting:
            self._schedule()
