"""Reads and writes `ha/maintenance`, the file that suspends fencing and automatic restarts in the whole cluster."""

from __future__ import annotations

from typing import NamedTuple

from guests.config.guest_file import format_keys, read_keys
from guests.config.syntax import parse_number

MAX_WINDOW = 86400


class Window(NamedTuple):
    """A maintenance window.

    seconds: its length, which each node counts on its own clock.
    since:   the Unix time at which it was opened. It is only shown, and decides nothing.
    """

    seconds: int
    since: int

    @property
    def text(self) -> str:
        return format_keys(self._asdict())


def parse_window(text: str) -> Window:
    """Parse the file. An empty or invalid text is a window of 0 seconds."""
    keys = read_keys(text)
    try:
        seconds = parse_number(keys.get("seconds", ""), 1, MAX_WINDOW)
        return Window(seconds, parse_number(keys.get("since", ""), 0, 1 << 33))
    except ValueError:
        return Window(0, 0)
