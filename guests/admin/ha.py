"""Adds guests to HA, and removes them from it."""

from __future__ import annotations

from typing import cast

from typing_extensions import TypedDict

from guests.admin.session import Session
from guests.cluster import tree
from guests.cluster.tree import Guest


class HaAdded(TypedDict):
    """A guest that was added to HA or, after a dry run, can be added.

    grace_period_s:  the seconds that it survives without quorum.
    restart_after_s: the seconds from the failure of its node until its restart.
    nodes:           the nodes that can restart it.
    automatic:       False if the guest is replicated. Those nodes then wait for `guest recover`.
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
    # The nodes never restart a guest that has a replication job, wherever its disks are.
    is_replicated = bool(await tree.read_replica_nodes(session.cluster, guest.vmid))
    if is_replicated:
        session.report.warn(
            f"VM {guest.vmid} is replicated, and a replica lacks the latest changes: "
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
        "automatic": not (answer["asks"] or is_replicated),
        "dry_run": dry_run,
    }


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
