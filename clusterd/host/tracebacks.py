"""Formats tracebacks for the log: without the values of variables, and bounded in size and frequency."""

from __future__ import annotations

import re
import sys
import time
import traceback
from collections.abc import Callable, Hashable, MutableMapping
from typing import Any

REPEAT = 60.0
"""Seconds for which an error from the same line of code is only counted."""
MAX_PLACES = 20
"""The number of lines of code that can cause a traceback within REPEAT. All further ones count as one."""
MAX_LINES, MAX_COLUMNS = 120, 300

_INPUT = re.compile(r"input_value=.*")  # pydantic quotes the invalid request, which may contain a password


class Tracebacks:
    """A structlog processor that turns an event's exception or traceback text into a list of lines.

    It reads the field `exc_info` or `traceback`, and stores the lines in `traceback`.

    drop: the exception to raise so that structlog discards an event.
    """

    def __init__(self, drop: type[BaseException], clock: Callable[[], float] = time.monotonic) -> None:
        self._drop = drop
        self._clock = clock
        self._logged: dict[Hashable, float] = {}  # place -> time
        self._omitted = 0

    def __call__(self, _logger: Any, _method: str, event: MutableMapping[str, Any]) -> MutableMapping[str, Any]:
        error, text = event.pop("exc_info", None), event.pop("traceback", None)
        if error is True:
            error = sys.exception()
        if isinstance(error, BaseException):
            frames = [(frame.f_code, line) for frame, line in traceback.walk_tb(error.__traceback__)]
            self._admit((type(error), *frames[-1:]))
            text = "".join(traceback.format_exception(error))
        elif text:
            self._admit(event["event"])
        else:
            return event
        if self._omitted:
            event["omitted_tracebacks"], self._omitted = self._omitted, 0
        event["traceback"] = _shorten(_INPUT.sub("...]", text).splitlines())
        return event

    def _admit(self, place: Hashable) -> None:
        """Drop the event if an error from the same place in the code has been logged recently."""
        now = self._clock()
        self._logged = {one: at for one, at in list(self._logged.items()) if now < at + REPEAT}
        if place not in self._logged and len(self._logged) >= MAX_PLACES:
            place = None
        if place in self._logged:
            self._omitted += 1
            raise self._drop
        self._logged[place] = now


def _shorten(lines: list[str]) -> list[str]:
    """Shorten a long traceback by omitting its middle lines.

    Each line is truncated to MAX_COLUMNS, and its control characters are replaced.
    """
    if len(lines) > MAX_LINES:
        half = MAX_LINES // 2
        lines = [*lines[:half], f"... {len(lines) - 2 * half} lines omitted ...", *lines[-half:]]
    return ["".join(c if c.isprintable() else "?" for c in line[:MAX_COLUMNS]) for line in lines if line.strip()]
