"""Adds guests to HA, and removes them from it."""

from __future__ import annotations

from typing import TypedDict, cast

from clusterd.client import ConfigRefused
from clusterd.paths import STORAGES
from guests.admin.session import Session
from guests.cluster import tree
from guests.cluster.tree import Guest
from guests.config.machine import parse_machine
from guests.config.storage import Storages


class HaAdded(TypedDict):
    """A guest that was added to HA or, after a dry run, can be added.

    grace_period_s:  the seconds that it survives without quorum.
    restart_after_s: the seconds from the failure of its node until its restart.
    nodes:           the nodes that can restart it.
    automatic:       False if those nodes have only a replica of its disks, and wait for `guest recover`.
    """

    id: int
    grace_period_s: int
    restart_after_s: float
    nodes: list[str]
    automatic: bool
    dry_run: bool


class HaRemoved(TypedDict):
    """A guest without HA. changed: it was an HA guest before."""

    id: int
    changed: bool


async def add_to_ha(session: Session, guest: Guest, grace_period: int, *, dry_run: bool) -> HaAdded:
    """Let other nodes restart a guest if its node fails.

    grace_period: the seconds without quorum after which the guest's node fences the guest.
    """
    if await _has_only_replicas(session, guest):
        session.report.warn(
            f"VM {guest.vmid} has local disks, and other nodes have only a replica: "
            f"if {guest.node} fails, the VM is not restarted automatically"
        )

    answer = await session.ask_owner(guest, "protect", patience=grace_period, dry_run=dry_run)
    if not dry_run:
        await tree.forget_suspension(session.cluster, guest.vmid)

    outcome = "can be added to HA" if dry_run else "is an HA guest"
    session.report(f"VM {guest.vmid} {outcome}")
    return {
        "id": guest.vmid,
        "grace_period_s": answer["patience_s"],
        "restart_after_s": answer["restart_after_s"],
        "nodes": answer["nodes"],
        "automatic": not answer["asks"],
        "dry_run": dry_run,
    }


async def _has_only_replicas(session: Session, guest: Guest) -> bool:
    """Return True if a guest has local disks that are replicated."""
    if not await tree.read_replica_nodes(session.cluster, guest.vmid):
        return False

    storage_file = await tree.read_file(session.cluster, STORAGES)
    storages = Storages(storage_file.text, guest.node)
    try:
        machine = parse_machine(guest.vmid, guest.text)
        return bool(storages.local_volumes(machine.disks))
    except ConfigRefused:  # the guest's node refuses the request, and gives the reason
        return False


async def remove_from_ha(session: Session, vmid: int) -> HaRemoved:
    """Stop other nodes from restarting a guest.

    The guest's node must be online, unless version 0.4.0 has suspended HA for the guest.
    """
    guest = await session.read_guest(vmid)
    was_suspended = await tree.forget_suspension(session.cluster, vmid)
    if was_suspended and await tree.read_ha_settings(session.cluster, vmid) is None:
        session.report(f"VM {vmid} stays without HA")
        return {"id": vmid, "changed": False}

    answer = await session.ask_owner(guest, "unprotect")
    outcome = "is no longer an HA guest" if answer["changed"] else "was not an HA guest; nothing was changed"
    session.report(f"VM {vmid} {outcome}")
    return cast(HaRemoved, {"id": vmid, **answer})
