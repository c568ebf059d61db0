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

    A clone on a local storage became independent when it was copied to another node, although its name has stayed.

    done:       a participle such as `destroyed`, for the message.
    only_local: True to ignore the volumes on shared storages.
    """
    cluster, storages, clones = host.cluster, await host.read_storages(), set()
    bases = tuple(f"{storage}:{name}/" for storage, name in list_volumes(guest.text) if f"/{guest.vmid}/" in f"/{name}")
    for other in await tree.read_guests(cluster, await tree.read_owners(cluster)) if bases else ():
        for name in (name for name in map(":".join, list_volumes(other.text)) if name.startswith(bases)):
            if _is_shared(storages, name.partition(":")[0]):
                clones |= set() if only_local else {other.vmid}
            elif other.node == guest.node and await asyncio.to_thread(_may_be_linked, host, storages, name):
                clones.add(other.vmid)
    if clones:
        text = f"VM {guest.vmid} cannot be {done}: it has linked clones ({label_list('VM', sorted(clones))})"
        raise Conflict(text, f"to get an independent copy of it, run `clusterctl guest clone {guest.vmid} --full`")


def _is_shared(storages: Storages, name: str) -> bool:
    try:
        return storages.find(name).shared
    except ConfigRefused:
        return True


def _may_be_linked(host: Host, storages: Storages, name: str) -> bool:
    try:
        return host.volumes.is_linked(storages.volume(name))
    except (ClientError, OSError):
        return True
