"""Migrates all guests away from a node, and chooses a target for each."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from typing import Any, NamedTuple, cast

from typing_extensions import TypedDict

from clusterd.client import AsyncClient, ClientError, Conflict, Failed
from clusterd.paths import DATACENTER
from guests.admin.migration import MigrationAnswer, Transfer, describe_migration
from guests.admin.session import Session
from guests.cluster import tree
from guests.cluster.overview import GuestRow, Overview, read_overview
from guests.config.affinity import Rules
from guests.config.options import read_workers

_UNLIMITED_MEMORY = 1 << 40  # MiB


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


async def drain_node(session: Session, node: str, target: str | None, transfer: Transfer, *, dry_run: bool) -> Drained:
    """Migrate all guests away from `node`, starting with the one that has the most memory.

    The result has an `error` for each guest that could not be migrated.

    target: the node that receives all guests, or None to choose the best node for each guest.
    """
    cluster = session.cluster
    source = (await tree.require_node(cluster, node))["name"]
    await session.join_group()
    await tree.catch_up(cluster)
    overview = await read_overview(cluster)
    rows = [row for row in overview.guests if row["node"] == source]
    rows.sort(key=lambda row: -(row["memory_mib"] or 0))

    capacity = _Capacity(
        free=await _read_free_memory(cluster, overview, source, target),
        needs={row["id"]: _needed_memory(row) for row in rows},
        owners={row["id"]: row["node"] for row in overview.guests if row["node"] != source},
        rules=await tree.read_rules(cluster),
    )
    datacenter = await tree.read_file(cluster, DATACENTER)
    workers = asyncio.Semaphore(read_workers(datacenter.text))
    group_locks = defaultdict[int, asyncio.Lock](asyncio.Lock)

    async def migrate_in_turn(row: GuestRow) -> DrainedGuest:
        vmid = row["id"]
        options = {**transfer._asdict(), "online": True, "dry_run": dry_run}

        # Guests that belong together migrate one at a time, so that the others can follow the first.
        group = [vmid, *capacity.rules.partners(vmid, "together")]
        async with group_locks[min(group)], workers:
            try:
                answer = await _migrate_away(session, row, capacity, options)
            except ClientError as error:
                session.report.warn(f"VM {vmid}: {error.message}")
                return {"id": vmid, "node": None, "error": error.as_dict()}
        session.report(describe_migration(vmid, answer, dry_run))
        return {"id": vmid, "node": answer["node"], "error": None}

    # Templates go last, because they cannot leave their linked clones behind.
    results: list[DrainedGuest] = []
    results += await asyncio.gather(*(migrate_in_turn(row) for row in rows if not row["template"]))
    results += await asyncio.gather(*(migrate_in_turn(row) for row in rows if row["template"]))
    results.sort(key=lambda result: result["id"])

    if not any(result["error"] for result in results):
        outcome = "can be drained" if dry_run and rows else "has no guests"
        session.report(f"{source} {outcome}")
    return {"node": source, "dry_run": dry_run, "guests": results}


async def _read_free_memory(
    cluster: AsyncClient, overview: Overview, source: str, target: str | None
) -> dict[str, int]:
    """Return node name -> free memory in MiB, for the nodes to which the guests of `source` may migrate."""
    closed = await tree.read_closed(cluster)
    excluded = {source, *closed}
    free = {name: report.memory for name, report in overview.reports.items() if name not in excluded}
    if not target:
        return free

    # A target that cannot receive guests is tried anyway, because the refused migration gives the reason.
    target_node = await tree.require_node(cluster, target)
    return {target_node["name"]: free.get(target, _UNLIMITED_MEMORY)}


def _needed_memory(row: GuestRow) -> int:
    """Return the MiB that a guest needs on its new node."""
    if row["state"] == "stopped":
        return 0
    return row["memory_mib"] or 0


class _Capacity(NamedTuple):
    """The state of a drain, including the migrations that are in progress.

    free:   node name -> free memory in MiB, for the nodes that may receive guests.
    needs:  guest ID -> MiB, for the guests to migrate.
    owners: the node of each guest that is not on the drained node.
    """

    free: dict[str, int]
    needs: dict[int, int]
    owners: dict[int, str]
    rules: Rules

    def reserve(self, vmid: int, node: str) -> None:
        """Count a guest as being on `node`, so that concurrent migrations take it into account."""
        self.free[node] -= self.needs[vmid]
        self.owners[vmid] = node

    def release(self, vmid: int, node: str) -> None:
        """Undo `reserve`."""
        self.free[node] += self.needs[vmid]
        del self.owners[vmid]

    def list_following(self, vmid: int) -> list[int]:
        """Return the guests that belong together with a guest, and are still on the drained node."""
        partners = self.rules.partners(vmid, "together")
        return [partner for partner in partners if partner in self.needs and partner not in self.owners]

    def find_obstacle(self, vmid: int, node: str) -> str:
        """Return why a guest, with those that must follow it, does not belong on a node, or ""."""
        group = [vmid, *self.list_following(vmid)]
        needed = sum(self.needs[member] for member in group)
        available = max(0, self.free[node])
        if needed > available:
            return f"{needed} MiB of memory are needed, and {node} has {available} MiB left"

        for member in group:
            for _, objection in self.rules.objections(member, node, self.owners):
                return objection
        return ""


async def _migrate_away(
    session: Session, row: GuestRow, capacity: _Capacity, options: dict[str, Any]
) -> MigrationAnswer:
    """Migrate a guest to the best node that can run it, and record that in `capacity`.

    If every node refuses the guest, the last refusal is raised.
    """
    vmid = row["id"]
    source = row["node"]

    # Prefer the nodes that have a replica, and then those with the most free memory.
    replica_nodes = {replica["node"] for replica in row["replicas"]}
    targets = sorted(capacity.free, key=lambda name: (name not in replica_nodes, -capacity.free[name], name))

    refusal: ClientError = Failed("every other node is in maintenance or offline, or does not run clusterd-guests")
    for target in targets:
        session.check_aborted()
        if obstacle := capacity.find_obstacle(vmid, target):
            hint = f"free some memory, or choose the node with `clusterctl guest migrate {vmid} NODE --online`"
            refusal = Conflict(obstacle, hint)
            continue

        # Only a failed dry run leads to the next node. An error of the migration itself is raised.
        capacity.reserve(vmid, target)
        dry_run_options = {**options, "dry_run": True}
        try:
            dry_run_answer = await _ask_to_migrate(session, vmid, source, target, dry_run_options)
            for partner in capacity.list_following(vmid):
                await _check_partner(session, partner, source, target, dry_run_options)
        except ClientError as error:
            capacity.release(vmid, target)
            refusal = error
            continue

        session.check_aborted()
        if options["dry_run"]:
            return dry_run_answer
        return await _ask_to_migrate(session, vmid, source, target, options)
    raise refusal


async def _check_partner(
    session: Session, partner: int, source: str, target: str, dry_run_options: dict[str, Any]
) -> None:
    """Raise ClientError if a guest that must stay together with the migrating guest could not follow it."""
    try:
        await _ask_to_migrate(session, partner, source, target, dry_run_options)
    except ClientError as error:
        error.message = f"it must stay together with VM {partner}, which cannot migrate: {error.message}"
        raise


async def _ask_to_migrate(
    session: Session, vmid: int, source: str, target: str, options: dict[str, Any]
) -> MigrationAnswer:
    answer = await session.ask(source, "migrate", vmid=vmid, node=target, quiet=True, wishes=options)
    return cast(MigrationAnswer, answer)
