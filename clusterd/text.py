"""Writes numbers, lists of names and the states of nodes as words."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from clusterd.control.responses.status import Node

_NUMBERS = ("none", "one", "two", "three", "four", "five", "six", "seven", "eight", "nine", "ten", "eleven", "twelve")


def number_word(count: int) -> str:
    return _NUMBERS[count] if count < len(_NUMBERS) else str(count)


def join_names(names: Sequence[str], last: str = " and ") -> str:
    """Return `n1, n2 and n3`, or the first three names and the number of other names if there are more than five."""
    if len(names) > 5:
        return f"{', '.join(names[:3])} and {len(names) - 3} more"
    return last.join(filter(None, (", ".join(names[:-1]), names[-1])))


def describe_presence(node: Node) -> str:
    """Return whether a node is online, and the reason if it stays outside the ring because of its disk."""
    if node["online"]:
        return "online"
    why = node.get("gives_way")
    return "offline" if why is None else f"offline: disk {'failed' if why == 'disk_failed' else 'recovering'}"


def parse_duration(text: str) -> float:
    """Convert `90`, `90s`, `10m`, `2h` or `1d` to seconds. Raises ValueError."""
    found = re.fullmatch(r"([0-9]{1,6})([smhd]?)", text)
    if found is None or int(found[1]) == 0:
        raise ValueError("expected a duration such as 10m, 2h or 1d")
    return float(int(found[1]) * {"": 1, "s": 1, "m": 60, "h": 3600, "d": 86400}[found[2]])
