"""Creates, clones and destroys guests."""

from __future__ import annotations

import tempfile
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import NamedTuple

from typing_extensions import TypedDict

from clusterd.client import AsyncClient, ClientError, UsageError
from guests.admin.migration import DEFAULT_MAX_PAUSE, Transfer, migrate
from guests.admin.session import Session
from guests.admin.settings import send_settings
from guests.cluster import tree, vmids
from guests.cluster.overview import require_own_management
from guests.config import counter
from guests.config.editing import describe_new, parse_size
from guests.config.guest_file import guest_path

MEMORY_RANGE = (16, 1 << 24)
"""The least and the most memory of a new guest, in MiB."""
CORES_RANGE = (1, 1024)
_DEFAULTS = {"memory": "2048", "cpu": "x86-64-v2-AES"}
_DEMO = {"name": "counter", "memory": "32", "kvm": "0", "vga": "none"}


class NewGuest(NamedTuple):
    """The settings of a new guest. None selects the default.

    memory:  the memory size in MiB.
    disks:   the storage name and the size in bytes of each disk.
    image:   a disk image on this host to import into the first disk.
    bridges: the bridge of each network interface, such as `vmbr0,tag=10`.
    emulate: True to run without KVM.
    demo:    True to install the small demo program from guests/config/counter.py.
    """

    name: str | None = None
    memory: int | None = None
    cores: int | None = None
    disks: Sequence[tuple[str, int]] = ()
    image: str | None = None
    cdrom: str | None = None
    bridges: Sequence[str] = ()
    onboot: bool = False
    emulate: bool = False
    demo: bool = False


class Created(TypedDict):
    """A new guest. path: its file in the tree."""

    id: int
    node: str
    path: str


class Destroyed(TypedDict):
    """A guest that has been removed, and its last node."""

    id: int
    node: str


class Reserved(TypedDict):
    """A free guest ID. reserved_s: the seconds for which nobody else is given it; 0 after a dry run."""

    id: int
    reserved_s: float


def parse_disk(text: str) -> tuple[str, int]:
    """Convert `STORAGE:SIZE` to the storage and bytes. The size is in GiB, unless it ends with M or T."""
    storage, _, size = text.partition(":")
    with suppress(ValueError):
        if storage and (size_bytes := parse_size(size)):
            return storage, size_bytes
    raise ValueError("expected STORAGE:SIZE, such as local:32 for 32 GiB")


async def create_guest(
    session: Session, vmid: int | None, node_name: str | None, new: NewGuest, *, reads_files: bool = False
) -> Created:
    """Create a guest and its disks. By default, it gets the next free ID and belongs to this node.

    reads_files: see `send_settings`.
    """
    image = new.image
    if new.demo and image:
        raise UsageError("--demo and --import cannot be combined")

    with ExitStack() as cleanup:
        if new.demo:
            folder = cleanup.enter_context(tempfile.TemporaryDirectory())
            image = f"{folder}/counter.raw"
            Path(image).write_bytes(counter.counter_disk())
        settings = _build_settings(new, image)
        return await define_guest(session, vmid, node_name, settings, reads_files=reads_files)


def _build_settings(new: NewGuest, image: str | None) -> Mapping[str, str]:
    """Return the settings of a new guest. image: the path of a disk image to import into its first disk."""
    disks = [f"{storage}:{size >> 20}M" for storage, size in new.disks]
    if image:
        if not disks:
            disks.append("local:0")
        disks[0] += f",import-from={image}"

    defaults = _DEMO if new.demo else _DEFAULTS
    given = {"name": new.name, "memory": new.memory, "cores": new.cores, "onboot": int(new.onboot)}
    keys = defaults | {key: str(value) for key, value in given.items() if value}
    if new.emulate:
        keys["kvm"] = "0"

    interfaces = [f"bridge={bridge}" for bridge in new.bridges]
    return describe_new(keys, disks, new.cdrom or "", interfaces)


async def define_guest(
    session: Session, vmid: int | None, node_name: str | None, settings: Mapping[str, str], *, reads_files: bool
) -> Created:
    """Create a guest with exactly these settings, apart from new UUIDs."""
    node = (await tree.require_node(session.cluster, node_name))["name"]
    planned = tree.Guest(vmid or 0, node, 0)
    answer = await send_settings(session, planned, "define", settings, reads_files=reads_files)

    path = guest_path(node, answer["id"])
    session.report(f"created VM {answer['id']} on {node}: {path}")
    return {"id": answer["id"], "node": node, "path": path}


async def clone_guest(
    session: Session, vmid: int, new: int | None, node: str | None, *, name: str | None, full: bool, storage: str | None
) -> Created:
    """Clone a guest on its own node, and then migrate the clone if `node` is given."""
    guest = await session.read_guest(vmid)
    await tree.require_node(session.cluster, node)

    answer = await session.ask_owner(guest, "clone", new=new, name=name, full=full, storage=storage)
    kind = "linked" if answer["linked"] else "full"
    session.report(f"created VM {answer['id']} as a {kind} clone of VM {vmid}")
    return await migrate_new_guest(session, answer["id"], guest.node, node)


async def migrate_new_guest(session: Session, vmid: int, node: str, wanted: str | None) -> Created:
    """Migrate a guest that was just created on `node` to the node `wanted`, if that is another node."""
    if wanted not in (None, node):
        transfer = Transfer(DEFAULT_MAX_PAUSE)
        try:
            migrated = await migrate(session, vmid, wanted or node, transfer, online=False, dry_run=False)
        except ClientError as error:
            error.hint = (
                f"VM {vmid} was created on {node}; to migrate it, run `clusterctl guest migrate {vmid} {wanted}`"
            )
            raise
        node = migrated["node"]
    return {"id": vmid, "node": node, "path": guest_path(node, vmid)}


async def destroy_guest(
    session: Session, vmid: int, confirm: Callable[[tree.Guest], Awaitable[None]] | None
) -> Destroyed:
    """Remove a stopped guest, its disks and their replicas.

    Raises Conflict if the guest's file changes during the confirmation.

    confirm: raises ClientError unless the user confirms; None if the user has already confirmed.
    """
    guest = await session.read_guest(vmid)
    await session.join_group()  # a user without permission should not be asked
    if confirm is not None:
        await confirm(guest)

    answer = await session.ask(guest.node, "destroy", vmid=guest.vmid, revision=guest.revision)
    await tree.forget_suspension(session.cluster, guest.vmid)
    for node in answer["copies"]:
        try:
            await session.ask(node, "remove-copy", vmid=guest.vmid)
        except ClientError as error:
            session.report.warn(f"the replica on {node} could not be removed: {error.message}")
    session.report(f"destroyed VM {guest.vmid}")
    return {"id": guest.vmid, "node": guest.node}


async def reserve_vmid(cluster: AsyncClient, *, dry_run: bool) -> Reserved:
    """Reserve the next free guest ID."""
    if not dry_run:
        await require_own_management(cluster)
    vmid = await vmids.next_vmid(cluster, reserve=not dry_run)
    return {"id": vmid, "reserved_s": 0 if dry_run else vmids.RESERVATION}
