"""Reads and edits datacenter.cfg, the file with the options that Proxmox VE uses on all nodes.

Each line has the form `OPTION: VALUE`. Some values consist of properties: `migration: type=secure,network=10.1.0.0/24`.
An edit changes only the line of its option. All other lines, comments and properties stay as they are.
"""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Mapping

LEAST_ID, MAX_ID = 100, 999_999_999
"""The range of guest numbers that Proxmox VE accepts."""
_LINE = re.compile(r"([^\s:#][^\s:]*):\s*(.*?)\s*")
_FIRST = {"migration": "type", "replication": "type"}  # option -> its property whose name can be omitted


def find_errors(text: str) -> list[str]:
    """Return an error message for each invalid line of datacenter.cfg."""
    errors = []
    for number, line in enumerate(text.splitlines(), 1):
        found = _LINE.fullmatch(line)
        if found is None and line.strip() and not line.lstrip().startswith("#"):
            errors.append(f"line {number}: expected `OPTION: VALUE`")
        elif found is not None and found[1] in _CHECKS:
            properties = read_properties(line, found[1])
            errors += [f"line {number}: {error}" for error in _CHECKS[found[1]](properties)]
    return errors


def read_properties(text: str, option: str) -> dict[str, str]:
    """Return the properties of an option, or {} if the option is not set. If it is set twice, the last line wins."""
    values = [found[2] for line in text.splitlines() if (found := _LINE.fullmatch(line)) and found[1] == option]
    properties = {}
    for part in values[-1].split(",") if values else ():
        name, equals, value = part.strip().partition("=")
        if name:
            properties.update({name: value} if equals else {_FIRST.get(option, name): name})
    return properties


def set_properties(text: str, option: str, wanted: Mapping[str, str]) -> str:
    """Set these properties of an option, and return the new text. A property with an empty value is removed."""
    properties = {name: value for name, value in {**read_properties(text, option), **wanted}.items() if value}
    new = f"{option}: {','.join(f'{name}={value}' for name, value in properties.items())}"
    lines = text.splitlines(keepends=True)
    places = [place for place, line in enumerate(lines) if (found := _LINE.fullmatch(line)) and found[1] == option]
    if places:
        last = lines[places[-1]]
        lines[places[-1]] = new + last[len(last.rstrip("\r\n")) :] if properties else ""
        if not properties:
            lines = [line for place, line in enumerate(lines) if place not in places]
    elif properties:
        if lines and not lines[-1].endswith("\n"):
            lines[-1] += "\n"
        lines.append(f"{new}\n")
    return "".join(lines)


def _check_migration(properties: Mapping[str, str]) -> list[str]:
    errors = []
    if properties.get("type", "secure") not in ("secure", "insecure"):
        errors.append("the migration type must be secure or insecure")
    try:
        ipaddress.ip_network(properties.get("network", "0.0.0.0/0"))
    except ValueError:
        errors.append(f"{properties['network']} is not a network such as 10.1.0.0/24")
    return errors


def _check_numbers(properties: Mapping[str, str]) -> list[str]:
    given = {"lower": str(LEAST_ID), "upper": str(MAX_ID), **properties}
    if not all(
        given[name].isascii() and given[name].isdigit() and len(given[name]) < 12 for name in ("lower", "upper")
    ):
        return ["the limits for guest IDs must be numbers"]
    if not LEAST_ID <= int(given["lower"]) < int(given["upper"]) <= MAX_ID + 1:
        return [f"the lower limit must be at least {LEAST_ID} and less than the upper one"]
    return []


_CHECKS = {"migration": _check_migration, "next-id": _check_numbers}
