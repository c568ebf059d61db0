"""Reads and changes the config_version in a configuration's text, and compares texts regardless of their version."""

from __future__ import annotations

from clusterd.config.parser import Key, Section, parse, split_value


def with_version(text: bytes, version: int) -> bytes:
    """Return the configuration text with its config_version set to `version`.

    All nodes produce the same result, byte for byte. A text without a totem section is returned unchanged.
    """
    totem, key = _place(text)
    if totem is None:
        return text
    lines = text.split(b"\n")
    if key is None:  # a missing key means 0
        lines.insert(totem.line, b"  config_version: %d" % version)
    else:
        before, _, after = split_value(lines[key.line - 1])
        lines[key.line - 1] = b"%s%d%s" % (before, version, after)
    return b"\n".join(lines)


def version_of(text: bytes) -> int:
    """Return the config_version of a text; 0 if it is missing or not a number."""
    _, key = _place(text)
    return int(key.value) if key is not None and key.value.isdecimal() else 0


def increment_version(text: bytes) -> bytes:
    """Return the text with the next config_version."""
    return with_version(text, version_of(text) + 1)


def equal_except_version(one: bytes, other: bytes) -> bool:
    """Return True if two texts are equal except for their version."""
    return with_version(one, 0) == with_version(other, 0)


def _place(text: bytes) -> tuple[Section | None, Key | None]:
    """Return the first `totem` section and the effective (last) `config_version` key. Either may be None."""
    sections = parse(text, []).named("totem")
    keys = [key for section in sections for key in section.keys if key.name == "config_version"]
    return (sections[0] if sections else None), (keys[-1] if keys else None)
