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
    """The risks that the user must accept before a guest is taken from a node that is off.

    fenced:    True if the guest is protected and its old node has had enough time to kill it.
    copy_time: Unix time of the copy that will replace the guest's local disks; None if all disks are shared.
    protected: True if the guest will start automatically on its new node.
    """

    fenced: bool
    replica_time: float | None
    protected: bool


class Recovered(Origin):
    """A takeover that is complete or, after a dry run, possible. replica_time: see Takeover."""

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

    target:  the new owner, or None to choose the node with the newest copy of the guest's disks.
    confirm: called after the checks have passed. It must raise ClientError unless the user accepts the risks.
    """
    guest = await session.read_guest(vmid)
    if guest.node != source and target in (None, guest.node):
        await tree.require_node(session.cluster, source)
        return await report_no_change(session, guest)
    target = target or await _choose_target(session, guest)
    if source == target:
        raise UsageError(f"{source} cannot recover a VM from itself", "run this command on another node")
    found = await session.ask(target, "take", vmid=vmid, node=source, confirmed=None)
    _report_findings(session.report, source, target, found)
    if not dry_run:
        await confirm(RecoveryRisks(found["fenced"], found["copy_time"], found["protected"]))
        await session.ask(target, "take", vmid=vmid, node=source, confirmed=found["confirm"])
    session.report(f"VM {vmid} can be recovered on {target}" if dry_run else f"VM {vmid} now belongs to {target}")
    return {
        "id": vmid,
        "from": source,
        "node": target,
        "replica_time": found["copy_time"],
        "changed": not dry_run,
        "dry_run": dry_run,
    }


async def _choose_target(session: Session, guest: Guest) -> str:
    """Choose the node that takes over a guest, from the nodes that can run it.

    The node with the newest copy of the guest's disks is chosen. This node wins a tie.
    """
    me, reports = (await tree.require_node(session.cluster))["name"], await read_reports(session.cluster)
    able = await read_recovery_nodes(session.cluster, guest) or list(reports)
    replicas = {name: reports[name].replicas.get(guest.vmid, 0) for name in able if name in reports}
    closed = await tree.read_closed(session.cluster)
    return max(replicas, key=lambda name: (name not in closed, replicas[name], name == me), default=me)


def _report_findings(report: Report, source: str, target: str, found: dict[str, Any]) -> None:
    report(f"the cluster is quorate, and {source} is not a member")
    report(f"{target} has the hardware, bridges and storages that the VM needs")
    if then := found["copy_time"]:
        made, age = time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(then)), format_age(time.time() - then)
        report.warn(f"the replica on {target} is from {made}, {age} old: all later changes will be lost")
    if found["fenced"]:
        report(f"the VM is an HA guest, so {source} has fenced it by now")
        return
    until = "until it is stopped"
    if seconds := found.get("longest_run_s"):
        until = f"for up to {seconds:.0f} s after it lost quorum"
    report.warn(f"if {source} has only lost its network, the VM keeps running there {until}")
    if found["unlocked"]:
        report.warn(
            f"{', '.join(found['unlocked'])}: block devices are not locked: if the VM runs twice, its data is corrupted"
        )
    if found["locked"]:
        report.warn(
            f"{', '.join(found['locked'])}: QEMU's file lock prevents a second start, if the file system shares locks"
        )
