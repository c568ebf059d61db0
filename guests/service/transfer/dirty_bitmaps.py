"""Uses QEMU's dirty bitmaps to track the blocks that a guest has changed since its disks were last copied.

Each version of a disk copy has a random id, called its generation. A bitmap's name contains a generation and the id of
the node that stores the copy. The bitmap is valid only while that node's copy still has this generation.

qcow2 images store their bitmaps persistently. Other volumes lose them when QEMU exits.
Source: QEMU's docs/interop/bitmaps.rst.
"""

from __future__ import annotations

import secrets
from collections.abc import Collection, Iterable
from typing import Any

from clusterd.client import Failed
from guests.config.devices import DISK_KEY
from guests.qemu.instance import Instance
from guests.service.transfer.disk_transfer import read_nodes

_PREFIX = "copy-"
BLOCK = 64 << 10  # bytes; the cluster size of the images that carry the changes


def tracked_keys(keys: Iterable[str]) -> list[str]:
    """Return the keys of the disks that get bitmaps.

    The EFI variables and the TPM's state are small, and always copied whole. The latter is not written through QEMU.
    """
    return list(filter(DISK_KEY.fullmatch, keys))


def new_generation() -> str:
    return secrets.token_hex(8)


def bitmap_name(node: int, generation: str) -> str:
    return f"{_PREFIX}{node}-{generation}"


async def plan_tracking(instance: Instance, keys: Collection[str], node: int, generation: str) -> list[dict[str, Any]]:
    """Return the QMP `transaction` actions that add a dirty bitmap to each disk in `keys`."""
    nodes, actions = await read_nodes(instance), []
    for key in tracked_keys(keys):
        stores = nodes[key]["image"].get("format-specific", {}).get("data", {}).get("compat") == "1.1"
        bitmap = {"node": key, "name": bitmap_name(node, generation), "granularity": BLOCK}
        actions.append(
            {"type": "block-dirty-bitmap-add", "data": {**bitmap, "persistent": stores and not nodes[key]["ro"]}}
        )
    return actions


async def start_tracking(instance: Instance, keys: Collection[str], node: int, generation: str) -> None:
    await instance.execute("transaction", {"actions": await plan_tracking(instance, keys, node, generation)})


async def read_changes(instance: Instance, keys: Collection[str], node: int) -> dict[str, dict[str, int]]:
    """Return how many bytes of each disk have changed since it was copied to `node`.

    Each version of the copy has an id, called its generation. The result is generation -> disk key -> bytes.
    A generation is included only if every disk has a valid dirty bitmap for it.
    """
    nodes, prefix = await read_nodes(instance), bitmap_name(node, "")
    found: dict[str, dict[str, int]] = {}
    keys = tracked_keys(keys)
    for key in keys:
        for bitmap in nodes[key].get("dirty-bitmaps", ()):
            if bitmap.get("name", "").startswith(prefix) and bitmap["recording"] and not bitmap.get("inconsistent"):
                found.setdefault(bitmap["name"].removeprefix(prefix), {})[key] = bitmap["count"]
    return {generation: counts for generation, counts in found.items() if len(counts) == len(keys)}


async def read_counts(instance: Instance, keys: Iterable[str], name: str) -> dict[str, int]:
    """Return the bytes that the bitmap `name` marks on each disk. Raises Failed if one has no such bitmap."""
    nodes, counts = await read_nodes(instance), {}
    for key in keys:
        found = [one["count"] for one in nodes[key].get("dirty-bitmaps", ()) if one.get("name") == name]
        if not found:
            raise Failed("QEMU has lost its list of changed blocks")
        counts[key] = found[0]
    return counts


async def stop_tracking(instance: Instance, node: int, keep: str = "") -> None:
    """Remove the dirty bitmaps that track changes since the disks were copied to `node`.

    keep: the version id (generation) of a copy whose bitmaps are kept.
    """
    for key, described in (await read_nodes(instance)).items():
        for name in (bitmap.get("name", "") for bitmap in described.get("dirty-bitmaps", ())):
            if name.startswith(bitmap_name(node, "")) and name != bitmap_name(node, keep):
                await instance.attempt("block-dirty-bitmap-remove", {"node": key, "name": name})
