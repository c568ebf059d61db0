"""Recovers a guest from a failed node, after the user has accepted the risks."""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable
from typing import Any, NamedTuple

from clusterd.admin.shared.report import Report
from clusterd.client import UsageError
from clusterd.text import format_age
from guests.admin.migration import Origin, Unchanged, report_no_change
from guests.admin.session import Session
from guests.cluster import tree
from guests.cluster.overview import read_reports
from guests.cluster.recovery_nodes import read_recovery_nodes
from guests.cluster.tree import Guest


class RecoveryRisks(NamedTuple):
    """The risks that the user must accept before a guest is recovered from a node that is off.

    fenced:       True if it is an HA guest, and its old node has had enough time to fence it.
    replica_time: the Unix time of the replica that will replace the guest's local disks; None if all disks are shared.
    is_ha_guest:  True if the guest will start automatically on its new node.
    """

    fenced: bool
    replica_time: float | None
    is_ha_guest: bool


class Recovered(Origin):
    """A recovery that is complete or, after a dry run, possible. replica_time: see RecoveryRisks."""

    id: int
    node: str
    replica_time: float | None
    changed: bool
    dry_run: bool


async def recover(
    session: Session,
    vmid: int,
    source: str,
    target: str | None,
    confirm: Callable[[RecoveryRisks], Awaitable[None]],
    *,
    dry_run: bool,
) -> Recovered | Unchanged:
    """Reassign a guest from the offline node `source` to another node.

    target:  the new owner, or None to choose the node with the newest replica of the guest's disks.
    confirm: called after the checks have passed. It must raise ClientError unless the user accepts the risks.
    """
    guest = await session.read_guest(vmid)
    if guest.node != source and target in (None, guest.node):
        await tree.require_node(session.cluster, source)
        return await report_no_change(session, guest)

    if not target:
        target = await _choose_target(session, guest)
    if source == target:
        raise UsageError(f"{source} cannot recover a VM from itself", "run this command on another node")

    # The first request only checks. The second repeats the findings that the user has accepted.
    findings = await session.ask(target, "take", vmid=vmid, node=source, confirmed=None)
    _report_findings(session.report, source, target, findings)
    if not dry_run:
        risks = RecoveryRisks(
            fenced=findings["fenced"], replica_time=findings["copy_time"], is_ha_guest=findings["protected"]
        )
        await confirm(risks)
        await session.ask(target, "take", vmid=vmid, node=source, confirmed=findings["confirm"])

    session.report(f"VM {vmid} can be recovered on {target}" if dry_run else f"VM {vmid} now belongs to {target}")
    return {
        "id": vmid,
        "from": source,
        "node": target,
        "replica_time": findings["copy_time"],
        "changed": not dry_run,
        "dry_run": dry_run,
    }


async def _choose_target(session: Session, guest: Guest) -> str:
    """Choose the node that recovers a guest, from the nodes that can run it."""
    this_node = (await tree.require_node(session.cluster))["name"]
    reports = await read_reports(session.cluster)
    candidates = await read_recovery_nodes(session.cluster, guest)
    if not candidates:
        candidates = list(reports)
    replica_times = {name: reports[name].replicas.get(guest.vmid, 0) for name in candidates if name in reports}
    closed = await tree.read_closed(session.cluster)

    # Prefer a node that is neither in maintenance nor asleep, then the newest replica, and then this node.
    def rank(name: str) -> tuple[bool, float, bool]:
        return name not in closed, replica_times[name], name == this_node

    return max(replica_times, key=rank, default=this_node)


def _report_findings(report: Report, source: str, target: str, findings: dict[str, Any]) -> None:
    """Report what the target node has checked, and warn of the risks that remain."""
    report(f"the cluster is quorate, and {source} is not a member")
    report(f"{target} has the hardware, bridges and storages that the VM needs")
    if replica_time := findings["copy_time"]:
        date = time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(replica_time))
        age = format_age(time.time() - replica_time)
        report.warn(f"the replica on {target} is from {date}, {age} old: all later changes will be lost")

    if findings["fenced"]:
        report(f"the VM is an HA guest, so {source} has powered it off by now")
        return

    until = "until it is stopped"
    if seconds := findings.get("longest_run_s"):
        until = f"for up to {seconds:.0f} s after it lost quorum"
    report.warn(f"if {source} has only lost its network, the VM keeps running there {until}")

    if findings["unlocked"]:
        unlocked = ", ".join(findings["unlocked"])
        report.warn(f"{unlocked}: block devices are not locked: if the VM runs twice, its data is corrupted")
    if findings["locked"]:
        locked = ", ".join(findings["locked"])
        report.warn(f"{locked}: a second start is refused only if this storage supports locks across nodes")
