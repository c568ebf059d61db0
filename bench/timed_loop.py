"""An event loop that remembers its longest callback, measured in processor time.

While a callback runs, the daemon passes no token. Unlike a latency, its processor time does not include the time in
which other processes have the processor. It does include garbage collections that the callback triggers.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from functools import partial
from typing import Any

import uvloop

Callback = Callable[..., Any]


class TimedLoop(uvloop.Loop):
    """Times the steps of tasks, timers, readers, and the input of the local socket. That costs about 2 us each."""

    def __init__(self) -> None:
        super().__init__()
        self._longest_time = 0
        self._longest_name = ""

        # uvloop's `call_at` calls `call_later`. The numbers are the positions of the callbacks in the arguments.
        for name, position in (("call_soon", 0), ("call_soon_threadsafe", 0), ("call_later", 1), ("add_reader", 1)):
            setattr(self, name, partial(self._schedule, getattr(self, name), position))
        setattr(self, "create_unix_server", partial(self._serve, self.create_unix_server))  # noqa: B010

    def take_longest(self) -> tuple[int, str]:
        """Return the nanoseconds and the name of the longest callback since the last call."""
        found = self._longest_time, self._longest_name
        self._longest_time = 0
        self._longest_name = ""
        return found

    def _schedule(self, method: Callback, position: int, *arguments: Any, **options: Any) -> Any:
        return method(*arguments[:position], self._run_timed, *arguments[position:], **options)

    def _serve(self, method: Callback, make_protocol: Callable[[], asyncio.Protocol], **options: Any) -> Any:
        return method(lambda: _TimedProtocol(self, make_protocol()), **options)

    def _run_timed(self, callback: Callback, *arguments: Any) -> None:
        began = time.thread_time_ns()
        callback(*arguments)
        took = time.thread_time_ns() - began
        if took > self._longest_time:
            self._longest_time = took
            self._longest_name = _name_of(callback)


class _TimedProtocol:
    """Stands in for a protocol, whose own methods cannot be replaced if it is compiled."""

    def __init__(self, loop: TimedLoop, protocol: asyncio.Protocol) -> None:
        self._protocol = protocol
        self.data_received = partial(loop._run_timed, protocol.data_received)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._protocol, name)


def _name_of(callback: Callback) -> str:
    owner = getattr(callback, "__self__", None)
    if isinstance(owner, asyncio.Task):
        return getattr(owner.get_coro(), "__qualname__", "a task")
    return f"{type(owner).__name__}.{getattr(callback, '__name__', callback)}"
