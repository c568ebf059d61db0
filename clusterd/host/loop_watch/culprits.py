"""Identifies the code that blocked the loop, and keeps bounded statistics."""

from __future__ import annotations

import asyncio
import sys
import threading
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from types import CodeType, FrameType
from typing import Any

Stack = tuple[tuple[CodeType, int], ...]
"""The code and line number of each frame, starting with the outermost frame."""

MAX_CULPRITS = 32
"""Maximum number of functions that are counted separately. All others are counted together."""
_SHOWN = 4  # frames per line
_WAITING = ("threading.py", "queue.py", "thread.py")  # an idle thread's innermost frame is in one of these files
_ROOT = f"{Path(__file__).resolve().parents[3]}/"
_OURS = tuple(f"{_ROOT}{package}/" for package in ("clusterd", "cfs", "quorum", "transport"))


@dataclass(slots=True)
class Culprit:
    """A function that blocked the event loop. All durations are in seconds.

    where:    names the callback or task. Alternatively, it shows the line that was running and its call stack.
    times:    number of times the function blocked the loop.
    computed: the part of `total` during which the loop's thread was running on a CPU.
    """

    where: str
    times: int = 0
    total: float = 0.0
    computed: float = 0.0
    longest: float = 0.0

    def add(self, times: int, total: float, computed: float, longest: float) -> None:
        self.times += times
        self.total += total
        self.computed += computed
        self.longest = max(self.longest, longest)


class Culprits:
    """Keeps statistics on the functions that blocked the event loop.

    The worst MAX_CULPRITS functions each have their own entry. All others share one entry.
    """

    def __init__(self) -> None:
        self._by_key: dict[object, Culprit] = {}
        self._others = Culprit("others")
        self._logged = 0

    def add(self, key: object, where: str, seconds: float, computed: float) -> bool:
        """Record that a function blocked the event loop.

        Return True if the caller should log the incident. That is the case only when a function is newly added to the
        table, and at most MAX_CULPRITS times in total.
        """
        known = self._by_key.get(key)
        new = known is None and self._make_room(seconds)
        if new:
            known = self._by_key[key] = Culprit(where)
            self._logged += 1
        (known or self._others).add(1, seconds, computed, seconds)
        return new and self._logged <= MAX_CULPRITS

    def _make_room(self, seconds: float) -> bool:
        """Make room in the statistics table for a function that blocked the event loop for `seconds`.

        If the table is full, evict the entry whose longest blocking time is the shortest. Return False instead if all
        MAX_CULPRITS entries have blocked the loop for at least `seconds`.
        """
        if len(self._by_key) < MAX_CULPRITS:
            return True
        key, least = min(self._by_key.items(), key=lambda item: item[1].longest)
        if least.longest >= seconds:
            return False
        del self._by_key[key]
        self._others.add(least.times, least.total, least.computed, least.longest)
        return True

    def worst(self) -> list[Culprit]:
        """Return all functions, starting with the one that blocked the loop longest."""
        found = [*self._by_key.values(), *([self._others] if self._others.times else [])]
        return sorted(found, key=lambda culprit: -culprit.longest)


def stack_of(frame: FrameType | None, until: CodeType | None) -> Stack:
    """Return the call stack that ends at `frame`, outermost call first.

    until: a code object at which to cut off the stack. Its frame and all its callers are omitted.
    """
    found = []
    while frame is not None and frame.f_code is not until:
        found.append((frame.f_code, frame.f_lineno))
        frame = frame.f_back
    return tuple(reversed(found))


def describe_stack(stack: Stack) -> tuple[object, str]:
    """Return a key that identifies the responsible function, and the stack as text."""
    ours = [code for code, _ in stack if code.co_filename.startswith(_OURS)]
    return (ours or [stack[-1][0]])[-1], " < ".join(_place(*entry) for entry in reversed(stack[-_SHOWN:]))


def describe_callback(callback: Callable[..., Any]) -> tuple[object, str]:
    """Return the statistics key and a description for a callback. A task's step is named after its coroutine."""
    owner = getattr(callback, "__self__", None)
    named = owner.get_coro() if isinstance(owner, asyncio.Task) else callback
    name = getattr(named, "__qualname__", type(named).__qualname__)
    return name, name


def busy_threads() -> list[Stack]:
    """Return the stacks of all other threads that are not idle."""
    me = threading.get_ident()
    stacks = [stack_of(frame, None) for ident, frame in sys._current_frames().items() if ident != me]
    return [stack for stack in stacks if _file(stack[-1][0].co_filename) not in _WAITING]


def describe_thread(stack: Stack) -> tuple[object, str]:
    """Return the statistics key and a description for a thread that blocked the loop by holding the GIL."""
    key, where = describe_stack(stack)
    return ("thread", key), f"another thread that held the interpreter lock: {where}"


def describe_collector(generation: int) -> tuple[object, str]:
    """Return the statistics key and a description for a garbage collector pause."""
    return f"gc {generation}", f"the garbage collector, generation {generation}"


def _file(path: str) -> str:
    """Return the file name in a path. This avoids pathlib, which is too slow here."""
    return path[path.rfind("/") + 1 :]


def _place(code: CodeType, line: int) -> str:
    path = code.co_filename
    short = path.removeprefix(_ROOT) if path.startswith(_OURS) else _file(path)
    return f"{code.co_qualname} ({short}:{line})"
