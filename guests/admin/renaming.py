"""Gives a guest another ID, or a storage another name. Both resolve a clash that keeps a host from joining."""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Iterable
from contextlib import suppress
from typing import NamedTuple

from typing_extensions import TypedDict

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
    """A guest with its new ID. changed: False if it had that ID already."""

    id: int
    node: str
    changed: bool


class StorageRenamed(TypedDict):
    """A storage with its new name. guests: those whose files were changed. changed: False if it had that name."""

    name: str
    guests: list[int]
    changed: bool


class _GuestFile(NamedTuple):
    """A guest's file, and its path in the tree."""

    path: str
    file: File


async def renumber_guest(session: Session, vmid: int, new: int) -> Renumbered:
    """Give a stopped guest and its volumes the ID `new`, or complete an interrupted attempt to do so."""
    await tree.catch_up(session.cluster)
    with_old_id = await tree.find_guest(session.cluster, vmid, linearizable=False)
    with_new_id = await tree.find_guest(session.cluster, new, linearizable=False)

    if with_new_id is not None and with_new_id.text.startswith(renumbering_lock(vmid)):
        guest = with_new_id  # an interrupted attempt has already renamed the file
    elif with_new_id is not None and with_old_id in (None, with_new_id):
        session.report(f"VM {new} already has that ID; nothing was changed")
        return {"id": new, "node": with_new_id.node, "changed": False}
    else:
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
    original = await tree.read_file(cluster, STORAGES)
    storages = storage_file.read_sections(original.text)
    guests = await _find_guests_on(cluster, old)

    # Add the new name beside the old one.
    if old in storages:
        section = storage_file.with_path(storages[old])._replace(name=new)
        if new in storages and storages[new] != section:
            raise Conflict(f"a storage {new} already exists", "choose another name")
        if find_paths(cluster.path).in_lab and "shared" not in storage_file.definition(section):
            raise UsageError("a lab finds a local storage by its name", "only shared storages can be renamed there")
        await _check_not_replicated(cluster, guests)
        await _write(cluster, STORAGES, original, replace_section(original.text, new, section))
    elif new not in storages:
        raise NotFound(f"there is no storage {old}", "run `clusterctl storage list`")

    await _rename_in_guest_files(cluster, guests.values(), old, new)
    await _rename_in_backup_plans(cluster, old, new)
    if old in storages:
        await _move_secrets(cluster, old, new)

    # Nothing refers to the old name any more.
    current = await tree.read_file(cluster, STORAGES)
    final_text = replace_section(current.text, old, None)
    await _write(cluster, STORAGES, current, final_text)

    changed = bool(guests) or final_text != original.text
    session.report(f"storage {old} is now {new}" if changed else f"{new} already has that name; nothing was changed")
    return {"name": new, "guests": sorted(guests), "changed": changed}


async def _find_guests_on(cluster: AsyncClient, storage: str) -> dict[int, _GuestFile]:
    """Return guest ID -> its file, for each VM and container that has a volume on a storage."""
    vmlist = await cluster.special(".vmlist")
    entries = json.loads(vmlist["text"]).get("ids", {})
    vmid_by_path = {}
    for vmid, entry in entries.items():
        folder = entry["type"].replace("qemu", "qemu-server")
        path = f"{node_folder(entry['node'])}/{folder}/{vmid}.conf"
        vmid_by_path[path] = int(vmid)

    guests = {}
    files = await tree.read_files(cluster, vmid_by_path)
    for path, file in files.items():
        used_storages = {name for name, _ in storage_file.list_volumes(file.text)}
        if storage in used_storages:
            guests[vmid_by_path[path]] = _GuestFile(path, file)
    return guests


async def _check_not_replicated(cluster: AsyncClient, vmids: Collection[int]) -> None:
    """Raise Conflict if a node has a replica of one of these guests. A replica's record contains the storage's name."""
    nodes = {node["name"] for node in (await cluster.nodes())["nodes"]}
    jobs_file = await tree.read_file(cluster, REPLICATION_JOBS)
    for job in jobs.read_jobs(jobs_file.text):
        if job.vmid in vmids and job.target in nodes:
            hint = f"first run `clusterctl guest replicate {job.vmid} {job.target} --remove`"
            raise Conflict(f"VM {job.vmid} uses this storage, and is replicated to {job.target}", hint)


async def _rename_in_guest_files(cluster: AsyncClient, guests: Iterable[_GuestFile], old: str, new: str) -> None:
    def rename(storage: str, volume: str) -> str:
        name = new if storage == old else storage
        return f"{name}:{volume}"

    for guest in guests:
        text = storage_file.replace_volumes(guest.file.text, rename)
        await _write(cluster, guest.path, guest.file, text)


async def _rename_in_backup_plans(cluster: AsyncClient, old: str, new: str) -> None:
    files = await tree.read_by_vmid(cluster, BACKUP_PLANS)
    for vmid, file in files.items():
        plan = read_keys(file.text)
        if plan.get("storage") == old:
            text = format_keys(plan | {"storage": new})
            await _write(cluster, backup_plan_path(vmid), file, text)


async def _move_secrets(cluster: AsyncClient, old: str, new: str) -> None:
    """Rename the files in which Proxmox VE keeps a storage's password and keys."""
    with suppress(NotFound):
        listing = await cluster.ls(STORAGE_SECRETS)
        for entry in listing["entries"]:
            path = entry["path"]
            stem, _, suffix = path.rpartition(".")
            if stem == f"{STORAGE_SECRETS}/{old}":
                await cluster.transaction([{"op": "mv", "path": path, "to": f"{STORAGE_SECRETS}/{new}.{suffix}"}])


async def _write(cluster: AsyncClient, path: str, old: File, text: str) -> None:
    """Replace a file's text. Raises Conflict if the file has changed since `old` was read."""
    if text != old.text:
        await cluster.transaction([{"op": "put", "path": path, "data": text.encode(), "revision": old.revision}])
