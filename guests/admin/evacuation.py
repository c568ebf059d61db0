"""Migrates a node's guests away and back, for the workflows that call clusterd/admin/node/node_guests.py."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import TypeVar

from clusterd.admin.node.node_guests import GuestOutcome
from clusterd.admin.shared.report import Recorder, Report
from clusterd.client import AsyncClient, Client, ClientError, NoQuorum, OutcomeUnknown
from clusterd.paths import DATACENTER
from guests.admin import migration, power
from guests.admin.drain import DrainedGuest, drain_node
from guests.admin.session import Session
from guests.cluster import homes, tree
from guests.cluster.boot_order import rank_of
from guests.cluster.homes import Away
from guests.cluster.overview import Overview, find_other_manager, read_overview, read_reports
from guests.cluster.recovery_nodes import SHARED_FILES, find_recovery_nodes
from guests.cluster.tree import Guest
from guests.config.options import read_workers
from guests.core.timing import longest_run

_T = TypeVar("_T")
_TRANSFER = migration.Transfer(migration.DEFAULT_MAX_PAUSE)


def move_away(client: Client, node: str, report: Report, *, stop: bool, dry_run: bool) -> list[GuestOutcome]:
    """Run `evacuate` with the permissions of `client`."""
    return _run(client, report, lambda session: evacuate(session, node, stop=stop, dry_run=dry_run))


def bring_back(client: Client, node: str, report: Report, *, dry_run: bool) -> list[GuestOutcome]:
    """Run `recall` with the permissions of `client`."""
    return _run(client, report, lambda session: recall(session, node, dry_run=dry_run))


def find_dependent(client: Client, node: str) -> list[int]:
    """Run `read_dependent` with the permissions of `client`."""
    return _run(client, Recorder(), lambda session: read_dependent(session.cluster, node))


def read_longest_runs(client: Client, node: int) -> dict[int, float]:
    """Return guest ID -> `longest_run` in seconds, for the HA guests of the node with this ID. Needs no quorum."""

    async def read(session: Session) -> list[tuple[int, float]]:
        ha_guests = await tree.read_ha_guests(session.cluster)
        return [(vmid, longest_run(settings)) for vmid, settings in ha_guests.items() if settings.node == node]

    return dict(_run(client, Recorder(), read))


class _Steps(Recorder):
    """Forwards steps and warnings. Several migrations run at once, so their progress is not shown."""

    def on_progress(self, text: str) -> None: ...
    def on_operations(self, count: int) -> None: ...


def _run(client: Client, report: Report, work: Callable[[Session], Awaitable[list[_T]]]) -> list[_T]:
    """Run a workflow on a connection of its own. Return an empty list if other software manages the guests."""

    async def run() -> list[_T]:
        async with AsyncClient(
            client.path, name=client.name, credential=client.credential, origin=client.origin
        ) as cluster:
            session = Session(cluster, _Steps(report))
            try:
                if await find_other_manager(cluster):
                    return []
                return await work(session)
            finally:
                await session.leave_group()

    return asyncio.run(run())


async def read_dependent(cluster: AsyncClient, node: str) -> list[int]:
    """Return the HA guests that can run on exactly two nodes, one of which is `node`."""
    ha_guests = await tree.read_ha_guests(cluster)
    reports = await read_reports(cluster)
    closed = await tree.read_closed(cluster) - {node}
    shared_files = await tree.read_files(cluster, SHARED_FILES)
    texts = {path: file.text for path, file in shared_files.items()}
    owners = await tree.read_owners(cluster)
    ha_owners = {vmid: owner for vmid, owner in owners.items() if vmid in ha_guests}

    dependent = []
    for guest in await tree.read_guests(cluster, ha_owners):
        recovery_nodes = set(find_recovery_nodes(guest.vmid, guest.text, texts, reports)) - closed
        possible_nodes = {guest.node, *recovery_nodes}
        if node in possible_nodes and len(possible_nodes) == 2:
            dependent.append(guest.vmid)
    return dependent


async def evacuate(session: Session, node: str, *, stop: bool, dry_run: bool) -> list[GuestOutcome]:
    """Record where a node's guests belong, and migrate them to other nodes. Return the outcome for each guest.

    A guest that is already away from another node keeps that node as its home.

    stop: True to shut down the running guests that cannot migrate, in the reverse of their start-up order.
    """
    cluster = session.cluster
    await tree.catch_up(cluster)
    overview = await read_overview(cluster)
    records = await homes.read_all(cluster)
    closed = await tree.read_closed(cluster)
    node_ids = {entry["name"]: entry["id"] for entry in overview.nodes}

    # The records are written first, so that the guests also return after an interrupted evacuation.
    if not dry_run:
        waiting_homes = {node_ids[name] for name in {node, *closed} & node_ids.keys()}
        for row in overview.guests:
            if row["node"] != node:
                continue
            vmid = row["id"]
            if vmid not in records or records[vmid].home not in waiting_homes:
                records[vmid] = Away(node_ids[node])
                await homes.write(cluster, vmid, records[vmid])

    drained = await drain_node(session, node, None, _TRANSFER, dry_run=dry_run)
    outcomes = _to_outcomes(drained["guests"], node, overview)

    to_stop = {vmid: node for vmid, outcome in outcomes.items() if stop and _is_stuck(outcome)}
    guests = await tree.read_guests(cluster, to_stop)
    for guest in sorted(guests, key=lambda guest: rank_of(guest.text), reverse=True):
        try:
            if dry_run:
                session.report.warn(f"VM {guest.vmid} would be shut down")
            else:
                record = records.get(guest.vmid, Away(node_ids[node]))
                await homes.write(cluster, guest.vmid, Away(record.home, stopped=node_ids[node]))
                await power.switch(session, guest.vmid, "shutdown", timeout=None, force=False)
            outcomes[guest.vmid] |= {"action": "stopped", "running": False}
        except ClientError as error:
            session.report.warn(f"VM {guest.vmid}: {error.message}")
            outcomes[guest.vmid]["error"] = error.as_dict()
    return list(outcomes.values())


def _to_outcomes(drained: list[DrainedGuest], node: str, before: Overview) -> dict[int, GuestOutcome]:
    """Return guest ID -> outcome, for the results of draining `node`."""
    stopped = {row["id"] for row in before.guests if row["state"] == "stopped"}
    return {
        guest["id"]: {
            "id": guest["id"],
            "node": guest["node"] or node,
            "action": "stays" if guest["error"] else "moved",
            "running": guest["id"] not in stopped,
            "error": guest["error"],
        }
        for guest in drained
    }


def _is_stuck(outcome: GuestOutcome) -> bool:
    """Return True if a guest is running, has not migrated, and would not migrate at the next attempt either."""
    error = outcome["error"]
    if not outcome["running"] or error is None:
        return False
    is_temporary = error.get("busy") or error["code"] in (NoQuorum.code, OutcomeUnknown.code)
    return not is_temporary


async def recall(session: Session, node: str, *, dry_run: bool) -> list[GuestOutcome]:
    """Migrate the guests that belong to a node back to it, and start those that its evacuation has shut down.

    Return the outcome for each guest that was migrated or started, or that has an error.
    """
    cluster = session.cluster
    await tree.catch_up(cluster)
    node_id = (await tree.require_node(cluster, node))["id"]
    all_records = await homes.read_all(cluster)
    records = {vmid: record for vmid, record in all_records.items() if node_id in (record.home, record.stopped)}
    overview = await read_overview(cluster)
    rows = {row["id"]: row for row in overview.guests if row["id"] in records}
    datacenter = await tree.read_file(cluster, DATACENTER)
    workers = asyncio.Semaphore(read_workers(datacenter.text))
    if rows:
        await session.join_group()

    async def recall_one(guest: Guest) -> GuestOutcome:
        record = records[guest.vmid]
        home = node if record.home == node_id else None
        is_running = rows[guest.vmid]["state"] != "stopped"
        return await _recall_guest(session, guest, record, home, is_running=is_running, dry_run=dry_run)

    async def recall_in_turn(guest: Guest) -> GuestOutcome:
        async with workers:
            return await recall_one(guest)

    owners = {vmid: row["node"] for vmid, row in rows.items()}
    guests = sorted(await tree.read_guests(cluster, owners), key=lambda guest: rank_of(guest.text))
    to_migrate = [guest for guest in guests if not records[guest.vmid].stopped]
    to_start = [guest for guest in guests if records[guest.vmid].stopped]

    # Migrations run in parallel, but the starts follow the start-up order.
    migrated = await asyncio.gather(*map(recall_in_turn, to_migrate))
    started = [await recall_one(guest) for guest in to_start]

    outcomes = [outcome for outcome in [*migrated, *started] if outcome["error"] or outcome["action"] != "stays"]
    return sorted(outcomes, key=lambda outcome: outcome["id"])


async def _recall_guest(
    session: Session, guest: Guest, record: Away, home: str | None, *, is_running: bool, dry_run: bool
) -> GuestOutcome:
    """Migrate a guest home, start it if an evacuation has shut it down, and update its record.

    home: the name of the guest's home node; None if the guest belongs to another node than the one that is back.
    """
    vmid = guest.vmid
    outcome: GuestOutcome = {"id": vmid, "node": guest.node, "action": "stays", "running": is_running, "error": None}
    try:
        if home is not None and guest.node != home:
            if not dry_run:
                await migration.migrate(session, vmid, home, _TRANSFER, online=True, dry_run=False)
            outcome |= {"node": home, "action": "moved"}

        if record.stopped:
            if not dry_run:
                await power.switch(session, vmid, "start")
            outcome |= {"action": "started", "running": True}

        if not dry_run:
            remaining_record = Away(record.home) if home is None else None
            await homes.write(session.cluster, vmid, remaining_record)
        elif outcome["action"] != "stays":
            action = "migrated to" if outcome["action"] == "moved" else "started on"
            session.report(f"VM {vmid} would be {action} {outcome['node']}")
    except ClientError as error:
        session.report.warn(f"VM {vmid}: {error.message}")
        outcome["error"] = error.as_dict()
    return outcome
