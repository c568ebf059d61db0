"""Provides a CLOCK_BOOTTIME timer for the event loop, accurate to tens of microseconds.

Event loop timers have a resolution of one millisecond: libuv fires a 0.3 ms timer immediately and a 0.6 ms timer after
1.1 ms. The ring waits for fractions of a millisecond, so such timers would make it either spin or run late. A kernel
timer (timerfd_create(2)) is precise, and the loop can watch its file descriptor. With CLOCK_BOOTTIME, the timer keeps
counting while the machine is suspended.
"""

from __future__ import annotations

import asyncio
import ctypes
import os
import struct
import time
from collections.abc import Callable
from functools import partial

_TFD_TIMER_ABSTIME = 1
_NS = 1_000_000_000
_ITIMERSPEC = struct.Struct("llll")  # seconds and nanoseconds of the interval, and of the deadline

_libc = ctypes.CDLL(None, use_errno=True)
_settime = ctypes.PyDLL(None).timerfd_settime  # PyDLL keeps the interpreter lock, because the call does not block

clock: Callable[[], float] = partial(time.clock_gettime, time.CLOCK_BOOTTIME)
"""Returns CLOCK_BOOTTIME in seconds. It keeps counting during suspend, so quorum verdicts still expire."""


class Alarm:
    """Calls `callback` from the event loop once the most recently set deadline has passed.

    Raises OSError if the kernel cannot provide a timer.
    """

    __slots__ = ("_callback", "_descriptor", "_loop")

    def __init__(self, loop: asyncio.AbstractEventLoop, callback: Callable[[], None]) -> None:
        self._descriptor: int = _libc.timerfd_create(time.CLOCK_BOOTTIME, os.O_NONBLOCK | os.O_CLOEXEC)
        if self._descriptor < 0:
            code = ctypes.get_errno()
            raise OSError(code, f"timerfd_create: {os.strerror(code)}")
        self._loop = loop
        self._callback = callback
        loop.add_reader(self._descriptor, self._on_ready)

    def set(self, when: float) -> None:
        """Set the deadline to `when`, in CLOCK_BOOTTIME seconds.

        If `when` is in the past, the callback runs in the next iteration of the loop.
        """
        # Zero would disable the timer, and a negative value is invalid.
        sec, nsec = divmod(max(1, int(when * _NS)), _NS)
        _settime(self._descriptor, _TFD_TIMER_ABSTIME, _ITIMERSPEC.pack(0, 0, sec, nsec), None)

    def close(self) -> None:
        """Stop the timer. This must be called only once."""
        self._loop.remove_reader(self._descriptor)
        os.close(self._descriptor)

    def _on_ready(self) -> None:
        try:
            os.read(self._descriptor, 8)
        except BlockingIOError:  # the deadline was changed after the timer fired
            return
        self._callback()
