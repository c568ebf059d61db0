"""Tracks the blocks that a guest has changed since each copy of its disks, with QEMU's dirty bitmaps.

A bitmap's name contains the node that has the copy, and the copy's generation. The bitmap is valid only while that node
has this generation. qcow2 images store their bitmaps; those of other volumes are lost when QEMU exits. Source: QEMU's
docs/interop/bitmaps.rst.
"""

from __future__ import annotations

import secrets
from collections.abc import Collection
from typing import Any

from guests.qemu.instance import Instance
from guests.service.disk_transfer import read_nodes

_PREFIX = "copy-"
_BLOCK = 64 << 10  # bytes; the cluster size of the images that carry the changes


def new_generation() -> str:
    return secrets.token_hex(8)


def bitmap_name(node: int, generation: str) -> str:
    return f"{_PREFIX}{node}-{generation}"


async def plan_tracking(instance: Instance, keys: Collection[str], node: int, generation: str) -> list[dict[str, Any]]:
    """Return the actions of a QMP `transaction` that start to track the changes of these disks."""
    nodes, actions = await read_nodes(instance), []
    for key in keys:
        stores = nodes[key]["image"].get("format-specific", {}).get("data", {}).get("compat") == "1.1"
        bitmap = {"node": key, "name": bitmap_name(node, generation), "granularity": _BLOCK}
        actions.append(
            {"type": "block-dirty-bitmap-add", "data": {**bitmap, "persistent": stores and not nodes[key]["ro"]}}
        )
    return actions


async def start_tracking(instance: Instance, keys: Collection[str], node: int, generation: str) -> None:
    await instance.execute("transaction", {"actions": await plan_tracking(instance, keys, node, generation)})


async def read_changes(instance: Instance, keys: Collection[str], node: int) -> dict[str, dict[str, int]]:
    """Return generation -> disk -> bytes changed since that generation of a node's copy.

    A generation is included only if every disk has a valid bitmap for it.
    """
    nodes, prefix = await read_nodes(instance), bitmap_name(node, "")
    found: dict[str, dict[str, int]] = {}
    for key in keys:
        for bitmap in nodes[key].get("dirty-bitmaps", ()):
            if bitmap.get("name", "").startswith(prefix) and bitmap["recording"] and not bitmap.get("inconsistent"):
                found.setdefault(bitmap["name"].removeprefix(prefix), {})[key] = bitmap["count"]
    return {generation: counts for generation, counts in found.items() if len(counts) == len(keys)}


async def stop_tracking(instance: Instance, node: int, keep: str = "") -> None:
    """Remove the bitmaps for a node's copy, except those of one generation."""
    for key, described in (await read_nodes(instance)).items():
        for name in (bitmap.get("name", "") for bitmap in described.get("dirty-bitmaps", ())):
            if name.startswith(bitmap_name(node, "")) and name != bitmap_name(node, keep):
                await instance.attempt("block-dirty-bitmap-remove", {"node": key, "name": name})
