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
    """The protection of a guest.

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
    """A guest without protection. changed: it was protected before."""

    id: int
    changed: bool


async def add_to_ha(session: Session, guest: Guest, grace_period: int, *, dry_run: bool) -> HaAdded:
    """Let other nodes restart a guest if its node fails.

    patience: seconds without quorum after which the guest's node kills the guest.
    """
    if await _has_only_replicas(session, guest):
        session.report.warn(
            f"VM {guest.vmid} has local disks, and other nodes have only a replica: "
            f"if {guest.node} fails, the VM is not restarted automatically"
        )
    done = await session.ask_owner(guest, "protect", patience=grace_period, dry_run=dry_run)
    if not dry_run:
        await tree.forget_suspension(session.cluster, guest.vmid)
    session.report(f"VM {guest.vmid} {'can be added to HA' if dry_run else 'is an HA guest'}")
    return {
        "id": guest.vmid,
        "grace_period_s": done["patience_s"],
        "restart_after_s": done["restart_after_s"],
        "nodes": done["nodes"],
        "automatic": not done["asks"],
        "dry_run": dry_run,
    }


async def _has_only_replicas(session: Session, guest: Guest) -> bool:
    """Return True if a guest has local disks that are replicated."""
    if not await tree.read_replica_nodes(session.cluster, guest.vmid):
        return False
    storages = Storages((await tree.read_file(session.cluster, STORAGES)).text, guest.node)
    try:
        return bool(storages.local_volumes(parse_machine(guest.vmid, guest.text).disks))
    except ConfigRefused:  # the guest's node refuses the request, and gives the reason
        return False


async def remove_from_ha(session: Session, vmid: int) -> HaRemoved:
    """Stop other nodes from restarting a guest. Its node must be online, unless version 0.4.0 has suspended it."""
    guest = await session.read_guest(vmid)
    was_suspended = await tree.forget_suspension(session.cluster, vmid)
    if was_suspended and await tree.read_ha_settings(session.cluster, vmid) is None:
        session.report(f"VM {vmid} stays without HA")
        return {"id": vmid, "changed": False}
    done = await session.ask_owner(guest, "unprotect")
    outcome = "is no longer an HA guest" if done["changed"] else "was not an HA guest; nothing was changed"
    session.report(f"VM {vmid} {outcome}")
    return cast(HaRemoved, {"id": vmid, **done})
