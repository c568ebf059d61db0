"""Calls functions at regular intervals on an event loop."""

from __future__ import annotations

from collections.abc import Callable
from functools import wraps
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from asyncio import AbstractEventLoop, TimerHandle


class Repeater:
    """Runs actions periodically until `stop` cancels all of them. An action may itself call `stop`."""

    def __init__(self, loop: AbstractEventLoop) -> None:
        self._loop = loop
        self._timers: dict[Callable[[], None], TimerHandle] = {}

    @property
    def running(self) -> bool:
        """True from the first call of `every` until `stop`."""
        return bool(self._timers)

    def every(self, seconds: float, action: Callable[[], object], first: float | None = None) -> None:
        """Call `action` at intervals of `seconds`, even if an earlier call raised an exception.

        If the event loop falls behind, the missed calls are skipped.

        first: the delay before the first call, in seconds; one interval by default. If it is 0, the first call is made
               before this method returns.
        """

        @wraps(action)  # the loop watch reports slow callbacks by name
        def run() -> None:
            self._timers[run] = self._loop.call_later(seconds, run)
            action()

        if first == 0:
            run()
        else:
            self._timers[run] = self._loop.call_later(seconds if first is None else first, run)

    def stop(self) -> None:
        """Cancel all actions. `every` may be called again afterwards."""
        for timer in self._timers.values():
            timer.cancel()
        self._timers.clear()
