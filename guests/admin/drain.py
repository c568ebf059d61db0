"""Migrates all guests away from a node, and chooses a target for each."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from functools import partial
from typing import Any, NamedTuple, TypedDict, cast

from clusterd.client import ClientError, Conflict, Failed
from clusterd.paths import DATACENTER
from guests.admin.migration import MigrationAnswer, Transfer, describe_migration
from guests.admin.session import Session
from guests.cluster import tree
from guests.cluster.overview import GuestRow, read_overview
from guests.config.affinity import Rules
from guests.config.options import read_workers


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
    capacity = _Capacity(free, needs, owners, await tree.read_rules(cluster))
    workers = asyncio.Semaphore(read_workers((await tree.read_file(cluster, DATACENTER)).text))

    turns = defaultdict[int, asyncio.Lock](asyncio.Lock)  # guests that belong together follow the first one

    async def move(row: GuestRow) -> DrainedGuest:
        async with turns[min([row["id"], *capacity.rules.partners(row["id"], "together")])], workers:
            try:
                moved = await _migrate_away(
                    session, row, capacity, {**transfer._asdict(), "online": True, "dry_run": dry_run}
                )
            except ClientError as error:
                session.report.warn(f"VM {row['id']}: {error.message}")
                return {"id": row["id"], "node": None, "error": error.as_dict()}
        session.report(describe_migration(row["id"], moved, dry_run))
        return {"id": row["id"], "node": moved["node"], "error": None}

    results: list[DrainedGuest] = []
    for templates in (False, True):  # they cannot leave their linked clones behind
        results += await asyncio.gather(*(move(row) for row in rows if row["template"] == templates))
    results.sort(key=lambda result: result["id"])
    if not any(result["error"] for result in results):
        session.report(f"{source} {'can be drained' if dry_run and rows else 'has no guests'}")
    return {"node": source, "dry_run": dry_run, "guests": results}


class _Capacity(NamedTuple):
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


async def _migrate_away(
    session: Session, row: GuestRow, capacity: _Capacity, options: dict[str, Any]
) -> MigrationAnswer:
    """Move a guest to the best node that can run it, and record that in `room`."""
    vmid, free, replica_nodes = row["id"], capacity.free, {replica["node"] for replica in row["replicas"]}
    refusal: ClientError = Failed("every other node is in maintenance or offline, or does not run clusterd-guests")
    for node in sorted(free, key=lambda name: (name not in replica_nodes, -free[name], name)):
        session.check_aborted()
        if obstacle := capacity.find_obstacle(vmid, node):
            refusal = Conflict(
                obstacle, f"free some memory, or choose the node with `clusterctl guest migrate {vmid} NODE --online`"
            )
            continue
        free[node], capacity.owners[vmid] = free[node] - capacity.needs[vmid], node
        arguments: dict[str, Any] = {"vmid": vmid, "node": node, "quiet": True}
        try:
            check = partial(session.ask, row["node"], "migrate", **arguments, wishes={**options, "dry_run": True})
            checked = await check()
            for other in capacity.list_following(vmid):
                try:
                    await check(vmid=other)
                except ClientError as error:
                    error.message = f"it must stay together with VM {other}, which cannot migrate: {error.message}"
                    raise
        except ClientError as error:
            free[node] += capacity.needs[vmid]
            del capacity.owners[vmid]
            refusal = error
            continue
        session.check_aborted()
        moved = (
            checked if options["dry_run"] else await session.ask(row["node"], "migrate", **arguments, wishes=options)
        )
        return cast(MigrationAnswer, moved)
    raise refusal
