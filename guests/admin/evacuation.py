"""Moves a node's guests away and back, for the workflows that call clusterd/admin/node/node_guests.py."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any, TypeVar

from clusterd.admin.node.node_guests import GuestOutcome
from clusterd.admin.shared.report import Recorder, Report
from clusterd.client import AsyncClient, Client, ClientError, NoQuorum, OutcomeUnknown
from clusterd.paths import DATACENTER
from guests.admin import migration, power
from guests.admin.drain import drain_node
from guests.admin.session import Session
from guests.cluster import homes, tree
from guests.cluster.boot_order import rank_of
from guests.cluster.homes import Away
from guests.cluster.overview import find_other_manager, read_overview, read_reports
from guests.cluster.recovery_nodes import SHARED_FILES, find_recovery_nodes
from guests.cluster.tree import Guest
from guests.config.options import read_workers
from guests.core.timing import longest_run

_T = TypeVar("_T")
_TRANSFER = migration.Transfer(migration.DEFAULT_MAX_PAUSE)


def move_away(client: Client, node: str, report: Report, *, stop: bool, dry_run: bool) -> list[GuestOutcome]:
    """Run `evacuate` with the rights of `client`."""
    return _run(client, report, lambda session: evacuate(session, node, stop=stop, dry_run=dry_run))


def bring_back(client: Client, node: str, report: Report, *, dry_run: bool) -> list[GuestOutcome]:
    """Run `recall` with the rights of `client`."""
    return _run(client, report, lambda session: recall(session, node, dry_run=dry_run))


def find_dependent(client: Client, node: str) -> list[int]:
    """Run `read_dependent` with the rights of `client`."""
    return _run(client, Recorder(), lambda session: read_dependent(session.cluster, node))


def read_longest_runs(client: Client, node: int) -> dict[int, float]:
    """Return `longest_run` for each protected guest of the node with this id. Needs no quorum."""

    async def read(session: Session) -> list[tuple[int, float]]:
        ha_guests = await tree.read_ha_guests(session.cluster)
        return [(vmid, longest_run(one)) for vmid, one in ha_guests.items() if one.node == node]

    return dict(_run(client, Recorder(), read))


class _Steps(Recorder):
    """Forwards steps and warnings. Several migrations run at once, so their progress is not shown."""

    def on_progress(self, text: str) -> None: ...
    def on_operations(self, count: int) -> None: ...


def _run(client: Client, report: Report, work: Callable[[Session], Awaitable[list[_T]]]) -> list[_T]:
    async def run() -> list[_T]:
        async with AsyncClient(
            client.path, name=client.name, credential=client.credential, origin=client.origin
        ) as cluster:
            session = Session(cluster, _Steps(report))
            try:
                return [] if await find_other_manager(cluster) else await work(session)
            finally:
                await session.leave_group()

    return asyncio.run(run())


async def read_dependent(cluster: AsyncClient, node: str) -> list[int]:
    """Return the protected guests that can run on two nodes, one of which is `node`."""
    protected, reports = await tree.read_ha_guests(cluster), await read_reports(cluster)
    closed = await tree.read_closed(cluster) - {node}
    files = {path: file.text for path, file in (await tree.read_files(cluster, SHARED_FILES)).items()}
    owners = {vmid: owner for vmid, owner in (await tree.read_owners(cluster)).items() if vmid in protected}
    hosts = {
        guest.vmid: {guest.node, *set(find_recovery_nodes(guest.vmid, guest.text, files, reports)) - closed}
        for guest in await tree.read_guests(cluster, owners)
    }
    return [vmid for vmid, names in hosts.items() if node in names and len(names) == 2]


def _is_lasting(error: dict[str, Any] | None) -> bool:
    """Return True if a guest cannot move, and False if it has moved or may do so at the next attempt."""
    return error is not None and not error.get("busy") and error["code"] not in (NoQuorum.code, OutcomeUnknown.code)


async def evacuate(session: Session, node: str, *, stop: bool, dry_run: bool) -> list[GuestOutcome]:
    """Record where a node's guests belong, and move them to other nodes.

    A guest that is already away from another node keeps that node as its home.

    stop: True to shut down the running guests that cannot move, in the reverse of their start-up order.
    """
    cluster = session.cluster
    await tree.catch_up(cluster)
    overview, known, closed = (
        await read_overview(cluster),
        await homes.read_all(cluster),
        await tree.read_closed(cluster),
    )
    ids = {one["name"]: one["id"] for one in overview.nodes}
    waiting = {ids[name] for name in {node, *closed} & ids.keys()}
    for vmid in (row["id"] for row in overview.guests if row["node"] == node and not dry_run):
        if vmid not in known or known[vmid].home not in waiting:
            known[vmid] = Away(ids[node])
            await homes.write(cluster, vmid, known[vmid])
    off = {row["id"] for row in overview.guests if row["state"] == "stopped"}
    found: dict[int, GuestOutcome] = {
        one["id"]: {
            "id": one["id"],
            "node": one["node"] or node,
            "action": "stays" if one["error"] else "moved",
            "running": one["id"] not in off,
            "error": one["error"],
        }
        for one in (await drain_node(session, node, None, _TRANSFER, dry_run=dry_run))["guests"]
    }
    stuck = {vmid: node for vmid, one in found.items() if stop and one["running"] and _is_lasting(one["error"])}
    for guest in sorted(await tree.read_guests(cluster, stuck), key=lambda one: rank_of(one.text), reverse=True):
        try:
            if dry_run:
                session.report.warn(f"VM {guest.vmid} would be shut down")
            else:
                await homes.write(cluster, guest.vmid, Away(known.get(guest.vmid, Away(ids[node])).home, ids[node]))
                await power.switch(session, guest.vmid, "shutdown", timeout=None, force=False)
            found[guest.vmid] |= {"action": "stopped", "running": False}
        except ClientError as error:
            session.report.warn(f"VM {guest.vmid}: {error.message}")
            found[guest.vmid]["error"] = error.as_dict()
    return list(found.values())


async def recall(session: Session, node: str, *, dry_run: bool) -> list[GuestOutcome]:
    """Move the guests that belong to a node back to it, and start those that were shut down for its sake."""
    cluster = session.cluster
    await tree.catch_up(cluster)
    ident = (await tree.require_node(cluster, node))["id"]
    records = {vmid: one for vmid, one in (await homes.read_all(cluster)).items() if ident in one}
    rows = {row["id"]: row for row in (await read_overview(cluster)).guests if row["id"] in records}
    workers = asyncio.Semaphore(read_workers((await tree.read_file(cluster, DATACENTER)).text))
    if rows:
        await session.join_group()

    async def recall_one(guest: Guest) -> GuestOutcome | None:
        vmid, record = guest.vmid, records[guest.vmid]
        running = rows[vmid]["state"] != "stopped"
        found: GuestOutcome = {"id": vmid, "node": guest.node, "action": "stays", "running": running, "error": None}
        try:
            if record.home == ident and guest.node != node:
                if not dry_run:
                    await migration.migrate(session, vmid, node, _TRANSFER, online=True, dry_run=False)
                found |= {"node": node, "action": "moved"}
            if record.stopped:
                if not dry_run:
                    await power.switch(session, vmid, "start")
                found |= {"action": "started", "running": True}
            if dry_run and found["action"] != "stays":
                outcome = "migrated to" if found["action"] == "moved" else "started on"
                session.report(f"VM {vmid} would be {outcome} {found['node']}")
            elif not dry_run:
                await homes.write(cluster, vmid, None if record.home == ident else Away(record.home))
        except ClientError as error:
            session.report.warn(f"VM {vmid}: {error.message}")
            found["error"] = error.as_dict()
        return found if found["error"] or found["action"] != "stays" else None

    async def in_turn(guest: Guest) -> GuestOutcome | None:
        async with workers:
            return await recall_one(guest)

    guests = sorted(
        await tree.read_guests(cluster, {vmid: row["node"] for vmid, row in rows.items()}),
        key=lambda one: rank_of(one.text),
    )
    moved = await asyncio.gather(*(in_turn(guest) for guest in guests if not records[guest.vmid].stopped))
    started = [await recall_one(guest) for guest in guests if records[guest.vmid].stopped]
    return sorted(filter(None, [*moved, *started]), key=lambda one: one["id"])
