"""Parses the values in Proxmox VE's configuration files, such as the list `virtio=BC:24:11:00:00:01,bridge=vmbr0`."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable

_TRUE = ("1", "on", "yes", "true")
_FALSE = ("0", "off", "no", "false")


def split_properties(text: str, first: str = "") -> dict[str, str]:
    """Parse a comma-separated list of `NAME=VALUE` properties into a dictionary. Raises ValueError if it is invalid.

    first: the property name to assume for a value that has no `NAME=`.
    """
    properties: dict[str, str] = {}
    for part in filter(None, map(str.strip, text.split(","))):
        name, equals, value = part.partition("=")
        if not equals:
            name = first
            value = part
        if not name or name in properties:
            raise ValueError(f"unexpected {part[:40]!r}")
        properties[name] = value
    return properties


def parse_flag(text: str) -> bool:
    """Parse a boolean: `1`, `on`, `yes` and `true` are True, and their opposites are False. Raises ValueError."""
    if text.lower() not in (*_TRUE, *_FALSE):
        raise ValueError(f"expected 0 or 1, not {text[:40]!r}")
    return text.lower() in _TRUE


def parse_number(text: str, low: int, high: int) -> int:
    """Parse an integer between `low` and `high`, inclusive. Raises ValueError."""
    if not (text.isascii() and text.isdigit() and len(text) < 20 and low <= int(text) <= high):
        raise ValueError(f"expected a whole number from {low} to {high}, not {text[:40]!r}")
    return int(text)


def require_match(pattern: str, text: str) -> str:
    """Return the text if it matches the regular expression completely. Raises ValueError."""
    if not re.fullmatch(pattern, text, re.ASCII):
        raise ValueError(f"{text[:80]!r} is not supported")
    return text


def refuse_others(given: Iterable[str], accepted: Collection[str] = ()) -> None:
    """Raise ValueError if a property is not among the accepted ones."""
    if others := [name for name in given if name not in accepted]:
        raise ValueError(f"the property {others[0][:40]} is not supported")
