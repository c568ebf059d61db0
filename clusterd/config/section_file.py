"""Parses and edits Proxmox VE's files of sections, such as storage.cfg.

A section is a line `KIND: NAME`, followed by indented lines `KEY VALUE`.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import NamedTuple

_HEADER = re.compile(r"([a-z0-9]+):\s*(\S+)\s*")


class Section(NamedTuple):
    """A section of a file such as storage.cfg. A key without a value has the value `1`."""

    kind: str
    name: str
    values: dict[str, str]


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


def replace_section(text: str, name: str, new: Section | None) -> str:
    """Return a file in which `new` takes the place of the section `name`, or follows the others if there is none.

    new: None removes the section. All other sections and all comments stay as they are.
    """
    lines, pending, is_inside = list[str](), format_sections([new] if new else []), False
    for line in text.splitlines():
        if line.strip() and not line.lstrip().startswith("#"):
            if not line[0].isspace():
                is_inside = (header := _HEADER.fullmatch(line)) is not None and header[2] == name
            if is_inside:
                lines, pending = lines + pending.splitlines(), ""
                continue
        lines.append(line)
    if lines == text.splitlines() and (new is None or not pending):
        return text
    kept = "\n".join(lines).strip("\n")
    return "\n".join(filter(None, [kept and f"{kept}\n", pending]))
