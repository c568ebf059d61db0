"""Gives a guest another number, or a storage another name. Both resolve a clash that keeps a host from joining."""

from __future__ import annotations

import json
import re
from contextlib import suppress
from typing import TypedDict

from clusterd.client import AsyncClient, Conflict, NotFound, UsageError
from clusterd.config import storage_file
from clusterd.config.section_file import replace_section
from clusterd.paths import BACKUP_PLANS, REPLICATION_JOBS, STORAGE_SECRETS, STORAGES, backup_plan_path, node_folder
from guests.admin.session import Session
from guests.cluster import tree
from guests.cluster.tree import File
from guests.config import jobs
from guests.config.guest_file import format_keys, read_keys, renumbering_lock
from guests.qemu.image_import import find_paths


class Renumbered(TypedDict):
    """A guest with its new number. changed: False if it had that number already."""

    id: int
    node: str
    changed: bool


class StorageRenamed(TypedDict):
    """A storage with its new name. guests: those whose files were changed. changed: False if it had that name."""

    name: str
    guests: list[int]
    changed: bool


async def renumber_guest(session: Session, vmid: int, new: int) -> Renumbered:
    """Give a stopped guest and its volumes the number `new`, or complete an interrupted attempt to do so."""
    await tree.catch_up(session.cluster)
    old, guest = [await tree.find_guest(session.cluster, one, linearizable=False) for one in (vmid, new)]
    if guest is None or not guest.text.startswith(renumbering_lock(vmid)):
        if guest is not None and old in (None, guest):
            session.report(f"VM {new} already has that ID; nothing was changed")
            return {"id": new, "node": guest.node, "changed": False}
        guest = await session.read_guest(vmid)
    await session.ask(guest.node, "renumber", vmid=vmid, new=new)
    session.report(f"VM {vmid} is now VM {new}")
    return {"id": new, "node": guest.node, "changed": True}


async def rename_storage(session: Session, old: str, new: str) -> StorageRenamed:
    """Rename a storage in storage.cfg, and in the files and backup schedules of all guests. No volume is moved.

    The storage has both names until the last guest uses the new one. An interrupted call therefore does no harm.
    Raises Conflict if another storage has the new name, or if a guest that uses the storage is replicated.
    """
    if not re.fullmatch(r"[A-Za-z][\w.-]{0,127}", new, re.ASCII) or new == old:
        raise UsageError(f"{new[:80]!r} cannot be the new name", "use letters, digits and hyphens, such as data-2")
    cluster = session.cluster
    await session.join_group()
    await tree.catch_up(cluster)
    before = await tree.read_file(cluster, STORAGES)
    storages, users = storage_file.read_sections(before.text), await _find_users(cluster, old)
    if old in storages:
        section = storage_file.with_path(storages[old])._replace(name=new)
        if storages.get(new, section) != section:
            raise Conflict(f"a storage {new} already exists", "choose another name")
        if find_paths(cluster.path).in_lab and "shared" not in storage_file.definition(section):
            raise UsageError("a lab finds a local storage by its name", "only shared storages can be renamed there")
        await _check_not_replicated(cluster, users)
        await _write(cluster, STORAGES, before, replace_section(before.text, new, section))
    elif new not in storages:
        raise NotFound(f"there is no storage {old}", "run `clusterctl storage list`")
    for path, file in users.values():
        text = storage_file.replace_volumes(file.text, lambda name, volume: f"{new if name == old else name}:{volume}")
        await _write(cluster, path, file, text)
    for vmid, file in (await tree.read_by_vmid(cluster, BACKUP_PLANS)).items():
        if (plan := read_keys(file.text)).get("storage") == old:
            await _write(cluster, backup_plan_path(vmid), file, format_keys(plan | {"storage": new}))
    if old in storages:
        await _move_secrets(cluster, old, new)
    file = await tree.read_file(cluster, STORAGES)
    await _write(cluster, STORAGES, file, after := replace_section(file.text, old, None))
    changed = bool(users) or after != before.text
    session.report(f"storage {old} is now {new}" if changed else f"{new} already has that name; nothing was changed")
    return {"name": new, "guests": sorted(users), "changed": changed}


async def _find_users(cluster: AsyncClient, storage: str) -> dict[int, tuple[str, File]]:
    """Return the path and the file of each virtual machine and container that has a volume on a storage."""
    listed = json.loads((await cluster.special(".vmlist"))["text"]).get("ids", {})
    numbers = {
        f"{node_folder(one['node'])}/{one['type'].replace('qemu', 'qemu-server')}/{vmid}.conf": int(vmid)
        for vmid, one in listed.items()
    }
    files = (await tree.read_files(cluster, numbers)).items()
    return {numbers[at]: (at, file) for at, file in files if storage in dict(storage_file.list_volumes(file.text))}


async def _check_not_replicated(cluster: AsyncClient, users: dict[int, tuple[str, File]]) -> None:
    """Raise Conflict if a node has a copy of one of these guests. Its record of that copy contains the old name."""
    nodes = {node["name"] for node in (await cluster.nodes())["nodes"]}
    for job in jobs.read_jobs((await tree.read_file(cluster, REPLICATION_JOBS)).text):
        if job.vmid in users and job.target in nodes:
            hint = f"first run `clusterctl guest replicate {job.vmid} {job.target} --remove`"
            raise Conflict(f"VM {job.vmid} uses this storage, and is replicated to {job.target}", hint)


async def _move_secrets(cluster: AsyncClient, old: str, new: str) -> None:
    """Rename the files in which Proxmox VE keeps a storage's password and keys."""
    with suppress(NotFound):
        for path in [entry["path"] for entry in (await cluster.ls(STORAGE_SECRETS))["entries"]]:
            name, _, suffix = path.rpartition(".")
            if name == f"{STORAGE_SECRETS}/{old}":
                await cluster.transaction([{"op": "mv", "path": path, "to": f"{STORAGE_SECRETS}/{new}.{suffix}"}])


async def _write(cluster: AsyncClient, path: str, old: File, text: str) -> None:
    if text != old.text:
        await cluster.transaction([{"op": "put", "path": path, "data": text.encode(), "revision": old.revision}])
