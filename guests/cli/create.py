"""`guest create`, `clone`, `destroy`, `renumber` and `next-id`."""

from __future__ import annotations

from typing import Any

import click

from clusterd.cli import options
from clusterd.cli.declare import argument, command
from clusterd.cli.offer import Confirmation, Values, offered
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import FILE_OR_VOLUME, MEMBER, Value, number
from clusterd.config.datacenter import LEAST_ID, MAX_ID
from guests.admin.create import (
    CORES_RANGE,
    MEMORY_RANGE,
    Created,
    Destroyed,
    NewGuest,
    Reserved,
    clone_guest,
    create_guest,
    destroy_guest,
    parse_disk,
    reserve_vmid,
)
from guests.admin.renaming import Renumbered, renumber_guest
from guests.admin.session import Session
from guests.admin.settings import check_request
from guests.admin.summaries import describe_start
from guests.cli.runner import ask_user, guest_id, print_result, start_command, with_session
from guests.cluster.tree import Guest

new_id = argument("new", "its ID; default: the next free one", number(LEAST_ID, MAX_ID), required=False)


def _check_name(values: Values) -> None:
    if values["name"]:
        check_request({"name": values["name"]}, "name")


def _check_hardware(values: Values) -> None:
    _check_name(values)
    if values["image"]:
        check_request({"scsi0": f"local:0,import-from={values['image']}"}, "import")
    if values["cdrom"]:
        check_request({"ide2": f"{values['cdrom']},media=cdrom"}, "cdrom")
    disks = {f"scsi{index}": f"{storage}:1" for index, (storage, _) in enumerate(values["disks"])}
    check_request(disks, "disk")
    interfaces = {f"net{index}": f"virtio,bridge={bridge}" for index, bridge in enumerate(values["bridges"])}
    check_request(interfaces, "net")


@offered(Created, is_long=True, without=("--demo",), check=_check_hardware)
@command
@argument("vmid", "its ID; default: the next free one", number(LEAST_ID, MAX_ID), metavar="ID", required=False)
@click.option("--name", metavar="NAME", help="the VM's name, in the form of a host name")
@click.option("--memory", metavar="MIB", type=number(*MEMORY_RANGE), help="memory in MiB; default: 2048")
@click.option("--cores", metavar="N", type=number(*CORES_RANGE), help="number of vCPUs; default: 1")
@click.option(
    "--disk",
    "disks",
    metavar="STORAGE:SIZE",
    type=Value(parse_disk),
    multiple=True,
    help="add a disk, such as local:32 for 32 GiB",
)
@click.option("--import", "image", metavar="FILE", type=FILE_OR_VOLUME, help="fill the first disk from this image")
@click.option("--cdrom", metavar="VOLUME", help="insert an ISO image, such as local:iso/debian.iso")
@click.option(
    "--net", "bridges", metavar="BRIDGE", multiple=True, help="add a network interface, such as vmbr0 or vmbr0,tag=10"
)
@click.option("--onboot", is_flag=True, help="start it whenever its node boots")
@click.option("--emulate", is_flag=True, help="emulate the CPU, on hosts without KVM")
@click.option("--demo", is_flag=True, help="create a tiny test VM that prints a counter")
@click.option("--on", metavar="NODE", type=MEMBER, help="create it on this node; default: the local one")
@with_session
async def create(ui: Terminal, session: Session, vmid: int | None, on: str | None, **settings: Any) -> None:
    """Create a VM and its disks.

    For other hardware, such as UEFI, use `guest set` afterwards.
    """
    result = await create_guest(session, vmid, on, NewGuest(**settings), reads_files=not ui.is_remote)
    print_result(ui, result, describe_start(start_command(ui, result["id"])))


@offered(Created, is_long=True, check=_check_name)
@command
@guest_id
@new_id
@click.option("--name", metavar="NAME", help="the clone's name")
@click.option("--full", is_flag=True, help="copy a template's disks instead of linking them")
@click.option("--storage", metavar="NAME", help="copy the disks to this storage")
@click.option("--on", metavar="NODE", type=MEMBER, help="migrate the clone to this node")
@with_session
async def clone(ui: Terminal, session: Session, vmid: int, new: int | None, on: str | None, **settings: Any) -> None:
    """Clone a guest or a template.

    The clone gets new MAC addresses and a new UUID. A template cannot be changed
    or destroyed while clones are linked to its disks.
    """
    result = await clone_guest(session, vmid, new, on, **settings)
    print_result(ui, result, describe_start(start_command(ui, result["id"])))


@offered(Destroyed, confirmation=Confirmation("confirm", "confirm that the guest and all its disks are destroyed"))
@command
@guest_id
@options.yes
@with_session
async def destroy(ui: Terminal, session: Session, vmid: int, yes: bool) -> None:
    """Remove a stopped guest and its disks."""

    async def confirm(guest: Guest) -> None:
        name = f" ({guest.keys['name'][:128]!r})" if "name" in guest.keys else ""
        await ask_user(session, f"Destroy VM {vmid}{name} and all its disks?", yes)

    print_result(ui, await destroy_guest(session, vmid, confirm))


@offered(Renumbered)
@command
@guest_id
@argument("new", "a free ID", number(LEAST_ID, MAX_ID))
@with_session
async def renumber(ui: Terminal, session: Session, vmid: int, new: int) -> None:
    """Change the ID of a stopped guest.

    Its volumes are renamed too. If the command is interrupted, the guest
    cannot start until you run it again.
    """
    print_result(ui, await renumber_guest(session, vmid, new), describe_start(start_command(ui, new)))


@offered(Reserved)
@command
@click.option("--dry-run", is_flag=True, help="print it without reserving it")
@with_session
async def next_id(ui: Terminal, session: Session, dry_run: bool) -> None:
    """Reserve and print the next free guest ID.

    The ID stays reserved for one hour. The option next-id in datacenter.cfg sets
    the range of IDs.
    """
    result = await reserve_vmid(session.cluster, dry_run=dry_run)
    ui.print_answer(result, lambda: str(result["id"]))
