"""Reads and writes `ha/maintenance`, the file that pauses HA: no guest is fenced or restarted automatically."""

from __future__ import annotations

from typing import NamedTuple

from clusterd.text import parse_duration
from guests.config.guest_file import format_keys, read_keys
from guests.config.syntax import parse_number

MAX_HA_PAUSE = 86400  # seconds
OTHER_FENCING = "If you use Pacemaker, DLM or sbd, they are not paused and still fence nodes"


class HaPause(NamedTuple):
    """An HA pause.

    seconds: its length, which each node counts on its own clock.
    since:   the Unix time at which it began. It is only shown, and decides nothing.
    """

    seconds: int
    since: int

    @property
    def text(self) -> str:
        return format_keys(self._asdict())


def parse_length(text: str) -> int:
    """Parse the length of a new pause, such as `30m`, into seconds. Raises ValueError."""
    if (seconds := parse_duration(text)) > MAX_HA_PAUSE:
        raise ValueError("expected at most 1d")
    return int(seconds)


def parse_pause(text: str) -> HaPause:
    """Parse the file. An empty or invalid text is a pause of 0 seconds."""
    keys = read_keys(text)
    try:
        seconds = parse_number(keys.get("seconds", ""), 1, MAX_HA_PAUSE)
        return HaPause(seconds, parse_number(keys.get("since", ""), 0, 1 << 33))
    except ValueError:
        return HaPause(0, 0)
