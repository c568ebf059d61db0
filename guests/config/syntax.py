"""Parses the two constructs common to Proxmox VE's configuration files: property lists and sections.

property list: `virtio=BC:24:11:00:00:01,bridge=vmbr0`
section:       a line `KIND: NAME`, followed by indented lines `KEY VALUE`
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import NamedTuple

_HEADER = re.compile(r"([a-z0-9]+):\s*(\S+)\s*")
_TRUE, _FALSE = ("1", "on", "yes", "true"), ("0", "off", "no", "false")


class Section(NamedTuple):
    """A section of a file such as storage.cfg. A key without a value has the value `1`."""

    kind: str
    name: str
    values: dict[str, str]


def split_properties(text: str, first: str = "") -> dict[str, str]:
    """Parse a comma-separated list of `NAME=VALUE` properties into a dictionary. Raises ValueError if it is invalid.

    first: the property name to assume for a value that has no `NAME=`.
    """
    found: dict[str, str] = {}
    for part in filter(None, map(str.strip, text.split(","))):
        name, equals, value = part.partition("=")
        if not equals:
            name, value = first, part
        if not name or name in found:
            raise ValueError(f"unexpected {part[:40]!r}")
        found[name] = value
    return found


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


def parse_sections(text: str) -> list[Section]:
    """Return the sections of a file. Comments, and lines outside any section, are skipped."""
    sections: list[Section] = []
    values: dict[str, str] = {}
    for line in text.splitlines():
        words = line.split(maxsplit=1)
        if not words or words[0].startswith("#"):
            continue
        if line[0].isspace():
            values[words[0]] = words[1].strip() if words[1:] else "1"
            continue
        values = {}
        if header := _HEADER.fullmatch(line):
            sections.append(Section(header[1], header[2], values))
    return sections


def format_sections(sections: Iterable[Section]) -> str:
    return "\n".join(
        f"{one.kind}: {one.name}\n" + "".join(f"\t{key} {value}\n" for key, value in one.values.items())
        for one in sections
    )
