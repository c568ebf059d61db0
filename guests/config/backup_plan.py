"""Reads and writes `ha/backups/VMID`, which says when a guest is backed up and which backups are kept. No I/O."""

from __future__ import annotations

import re
import time
from collections.abc import Iterable
from typing import NamedTuple

from guests.config.guest_file import format_keys, read_keys
from guests.config.syntax import parse_number, require_match, split_properties

DEFAULT_TIME = "02:00"
DEFAULT_KEEP = "7"
MAX_LISTED = 500
"""The number of backups that a node lists for each storage."""
_PERIODS = {"last": "%F %T", "hourly": "%F %H", "daily": "%F", "weekly": "%G %V", "monthly": "%Y %m", "yearly": "%Y"}
_FIRST_SUNDAY = 3 * 86400  # Unix time


class BackupPlan(NamedTuple):
    """The schedule of a guest's backups.

    every: seconds between two backups.
    at:    the local time of one of them, as HH:MM. A weekly backup is made on Sunday.
    keep:  see `parse_keep`.
    """

    storage: str
    every: int
    at: str = DEFAULT_TIME
    keep: str = DEFAULT_KEEP

    @property
    def text(self) -> str:
        return format_keys(self._asdict())

    def last_due(self, now: float) -> float:
        """Return the latest Unix time, up to `now`, at which a backup was due."""
        hours, minutes = map(int, self.at.split(":"))
        return now - (now + time.localtime(now).tm_gmtoff - _FIRST_SUNDAY - 3600 * hours - 60 * minutes) % self.every

    def find_expired(self, times: Iterable[int]) -> set[int]:
        """Return the Unix times of the backups that no rule keeps. The newest one is always kept."""
        ordered = sorted(times)
        kept: set[int] = set()
        for period, count in parse_keep(self.keep).items():
            newest = {time.strftime(_PERIODS[period], time.localtime(made)): made for made in ordered}
            kept.update(list(newest.values())[-count:])
        return set(ordered) - kept


def parse_keep(text: str) -> dict[str, int]:
    """Parse `7` for the last seven backups, or `daily=7,monthly=6` for the newest of each period. Raises ValueError."""
    given = split_properties(text, "last")
    if not given or given.keys() - _PERIODS.keys():
        raise ValueError(f"expected a number, or a list such as daily=7,monthly=6 of {', '.join(_PERIODS)}")
    return {period: parse_number(count, 1, 10_000) for period, count in given.items()}


def parse_time(text: str) -> str:
    """Check a time of day. Raises ValueError."""
    if not re.fullmatch(r"([01]?\d|2[0-3]):[0-5]\d", text, re.ASCII):
        raise ValueError("expected a time such as 02:30")
    return text


def parse_plan(text: str) -> BackupPlan:
    """Parse a guest's file. Raises ValueError."""
    keys = read_keys(text)
    keep = keys.get("keep", DEFAULT_KEEP)
    parse_keep(keep)  # only to check it
    storage = require_match(r"[\w.-]{1,80}", keys.get("storage", ""))
    every = parse_number(keys.get("every", ""), 1, 1 << 40)
    at = parse_time(keys.get("at", DEFAULT_TIME))
    return BackupPlan(storage, every, at, keep)
