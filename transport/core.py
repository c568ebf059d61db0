"""Defines the interface that every core implements, and helpers for cores.

A core is synchronous Python without I/O. Its input is bytes and the time; its output is bytes, events and one deadline.
It never reads a clock or imports asyncio, socket, os, random or threading. Every core has these methods:

    receive...(..., now)          processes one input; nothing a peer sends can make it raise
    poll_transmit(now)            returns the next thing to send, or None
    next_event()                  returns the next event for the layer above, or None
    next_timeout()                returns the next deadline (in seconds on the caller's clock), or None
    handle_timeout(now)           must be called once that deadline has passed

Times are CLOCK_BOOTTIME seconds in the daemon and virtual seconds in the simulator. The caller also supplies random
bytes, as a `Callable[[int], bytes]`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Protocol

Entropy = Callable[[int], bytes]


class Log(Protocol):
    """The logger passed to a core. The daemon and the simulator each have their own."""

    def debug(self, event: str, **fields: Any) -> Any: ...
    def info(self, event: str, **fields: Any) -> Any: ...
    def warning(self, event: str, **fields: Any) -> Any: ...
    def error(self, event: str, **fields: Any) -> Any: ...


class SilentLog:
    """A Log that discards every line, for tests and benchmarks."""

    def debug(self, event: str, **fields: Any) -> None: ...
    def info(self, event: str, **fields: Any) -> None: ...
    def warning(self, event: str, **fields: Any) -> None: ...
    def error(self, event: str, **fields: Any) -> None: ...


def earliest(*times: float | None) -> float | None:
    """Return the earliest of the given deadlines, or None if all of them are None."""
    found: float | None = None
    for time in times:  # a loop, because min() is slower and this runs after every datagram
        if time is not None and (found is None or time < found):
            found = time
    return found


def sooner(first: float | None, second: float | None) -> float | None:
    """Return the earlier of two deadlines, like `earliest`, but faster."""
    return second if first is None or (second is not None and second < first) else first


class Timers:
    """Tracks the named deadlines of one core.

    The deadlines are kept in a dict, which is faster than a heap because there are only a few of them.
    """

    __slots__ = ("_due",)

    def __init__(self) -> None:
        self._due: dict[str, float] = {}

    def set(self, name: str, when: float) -> None:
        self._due[name] = when

    def cancel(self, *names: str) -> None:
        for name in names:
            self._due.pop(name, None)

    def get(self, name: str) -> float | None:
        return self._due.get(name)

    def next(self) -> float | None:
        return min(self._due.values()) if self._due else None

    def expired(self, now: float) -> list[str]:
        """Remove and return the names of the timers due at `now`, sorted by deadline, then by name.

        The fixed order makes simulations reproducible.
        """
        due = sorted((when, name) for name, when in self._due.items() if now >= when)
        for _, name in due:
            del self._due[name]
        return [name for _, name in due]
