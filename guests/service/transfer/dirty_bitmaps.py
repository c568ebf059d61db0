"""Uses QEMU's dirty bitmaps to track the blocks that a guest has changed since its disks were last copied.

Each version of a replica has a random ID, called its generation. A bitmap's name contains a generation and the ID of
the node that stores the replica. The bitmap is valid only while that node's replica still has this generation.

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

    The EFI variables and the TPM's state are small, and always copied whole. The TPM's state is also not written
    through QEMU, so a bitmap would miss its changes.
    """
    return list(filter(DISK_KEY.fullmatch, keys))


def new_generation() -> str:
    return secrets.token_hex(8)


def bitmap_name(node: int, generation: str) -> str:
    return f"{_PREFIX}{node}-{generation}"


async def plan_tracking(instance: Instance, keys: Collection[str], node: int, generation: str) -> list[dict[str, Any]]:
    """Return the QMP `transaction` actions that add a dirty bitmap to each disk in `keys`."""
    block_nodes = await read_nodes(instance)
    actions = []
    for key in tracked_keys(keys):
        block_node = block_nodes[key]
        format_details = block_node["image"].get("format-specific", {}).get("data", {})
        can_store_bitmaps = format_details.get("compat") == "1.1"  # qcow2 version 3
        bitmap = {
            "node": key,
            "name": bitmap_name(node, generation),
            "granularity": BLOCK,
            "persistent": can_store_bitmaps and not block_node["ro"],
        }
        actions.append({"type": "block-dirty-bitmap-add", "data": bitmap})
    return actions


async def start_tracking(instance: Instance, keys: Collection[str], node: int, generation: str) -> None:
    """Add an empty dirty bitmap to each disk in `keys`, for this generation of the replica on `node`."""
    actions = await plan_tracking(instance, keys, node, generation)
    await instance.execute("transaction", {"actions": actions})


async def read_changes(instance: Instance, keys: Collection[str], node: int) -> dict[str, dict[str, int]]:
    """Return how many bytes of each disk have changed since it was copied to `node`.

    The result is generation -> disk key -> bytes. A generation is included only if every disk has a valid dirty bitmap
    for it.
    """
    block_nodes = await read_nodes(instance)
    prefix = bitmap_name(node, "")
    tracked = tracked_keys(keys)

    changes: dict[str, dict[str, int]] = {}
    for key in tracked:
        for bitmap in block_nodes[key].get("dirty-bitmaps", ()):
            name = bitmap.get("name", "")
            if not name.startswith(prefix):
                continue
            if not bitmap["recording"] or bitmap.get("inconsistent"):
                continue  # it may have missed writes
            generation = name.removeprefix(prefix)
            changes.setdefault(generation, {})[key] = bitmap["count"]

    return {generation: counts for generation, counts in changes.items() if len(counts) == len(tracked)}


async def read_counts(instance: Instance, keys: Iterable[str], name: str) -> dict[str, int]:
    """Return disk key -> the bytes that the bitmap `name` marks. Raises Failed if a disk has no such bitmap."""
    block_nodes = await read_nodes(instance)
    counts = {}
    for key in keys:
        bitmaps = block_nodes[key].get("dirty-bitmaps", ())
        matching_counts = [bitmap["count"] for bitmap in bitmaps if bitmap.get("name") == name]
        if not matching_counts:
            raise Failed("QEMU has lost its list of changed blocks")
        counts[key] = matching_counts[0]
    return counts


async def stop_tracking(instance: Instance, node: int, keep: str = "") -> None:
    """Remove the dirty bitmaps that track changes since the disks were copied to `node`.

    keep: the generation whose bitmaps are kept.
    """
    block_nodes = await read_nodes(instance)
    prefix = bitmap_name(node, "")
    kept_name = bitmap_name(node, keep)
    for key, block_node in block_nodes.items():
        for bitmap in block_node.get("dirty-bitmaps", ()):
            name = bitmap.get("name", "")
            if name.startswith(prefix) and name != kept_name:
                await instance.attempt("block-dirty-bitmap-remove", {"node": key, "name": name})
