"""Finds the linked clones of a template, whose disks would be destroyed by any change of the template's disks."""

from __future__ import annotations

import asyncio

from clusterd.client import ClientError, ConfigRefused, Conflict
from clusterd.config.storage_file import list_volumes
from clusterd.text import label_list
from guests.cluster import tree
from guests.config.storage import Storages
from guests.service.host import Host


async def require_no_clones(host: Host, guest: tree.Guest, done: str, *, only_local: bool = False) -> None:
    """Raise Conflict if other guests depend on the volumes of a guest of this node.

    A clone on a local storage becomes independent when it is copied to another node, although its volumes keep their
    names.

    done:       a participle such as `destroyed`, for the message.
    only_local: True to ignore the volumes on shared storages.
    """
    storages = await host.read_storages()

    # The name of a linked clone's volume starts with its base, as in `local:100/vm-100-disk-0.qcow2/101/...`.
    prefixes = tuple(
        f"{storage}:{name}/" for storage, name in list_volumes(guest.text) if f"/{guest.vmid}/" in f"/{name}"
    )
    if not prefixes:
        return

    clones = set()
    owners = await tree.read_owners(host.cluster)
    for other in await tree.read_guests(host.cluster, owners):
        for storage, name in list_volumes(other.text):
            full_name = f"{storage}:{name}"
            if not full_name.startswith(prefixes):
                continue
            if _is_shared(storages, storage):
                if not only_local:
                    clones.add(other.vmid)
            elif other.node == guest.node and await asyncio.to_thread(_may_be_linked, host, storages, full_name):
                clones.add(other.vmid)

    if clones:
        text = f"VM {guest.vmid} cannot be {done}: it has linked clones ({label_list('VM', sorted(clones))})"
        raise Conflict(text, f"to get an independent copy of it, run `clusterctl guest clone {guest.vmid} --full`")


def _is_shared(storages: Storages, name: str) -> bool:
    """Return True if a storage is shared, or if this node cannot tell."""
    try:
        return storages.find(name).shared
    except ConfigRefused:
        return True


def _may_be_linked(host: Host, storages: Storages, name: str) -> bool:
    """Return True if the volume `STORAGE:NAME` still depends on its base, or if this node cannot tell."""
    try:
        return host.volumes.is_linked(storages.volume(name))
    except (ClientError, OSError):
        return True
