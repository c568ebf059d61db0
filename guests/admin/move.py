"""Moves guests to other nodes: by migration, or by taking them from a node that is off."""

from __future__ import annotations

import asyncio
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, NamedTuple, TypedDict, cast

from clusterd.admin.shared.report import Report
from clusterd.client import ClientError, Conflict, Failed, UsageError
from clusterd.paths import DATACENTER
from clusterd.text import format_age
from guests.admin.session import Session
from guests.cluster import tree
from guests.cluster.orphans import read_takers
from guests.cluster.overview import GuestRow, read_overview, read_reports
from guests.cluster.tree import Guest
from guests.config.options import read_workers
from guests.config.placement import Rules

DEFAULT_MAX_PAUSE = 2.0  # seconds


class Transfer(NamedTuple):
    """The network settings of a migration. See MigrationOptions in guests/service/departure.py."""

    max_pause: float
    network: str | None = None
    secure: bool | None = None
    limit: int | None = None


class Takeover(NamedTuple):
    """The risks that the user must accept before a guest is taken from a node that is off.

    fenced:    True if the guest is protected and its old node has had enough time to kill it.
    copy_time: Unix time of the copy that will replace the guest's local disks; None if all disks are shared.
    protected: True if the guest will start automatically on its new node.
    """

    fenced: bool
    copy_time: float | None
    protected: bool


_Origin = TypedDict("_Origin", {"from": str})


class _Route(_Origin):
    """The answer of a guest's node to `migrate`.

    type:    `secure`, or `insecure` if the memory is not encrypted.
    address: the address of `node` that receives the data.
    disks:   the local volumes that are copied.
    pause_s: the seconds for which the guest was paused; None if it was not running, and after a dry run.
    """

    node: str
    online: bool
    type: str
    address: str
    disks: list[str]
    pause_s: float | None


class Migrated(_Route):
    """A migration that is complete or, after a dry run, possible."""

    id: int
    dry_run: bool
    changed: bool


class Unmoved(TypedDict):
    """A guest that was already on the wanted node. `changed` is False."""

    id: int
    node: str
    changed: bool


class DrainedGuest(TypedDict):
    """A guest of a drained node, with either its new node or the error that made it stay."""

    id: int
    node: str | None
    error: dict[str, Any] | None


class Drained(TypedDict):
    """A node that was to be emptied, and the outcome for each of its guests."""

    node: str
    dry_run: bool
    guests: list[DrainedGuest]


class Taken(_Origin):
    """A takeover that is complete or, after a dry run, possible. replica_time: see Takeover."""

    id: int
    node: str
    replica_time: float | None
    changed: bool
    dry_run: bool


async def migrate(
    session: Session, vmid: int, node: str, transfer: Transfer, *, online: bool, dry_run: bool
) -> Migrated | Unmoved:
    """Move a guest and its local disks to `node`.

    online: True to move the guest even if it is running.
    """
    guest = await session.read_guest(vmid)
    if guest.node == node:
        return await _report_no_change(session, guest)
    options = {**transfer._asdict(), "online": online, "dry_run": dry_run}
    moved = cast(_Route, await session.ask_owner(guest, "migrate", node=node, wishes=options))
    if moved["online"] and moved["type"] == "insecure":
        session.report.warn("the migration is not encrypted: anyone on that network can read the VM's memory")
    session.report(_describe_move(vmid, moved, dry_run))
    for _, text in (await tree.read_rules(session.cluster)).objections(
        vmid, node, await tree.read_owners(session.cluster)
    ):
        session.report.warn(text)
    return {"id": vmid, **moved, "dry_run": dry_run, "changed": not dry_run}


async def _report_no_change(session: Session, guest: Guest) -> Unmoved:
    """Report that a guest is already on the target node.

    Raises NoQuorum if this node has no quorum, because the guest may then have moved without this node noticing.
    """
    await tree.catch_up(session.cluster)
    session.report(f"VM {guest.vmid} is already on {guest.node}; nothing was changed")
    return {"id": guest.vmid, "node": guest.node, "changed": False}


def _describe_move(vmid: int, moved: _Route, dry_run: bool) -> str:
    if dry_run:
        parts = [*moved["disks"], *(["its memory"] if moved["online"] else [])]
        copied = f", copying {' and '.join(parts)} to {moved['address']}" if parts else ""
        return f"VM {vmid} can migrate from {moved['from']} to {moved['node']}{copied}"
    if moved["pause_s"] is None:
        return f"VM {vmid} is now on {moved['node']}"
    return f"VM {vmid} is now running on {moved['node']}; it was paused for {moved['pause_s'] * 1000:.0f} ms"


