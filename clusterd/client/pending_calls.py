"""Keeps the calls of an asynchronous connection until each has its answer, or has reached its deadline."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Mapping
from math import inf
from typing import Any, NamedTuple

Answer = asyncio.Future[Mapping[str, Any]]

_SHORTEST_WAIT = 0.001  # seconds; the resolution of uvloop's timers


class _Call(NamedTuple):
    answer: Answer
    deadline: float


class PendingCalls:
    """The calls that wait for an answer, by request id. All deadlines are seconds on the monotonic clock.

    The calls share one timer, which most of them need not touch. A timer for each would be a large part of their cost.
    """

    def __init__(self) -> None:
        self._calls: dict[int, _Call] = {}
        self._timer: asyncio.TimerHandle | None = None
        self._timer_at = inf

    def __len__(self) -> int:
        return len(self._calls)

    def add(self, ident: int, deadline: float) -> Answer:
        """Return a future for the answer to this request. It raises TimeoutError at the deadline."""
        answer: Answer = asyncio.get_running_loop().create_future()
        self._calls[ident] = _Call(answer, deadline)
        if deadline < self._timer_at:
            self._set_timer(deadline)
        return answer

    def discard(self, ident: int) -> None:
        """Forget a call whose caller no longer waits."""
        self._calls.pop(ident, None)

    def on_answer(self, ident: int, message: Mapping[str, Any]) -> None:
        """Pass a message to the call that waits for it, if there is one."""
        call = self._calls.pop(ident, None)
        if call is not None and not call.answer.done():
            call.answer.set_result(message)

    def fail_all(self, error: Exception) -> None:
        """Raise this error in all waiting calls, and stop the timer."""
        for ident in list(self._calls):
            self._fail(ident, error)
        self._set_timer(inf)

    def _fail(self, ident: int, error: Exception) -> None:
        answer = self._calls.pop(ident).answer
        if not answer.done():
            answer.set_exception(error)

    def _set_timer(self, deadline: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = None
        self._timer_at = deadline
        if deadline < inf:
            delay = max(_SHORTEST_WAIT, deadline - time.monotonic())
            self._timer = asyncio.get_running_loop().call_later(delay, self._on_timer)

    def _on_timer(self) -> None:
        now = time.monotonic()
        for ident in [ident for ident, call in self._calls.items() if now >= call.deadline]:
            self._fail(ident, TimeoutError())
        self._set_timer(min((call.deadline for call in self._calls.values()), default=inf))
