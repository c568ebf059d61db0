"""Formats values for pages: times, durations, sizes. Templates use these functions as filters."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Any

from markupsafe import Markup, escape

from clusterd.text import describe_presence, format_duration, format_milliseconds, format_moment, format_size, is_asleep

UNKNOWN = "-"
_NO_BREAK, _CLOCK = "\N{NO-BREAK SPACE}", "%H:%M:%S"


def with_unit(number: str, unit: str) -> str:
    """Join a number and its unit with a non-breaking space."""
    return f"{number}{_NO_BREAK}{unit}"


def plain_time(then: float, dated: bool = True) -> str:
    """Format a time as plain text, including the date unless it is today.

    dated: False to omit the date, because a heading already shows it.
    """
    return format_moment(then, _CLOCK) if dated else time.strftime(_CLOCK, time.localtime(then))


def clock_time(then: float | None, dated: bool = True) -> Markup:
    """Return a time as HTML, with the date if it is not today. A tooltip shows the exact time.

    dated: False if a heading already shows the date.
    """
    if then is None:
        return Markup(UNKNOWN)
    local = time.localtime(then)
    shown = plain_time(then, dated)
    exact = time.strftime("%Y-%m-%d %H:%M:%S %Z", local)
    machine = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(then))
    return Markup('<time datetime="{}" title="{}">{}</time>').format(machine, exact, shown)


def duration(seconds: float | None) -> str:
    """Return a duration with its two largest units, such as `3 d 4 h` or `5 min`."""
    return UNKNOWN if seconds is None else format_duration(seconds, _NO_BREAK)


def age(seconds: float) -> str:
    """Return how long ago something was, in its largest unit, such as `9 h`."""
    for unit, length in (("d", 86400), ("h", 3600)):
        if seconds >= 2 * length:
            return with_unit(f"{seconds // length:.0f}", unit)
    return with_unit(f"{max(0.0, seconds) // 60:.0f}", "min")


def countdown(until: float, now: float) -> str:
    """Format the time left before `until` as minutes and seconds, in the same way as static/live.js."""
    minutes, seconds = divmod(max(0, round(until - now)), 60)
    return f"{minutes}:{seconds:02}"


def milliseconds(seconds: float | None) -> str:
    """Format a short duration, such as a latency, in milliseconds."""
    return UNKNOWN if seconds is None else format_milliseconds(seconds).replace(" ", _NO_BREAK)


def link_speed(megabits: int) -> str:
    """Format the speed of a network interface. The argument is in Mbit/s."""
    return f"{megabits / 1000:g} Gbit/s" if megabits >= 1000 else f"{megabits} Mbit/s"


def size(count: float | None) -> str:
    """Format a number of bytes with a binary unit, such as KiB."""
    return UNKNOWN if count is None else format_size(count, "bytes").replace(" ", _NO_BREAK)


def percent(fraction: float | None) -> str:
    return UNKNOWN if fraction is None else with_unit(f"{fraction * 100:.0f}", "%")


def with_code(text: str) -> Markup:
    """Convert text to HTML, rendering the parts between backticks as code."""
    parts = text.split("`")
    marked = [Markup("<code>{}</code>").format(part) if place % 2 else escape(part) for place, part in enumerate(parts)]
    return Markup("").join(marked)


FILTERS: dict[str, Callable[..., Any]] = {
    "clock_time": clock_time,
    "duration": duration,
    "age": age,
    "countdown": countdown,
    "milliseconds": milliseconds,
    "size": size,
    "percent": percent,
    "presence": describe_presence,
    "asleep": is_asleep,
    "with_code": with_code,
}
