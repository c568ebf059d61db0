"""Formats counts, lists, sizes, durations and times for people. Commands, pages and logs share these functions."""

from __future__ import annotations

import re
import time
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from clusterd.control.responses.status import Node

_NUMBERS = ("none", "one", "two", "three", "four", "five", "six", "seven", "eight", "nine", "ten", "eleven", "twelve")
_TIME_UNITS = (("d", 86400), ("h", 3600), ("min", 60), ("s", 1))
_CONTROLS = {code: f"\\x{code:02x}" for code in (*range(0x20), *range(0x7F, 0xA0))} | {9: "\\t", 10: "\\n", 13: "\\r"}


def number_word(count: int) -> str:
    return _NUMBERS[count] if count < len(_NUMBERS) else str(count)


def plural(count: int, noun: str, nouns: str = "") -> str:
    """Return a count with its noun, such as `1 vote` or `2 votes`.

    nouns: the plural form, if it is irregular.
    """
    return f"{count} {noun if count == 1 else nouns or f'{noun}s'}"


def join_names(names: Sequence[str], last: str = " and ", *, limit: int = 5, shown: int = 3) -> str:
    """Join names into a list such as `n1, n2 and n3`.

    With more than `limit` names, only the first `shown` are listed, followed by the number of remaining names.
    """
    if len(names) > limit:
        return f"{', '.join(names[:shown])} and {len(names) - shown} more"
    return last.join(filter(None, (", ".join(names[:-1]), *names[-1:])))


def join_first(items: Sequence[object], limit: int = 10) -> str:
    """Return the first `limit` items as a comma-separated list, which ends in `...` if there are more."""
    return ", ".join(map(str, items[:limit])) + (", ..." if len(items) > limit else "")


def label_list(noun: str, items: Sequence[object], limit: int = 10) -> str:
    """Return a noun followed by a list of items, such as `guest 100` or `guests 100, 101`.

    Long lists are shortened as in `join_first`.
    """
    return f"{noun}{'s' * (len(items) != 1)} {join_first(items, limit)}"


def format_ids(numbers: Iterable[int], empty: str = "-") -> str:
    """Return all numbers as a comma-separated list, or `empty` if there are none."""
    return ", ".join(map(str, numbers)) or empty


def format_size(count: float, smallest: str = "B") -> str:
    """Format a number of bytes, for example as `812 B` or `1.2 KiB`.

    smallest: the unit name to use for sizes below 1 KiB.
    """
    for unit in (smallest, "KiB", "MiB", "GiB"):
        if abs(count) < 1024:
            return f"{count:.0f} {unit}" if unit == smallest else f"{count:.1f} {unit}"
        count /= 1024
    return f"{count:.1f} TiB"


def format_percent(share: float) -> str:
    """Format a fraction as a percentage, such as `2 %`. Any value above zero is shown as at least `1 %`."""
    return f"{max(1.0, share * 100):.0f} %" if share else "0 %"


def format_milliseconds(seconds: float) -> str:
    """Format a short duration, such as `0.21 ms` or `12 ms`."""
    value = seconds * 1000
    return f"{value:.0f} ms" if value >= 9.95 or value == round(value) else f"{value:.2g} ms"


def format_age(seconds: float) -> str:
    """Format a duration rounded to its largest unit, such as `3 d`."""
    unit, span = next((one for one in _TIME_UNITS if seconds >= one[1]), _TIME_UNITS[-1])
    return f"{max(0.0, seconds) / span:.0f} {unit}"


def format_duration(seconds: float, space: str = " ") -> str:
    """Format a duration with its two largest units, such as `3 d 4 h`.

    space: the separator between a number and its unit.
    """
    parts, left = [], max(0, int(seconds))
    for unit, span in _TIME_UNITS:
        count, left = divmod(left, span)
        if count:
            parts.append(f"{count}{space}{unit}")
    return " ".join(parts[:2]) or f"0{space}s"


def parse_duration(text: str) -> float:
    """Convert `90`, `90s`, `10m`, `2h` or `1d` to seconds. Raises ValueError."""
    found = re.fullmatch(r"([0-9]{1,6})([smhd]?)", text)
    if found is None or int(found[1]) == 0:
        raise ValueError("expected a duration such as 10m, 2h or 1d")
    return float(int(found[1]) * {unit[0]: span for unit, span in _TIME_UNITS}[found[2] or "s"])


def parse_seconds(text: str) -> float:
    """Convert a number of seconds, which may have a fraction. Raises ValueError unless it is within an hour."""
    try:
        value = float(text)
    except ValueError:
        value = 0.0
    if not 0 < value <= 3600:
        raise ValueError("expected a number of seconds, greater than 0 and at most 3600")
    return value


def format_moment(then: float, clock: str = "%H:%M") -> str:
    """Format a Unix time as a local time such as `11:29`. Include the date unless it is today.

    clock: the strftime format to use if the date is today.
    """
    local = time.localtime(then)
    return time.strftime(clock if local[:3] == time.localtime()[:3] else "%Y-%m-%d %H:%M", local)


def format_since(then: float | None) -> str:
    """Return a suffix for a problem's text, such as ` (since 11:29)`, or "" if the start time is unknown."""
    return f" (since {format_moment(then)})" if then else ""


def is_asleep(node: Node) -> bool:
    """Return True if a node is off on purpose, and the cluster does not count on its vote."""
    return node["mode"] == "sleeping" and not (node["online"] or node["votes"] or node["local"])


def is_missing(node: Node) -> bool:
    """Return True if a node is offline although it should be a member."""
    return not node["online"] and not is_asleep(node)


def suggest_waking(nodes: Iterable[Node]) -> str:
    """Return a phrase with the commands that wake the sleeping ones of these nodes, or "" if none sleeps."""
    commands = [f"`clusterctl node wake {node['name']}`" for node in nodes if is_asleep(node)]
    return f"first run {join_names(commands)}" if commands else ""


def describe_presence(node: Node) -> str:
    """Return `online`, `offline` or `sleeping` for a node, with its mode or the trouble with its disk."""
    if why := None if node["online"] else node["gives_way"]:
        return f"offline: disk {'failed' if why == 'disk_failed' else 'recovering'}"
    if is_asleep(node):
        return "sleeping"
    mode = {"maintenance": ", maintenance", "sleeping": ", sleep mode"}.get(node["mode"], "")
    return ("online" if node["online"] else "responds too slowly" if node["too_slow"] else "offline") + mode


def printable(text: str) -> str:
    """Escape control characters, which a terminal would interpret."""
    return text.translate(_CONTROLS)
