"""Reads single keys of the active configuration. set.py changes them."""

from __future__ import annotations

import difflib
import re
from typing import TypedDict

from clusterd.admin.shared.active_config import load_active_config
from clusterd.client import Client, NotFound
from clusterd.config.sections import SECTIONS, Root, SectionModel
from clusterd.config.timing import TOKEN_MS


class Setting(TypedDict):
    """A key of corosync.conf.

    value:   as written in the file; None if the key is not set.
    default: None if there is none, or if clusterd derives it from other settings.
    """

    key: str
    value: str | None
    default: str | None


def read_setting(client: Client, key: str) -> Setting:
    """Return the value and the default of a key such as `totem.token` or `nodelist.node.1.name`.

    Raises NotFound if there is no such key.
    """
    present = load_active_config(client, client.connect().node_id).flat
    defaults, section = list_defaults(nested=True), key.rpartition(".")[0]
    general = re.sub(r"\.\d+\.", ".", key)  # without the number of a node or link
    has_section = general == key or any(one.startswith(f"{section}.") for one in present)
    if key not in present and (general not in defaults or not has_section):
        similar = difflib.get_close_matches(key, [*present, *list_defaults()], n=1)
        hint = f"did you mean {similar[0]}?" if similar else "run `clusterctl config show`"
        raise NotFound(f"corosync.conf has no key {key}", hint)
    return {"key": key, "value": present.get(key), "default": defaults.get(general)}


def list_defaults(*, nested: bool = False) -> dict[str, str | None]:
    """Return the default value of each key in the top-level sections of corosync.conf.

    nested: if True, include the keys of subsections too.
    """
    found: dict[str, str | None] = {}

    def add(model: type[SectionModel], path: str) -> None:
        for name, section in SECTIONS.get(model, {}).items():
            for key, field in section.model_fields.items():
                found[f"{path}{name}.{key}"] = _format(field.default)
            if nested:
                add(section, f"{path}{name}.")

    add(Root, "")
    return found | {"totem.token": str(TOKEN_MS)}


def _format(value: object) -> str | None:
    if isinstance(value, bool):
        return "yes" if value else "no"
    return str(value) if isinstance(value, int | str) and value != "" else None
