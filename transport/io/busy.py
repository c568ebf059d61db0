"""Keeps polling for a while after each packet instead of letting the event loop sleep.

Waking a process takes longer than delivering a message, especially under a hypervisor. A host with a spare processor
can avoid this delay. For a configured time after each packet, a callback keeps rescheduling itself, so the loop never
sleeps. The callback yields the processor, so other processes with the same real-time priority can still run.
"""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Callable
from typing import Generic, TypeVar

_Batch = TypeVar("_Batch")


class BusyPoll(Generic[_Batch]):
    """Wraps the `receive` callback so that the event loop busy-polls after each batch of datagrams.

    seconds: how long to keep polling; must be positive.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop, seconds: float, receive: Callable[[_Batch], None]) -> None:
        self._loop = loop
        self._seconds = seconds
        self._receive = receive
        self._until = 0.0
        self._polling = False

    def __call__(self, batch: _Batch) -> None:
        self._receive(batch)
        self._until = time.monotonic() + self._seconds
        if not self._polling:
            self._polling = True
            self._loop.call_soon(self._poll_again)

    def _poll_again(self) -> None:
        self._polling = time.monotonic() < self._until and not self._loop.is_closed()
        if self._polling:
            os.sched_yield()
            self._loop.call_soon(self._poll_again)
