"""Creates and destroys guests."""

from __future__ import annotations

import tempfile
from collections.abc import Awaitable, Callable, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any, NamedTuple, TypedDict

from clusterd.client import AsyncClient, ClientError, UsageError
from clusterd.paths import STORAGES
from clusterd.text import format_size
from guests.admin.image_import import Source, examine_image, find_paths, write_image
from guests.admin.session import Session
from guests.cluster import numbers, tree
from guests.cluster.overview import require_own_management
from guests.config import counter
from guests.config.guest_file import guest_path
from guests.config.storage import Storages

MEMORY_RANGE = (16, 1 << 24)
"""The least and the most memory of a new guest, in MiB."""
CORES_RANGE = (1, 1024)
_UNITS = {"M": 1 << 20, "G": 1 << 30, "T": 1 << 40}
_DEFAULTS = {"memory": "2048", "cpu": "x86-64-v2-AES"}
_DEMO = {"name": "counter", "memory": "32", "kvm": "0", "vga": "none"}


class NewGuest(NamedTuple):
    """The settings of a new guest. None selects the default.

    memory:  the memory size in MiB.
    disks:   the storage name and the size in bytes of each disk.
    image:   a disk image on this host to import into the first disk.
    bridges: the bridge of each network card, such as `vmbr0,tag=10`.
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
    """A free guest number. reserved_s: the seconds for which nobody else is given it; 0 after a dry run."""

    id: int
    reserved_s: float


def parse_disk(text: str) -> tuple[str, int]:
    """Convert `STORAGE:SIZE` to the storage and bytes. The size is in GiB, unless it ends with M or T."""
    storage, _, size = text.partition(":")
    digits, unit = (size[:-1], _UNITS[size[-1]]) if size[-1:] in _UNITS else (size, _UNITS["G"])
    if not (storage and digits.isascii() and digits.isdigit() and 0 < int(digits) * unit <= 1 << 50):
        raise ValueError("expected STORAGE:SIZE, such as local:32 for 32 GiB")
    return storage, int(digits) * unit


async def create_guest(session: Session, vmid: int | None, node_name: str | None, new: NewGuest) -> Created:
    """Create a guest and its disks. By default, it gets the next free number and belongs to this node."""
    node, path = await tree.require_node(session.cluster, node_name), new.image
    if new.demo and path:
        raise UsageError("--demo and --import cannot be combined")
    with ExitStack() as opened:
        if new.demo:
            path = f"{opened.enter_context(tempfile.TemporaryDirectory())}/counter.raw"
            Path(path).write_bytes(counter.counter_disk())
        if path and not node["local"]:
            raise UsageError("an image can only be imported on the guest's node", f"run this command on {node['name']}")
        source = examine_image(find_paths(session.cluster.path), path, opened) if path else None
        order = _make_order(new, source)
        vmid = int((await session.ask(node["name"], "create", vmid=vmid, order=order))["id"])
        if source is not None:
            await _import(session, source, vmid, node["name"], *order["disks"][0])
            if not new.demo:
                session.report(f"imported {source.path}: {format_size(source.size)}")
    file = guest_path(node["name"], vmid)
    session.report(f"created guest {vmid} on {node['name']}: {file}")
    return {"id": vmid, "node": node["name"], "path": file}


def _make_order(new: NewGuest, source: Source | None) -> dict[str, Any]:
    """Return the request that creates a guest, with the fields of the class Order (guests/service/creation.py)."""
    given = {"name": new.name, "memory": new.memory, "cores": new.cores, "onboot": int(new.onboot)}
    keys = {key: str(value) for key, value in given.items() if value} | ({"kvm": "0"} if new.emulate else {})
    disks = list(new.disks)
    if source is not None:
        needed = -(-source.size >> 20) << 20
        disks = disks or [("local", needed)]
        if disks[0][1] < needed:
            raise UsageError(f"the image needs a disk of {format_size(needed)}", "increase the size in --disk")
    return {
        "keys": (_DEMO if new.demo else _DEFAULTS) | keys,
        "disks": disks,
        "cdrom": new.cdrom or "",
        "cards": [f"bridge={bridge}" for bridge in new.bridges],
    }


async def _import(session: Session, source: Source, vmid: int, node: str, storage_name: str, size: int) -> None:
    """Write an image to a new guest's first disk. If that fails, destroy the guest."""
    try:
        storages = Storages((await tree.read_file(session.cluster, STORAGES)).text, node)
        write_image(find_paths(session.cluster.path), source, storages.new_volume(storage_name, vmid, 0), size)
    except (ClientError, OSError, KeyboardInterrupt):
        with suppress(ClientError):
            guest = await session.read_guest(vmid)
            await session.ask(guest.node, "destroy", quiet=True, vmid=vmid, revision=guest.revision)
        raise


async def destroy_guest(
    session: Session, vmid: int, confirm: Callable[[tree.Guest], Awaitable[None]] | None
) -> Destroyed:
    """Remove a stopped guest, its disks and their copies. Raises Conflict if its file changes during the confirmation.

    confirm: raises ClientError unless the user confirms; None if the user has already confirmed.
    """
    guest = await session.read_guest(vmid)
    await session.join_group()  # a user without permission should not be asked
    if confirm is not None:
        await confirm(guest)
    done = await session.ask(guest.node, "destroy", vmid=guest.vmid, revision=guest.revision)
    for node in done["copies"]:
        try:
            await session.ask(node, "remove-copy", vmid=guest.vmid)
        except ClientError as error:
            session.report.warn(f"the copy on {node} remains: {error.message}")
    session.report(f"destroyed guest {guest.vmid}")
    return {"id": guest.vmid, "node": guest.node}


async def reserve_number(cluster: AsyncClient, *, dry_run: bool) -> Reserved:
    """Reserve the next free guest number."""
    if not dry_run:
        await require_own_management(cluster)
    vmid = await numbers.next_number(cluster, reserve=not dry_run)
    return {"id": vmid, "reserved_s": 0 if dry_run else numbers.RESERVATION}
