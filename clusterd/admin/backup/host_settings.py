"""Removes settings from a backup's corosync.conf that would give the backup's author privileges on the new host."""

from __future__ import annotations

from collections.abc import Iterator

from clusterd.config.draft import ConfigDraft
from clusterd.config.parser import Section
from clusterd.config.sections import SECTIONS, Root, SectionModel

_SECTIONS = {"totem", "interface", "nodelist", "node", "quorum", "logging", "store", "system"}
"""The sections that are restored. Others, such as `uidgid` and `web`, grant rights."""
_TEXTS = {"cluster_name", "cluster_uuid", "name", "auto_tie_breaker_node"}
"""The keys with free text that are restored. Others, such as `keyfile`, may name a path, a command or a user."""


def without_host_settings(draft: ConfigDraft) -> tuple[bytes, tuple[str, ...]]:
    """Return the configuration text with only the allowed settings, and the removed settings as `PATH: VALUE`."""
    removed: set[int] = set()
    settings = tuple(_find_others(draft.root, Root, "", removed))
    lines = (line for number, line in enumerate(draft.text.split(b"\n"), 1) if number not in removed)
    return b"\n".join(lines), settings


def _find_others(section: Section, model: type[SectionModel], prefix: str, lines: set[int]) -> Iterator[str]:
    """Yield the settings in a section that are not allowed, and add their line numbers to `lines`."""
    for key in section.keys:
        field = model.model_fields.get(key.name)
        if field is None or (field.annotation is str and not field.metadata and key.name not in _TEXTS):
            lines.add(key.line)
            yield f"{prefix}{key.name}: {key.value}"
    for below in section.sections:
        if below.name in _SECTIONS and (inner := SECTIONS.get(model, {}).get(below.name)):
            yield from _find_others(below, inner, f"{prefix}{below.name}.", lines)
        else:
            lines.update(range(below.line, below.end + 1))
            yield from (f"{path}.{key.name}: {key.value}" for path, key in below.walk(prefix + below.name))
