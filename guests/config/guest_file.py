"""Reads and writes a guest's configuration file, `nodes/NODE/qemu-server/VMID.conf`, as uninterpreted lines."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from contextlib import suppress

from clusterd.paths import guests_folder
from guests.config.syntax import parse_flag, parse_number, split_properties

DEFAULT_MEMORY = 512  # MiB
MAX_MEMORY = 1 << 24  # MiB


def guest_path(node: str, vmid: int) -> str:
    return f"{guests_folder(node)}/{vmid}.conf"


def renumbering_lock(old: int | str) -> str:
    """Return the first line of a guest's file while its volumes may still have the VMID `old`."""
    return f"lock: renumber-{old}\n"


def parse_owners(vmlist: str) -> dict[int, str]:
    """Return the owner of each VM, from the text of the special file `.vmlist`."""
    listed = json.loads(vmlist).get("ids", {})
    return {int(vmid): guest["node"] for vmid, guest in listed.items() if guest["type"] == "qemu"}


def read_keys(text: str) -> dict[str, str]:
    """Return the keys and values above the first `[section]`. A line without a colon is a key with an empty value."""
    keys = {}
    for line in map(str.strip, text.splitlines()):
        if line.startswith("["):
            break
        if line and not line.startswith("#"):
            key, _, value = line.partition(":")
            keys[key] = value.strip()
    return keys


def format_keys(keys: Mapping[str, object]) -> str:
    return "".join(f"{key}: {value}\n" for key, value in sorted(keys.items()))


def snapshot_names(text: str) -> list[str]:
    """Return the snapshot names in a guest's file: all section names except `PENDING` and `special:*`."""
    names = re.findall(r"^\[([^\]\n]+)\]", text, re.M)
    return [name for name in names if name != "PENDING" and not name.startswith("special:")]


def is_set(keys: Mapping[str, str], key: str) -> bool:
    """Return True if a key such as `onboot` is on. An invalid value counts as off."""
    with suppress(ValueError):
        return parse_flag(keys.get(key, "0"))
    return False


def parse_memory(text: str) -> int:
    """Return the value of the key `memory` in MiB. Raises ValueError."""
    return parse_number(split_properties(text, "current").get("current", ""), 16, MAX_MEMORY)


def memory_of(keys: Mapping[str, str]) -> int | None:
    """Return a guest's memory in MiB, or None if the value is invalid."""
    with suppress(ValueError):
        return parse_memory(keys.get("memory", str(DEFAULT_MEMORY)))
    return None