async def drain(session: Session, node: str, target: str | None, transfer: Transfer, *, dry_run: bool) -> Drained:
    """Move all guests away from `node`, starting with the one that has the most memory.

    The result has an `error` for each guest that could not be moved.

    target: the node that receives all guests, or None to choose the best node for each guest.
    """
    cluster = session.cluster
    source = (await tree.require_node(cluster, node))["name"]
    await session.join_group()
    await tree.catch_up(cluster)
    overview = await read_overview(cluster)
    rows = sorted((row for row in overview.guests if row["node"] == source), key=lambda row: -(row["memory_mib"] or 0))
    closed = {source, *await tree.read_closed(cluster)}
    free = {name: report.memory for name, report in overview.reports.items() if name not in closed}
    if target:
        free = {(await tree.require_node(cluster, target))["name"]: free.get(target, 1 << 40)}  # it gives the reason
    needs = {row["id"]: 0 if row["state"] == "stopped" else row["memory_mib"] or 0 for row in rows}
    owners = {row["id"]: row["node"] for row in overview.guests if row["node"] != source}
    room = _Room(free, needs, owners, await tree.read_rules(cluster))
    workers = asyncio.Semaphore(read_workers((await tree.read_file(cluster, DATACENTER)).text))

    turns = defaultdict[int, asyncio.Lock](asyncio.Lock)  # guests that belong together follow the first one

    async def move(row: GuestRow) -> DrainedGuest:
        async with turns[min([row["id"], *room.rules.partners(row["id"], "together")])], workers:
            try:
                moved = await _move_away(session, row, room, {**transfer._asdict(), "online": True, "dry_run": dry_run})
            except ClientError as error:
                session.report.warn(f"VM {row['id']}: {error.message}")
                return {"id": row["id"], "node": None, "error": error.as_dict()}
        session.report(_describe_move(row["id"], moved, dry_run))
        return {"id": row["id"], "node": moved["node"], "error": None}

    results: list[DrainedGuest] = []
    for templates in (False, True):  # they cannot leave their linked clones behind
        results += await asyncio.gather(*(move(row) for row in rows if row["template"] == templates))
    results.sort(key=lambda result: result["id"])
    if not any(result["error"] for result in results):
        session.report(f"{source} {'can be drained' if dry_run and rows else 'has no guests'}")
    return {"node": source, "dry_run": dry_run, "guests": results}


class _Room(NamedTuple):
    """The state of a drain, including the moves that are in progress.

    free:   node name -> free memory in MiB, for the nodes that may receive guests.
    needs:  guest number -> MiB, for the guests to move.
    owners: the node of each guest that is not on the drained node.
    """

    free: dict[str, int]
    needs: dict[int, int]
    owners: dict[int, str]
    rules: Rules

    def list_following(self, vmid: int) -> list[int]:
        """Return the guests that belong together with a guest, and are still on the drained node."""
        return [one for one in self.rules.partners(vmid, "together") if one in self.needs and one not in self.owners]

    def find_obstacle(self, vmid: int, node: str) -> str:
        """Return why a guest, with those that must follow it, does not belong on a node, or ""."""
        group = vmid, *self.list_following(vmid)
        if (needed := sum(self.needs[one] for one in group)) > max(0, self.free[node]):
            return f"{needed} MiB of memory are needed, and {node} has {max(0, self.free[node])} MiB left"
        return next((text for one in group for _, text in self.rules.objections(one, node, self.owners)), "")


async def _move_away(session: Session, row: GuestRow, room: _Room, options: dict[str, Any]) -> _Route:
    """Move a guest to the best node that can run it, and record that in `room`."""
    vmid, free, holders = row["id"], room.free, {copy["node"] for copy in row["replicas"]}
    refusal: ClientError = Failed("every other node is in maintenance or offline, or does not run clusterd-guests")
    for node in sorted(free, key=lambda name: (name not in holders, -free[name], name)):
        session.check_aborted()
        if obstacle := room.find_obstacle(vmid, node):
            refusal = Conflict(
                obstacle, f"free some memory, or choose the node with `clusterctl guest migrate {vmid} NODE --online`"
            )
            continue
        free[node], room.owners[vmid] = free[node] - room.needs[vmid], node
        arguments: dict[str, Any] = {"vmid": vmid, "node": node, "quiet": True}
        try:
            check = partial(session.ask, row["node"], "migrate", **arguments, wishes={**options, "dry_run": True})
            checked = await check()
            for other in room.list_following(vmid):
                try:
                    await check(vmid=other)
                except ClientError as error:
                    error.message = f"it must stay together with VM {other}, which cannot migrate: {error.message}"
                    raise
        except ClientError as error:
            free[node] += room.needs[vmid]
            del room.owners[vmid]
            refusal = error
            continue
        session.check_aborted()
        moved = (
            checked if options["dry_run"] else await session.ask(row["node"], "migrate", **arguments, wishes=options)
        )
        return cast(_Route, moved)
    raise refusal


async def take(
    session: Session,
    vmid: int,
    source: str,
    target: str | None,
    confirm: Callable[[Takeover], Awaitable[None]],
    *,
    dry_run: bool,
) -> Taken | Unmoved:
    """Reassign a guest from the offline node `source` to another node.

    target:  the new owner, or None to choose the node with the newest copy of the guest's disks.
    confirm: called after the checks have passed. It must raise ClientError unless the user accepts the risks.
    """
    guest = await session.read_guest(vmid)
    if guest.node != source and target in (None, guest.node):
        await tree.require_node(session.cluster, source)
        return await _report_no_change(session, guest)
    target = target or await _choose_taker(session, guest)
    if source == target:
        raise UsageError(f"{source} cannot recover a VM from itself", "run this command on another node")
    found = await session.ask(target, "take", vmid=vmid, node=source, confirmed=None)
    _report_findings(session.report, source, target, found)
    if not dry_run:
        await confirm(Takeover(found["fenced"], found["copy_time"], found["protected"]))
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


async def _choose_taker(session: Session, guest: Guest) -> str:
    """Choose the node that takes over a guest, from the nodes that can run it.

    The node with the newest copy of the guest's disks is chosen. This node wins a tie.
    """
    me, reports = (await tree.require_node(session.cluster))["name"], await read_reports(session.cluster)
    able = await read_takers(session.cluster, guest) or list(reports)
    copies = {name: reports[name].copies.get(guest.vmid, 0) for name in able if name in reports}
    closed = await tree.read_closed(session.cluster)
    return max(copies, key=lambda name: (name not in closed, copies[name], name == me), default=me)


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
