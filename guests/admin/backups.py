"""Backs guests up, schedules that, lists the backups, and restores them."""

from __future__ import annotations

from contextlib import suppress
from typing import TypedDict

from clusterd.client import ClientError, Conflict, NotFound
from clusterd.paths import backup_plan_path
from clusterd.text import format_age, format_size
from guests.admin.create import Created, migrate_new_guest
from guests.admin.session import Session
from guests.cluster import tree
from guests.cluster.overview import read_reports
from guests.cluster.tree import Change
from guests.config.backup_plan import BackupPlan


class BackedUp(TypedDict):
    """A new backup. frozen: False if it is like the disks after a power cut."""

    id: int
    backup: str
    bytes: int
    frozen: bool


class Unscheduled(TypedDict):
    """A guest without a schedule for backups. changed: it had one."""

    id: int
    changed: bool


class BackupRow(TypedDict):
    """A backup.

    time:        the Unix time at which it began.
    name, bytes: the guest's name, and the size of its images; None if the backup is incomplete or damaged.
    nodes:       those that can read it.
    """

    backup: str
    id: int
    time: int
    name: str | None
    bytes: int | None
    nodes: list[str]


async def back_up(session: Session, vmid: int, storage: str, plan: BackupPlan | None) -> BackedUp:
    """Back a guest up now. plan: its schedule from then on, which is stored only if this backup succeeds."""
    guest = await session.read_guest(vmid)
    done = await session.ask_owner(guest, "backup", storage=storage, scheduled=plan is not None)
    session.report(f"backed up VM {vmid} to {done['backup']}: {format_size(done['bytes'])}")
    if plan is not None:
        await _write_plan(session, vmid, plan.text)
        session.report(f"from now on, the VM is backed up {describe_plan(plan)}")
    return {"id": vmid, "backup": done["backup"], "bytes": done["bytes"], "frozen": done["frozen"]}


def describe_plan(plan: BackupPlan) -> str:
    return f"to {plan.storage} every {format_age(plan.every)} from {plan.at}, keeping {plan.keep}"


async def unschedule(session: Session, vmid: int) -> Unscheduled:
    """End a guest's scheduled backups. The existing ones stay."""
    changed = await _write_plan(session, vmid, "")
    session.report(f"VM {vmid} {'is no longer backed up' if changed else 'had no schedule; nothing was changed'}")
    return {"id": vmid, "changed": changed}


async def _write_plan(session: Session, vmid: int, text: str) -> bool:
    while True:
        await tree.catch_up(session.cluster)
        change = Change()
        change.write(backup_plan_path(vmid), await tree.read_file(session.cluster, backup_plan_path(vmid)), text)
        with suppress(Conflict):
            await change.commit(session.cluster)
            return bool(change.parts)


async def list_backups(session: Session, vmid: int | None) -> list[BackupRow]:
    """Return the backups that the running nodes can read, of one guest or of all."""
    rows, errors = await _collect_backups(session, vmid)
    for node, error in errors.items():
        session.report.warn(f"cannot list the backups on {node}: {error.message}")
    return rows


async def _collect_backups(session: Session, vmid: int | None) -> tuple[list[BackupRow], dict[str, ClientError]]:
    """Return the backups on the nodes that run guests, and the error of each node that did not list its own."""
    rows: dict[tuple[str, str], BackupRow] = {}
    errors = {}
    await session.join_group()
    for node in sorted(await read_reports(session.cluster)) or [
        (await tree.require_node(session.cluster, None))["name"]
    ]:
        try:
            found = (await session.ask(node, "list-backups", vmid=vmid))["backups"]
        except ClientError as error:
            errors[node] = error
            continue
        for one in found:
            key = one["backup"], "" if one.pop("shared") else node
            rows.setdefault(key, one | {"nodes": []})["nodes"].append(node)
    return sorted(rows.values(), key=lambda row: (row["id"], row["time"])), errors


async def restore(session: Session, backup: str, vmid: int | None, node: str | None, storage: str | None) -> Created:
    """Create a guest from a backup. If `node` cannot read that, the guest is restored beside it, and then moved.

    vmid:    its number, or None for the next free one.
    node:    None for this node or, if that cannot read the backup, for one that can.
    storage: for all disks, or None for their original storages.
    """
    wanted, number = (await tree.require_node(session.cluster, node))["name"], backup.partition("/vm-")[2].split("-")[0]
    is_number = number.isascii() and number.isdigit() and len(number) < 11
    rows, errors = await _collect_backups(session, int(number)) if is_number else ([], {})
    holders = [name for row in rows if row["backup"] == backup for name in row["nodes"]]
    if not holders and errors:
        silent, error = next(iter(errors.items()))
        error.message = f"cannot look for the backup on {silent}: {error.message}"
        raise error
    if not holders:
        raise NotFound(
            f"the backup {backup[:120]} was not found on any node that runs clusterd-guests",
            "run `clusterctl guest backups`",
        )
    holder = wanted if wanted in holders else holders[0]
    vmid = int((await session.ask(holder, "restore", backup=backup, vmid=vmid, storage=storage))["id"])
    session.report(f"restored VM {vmid} on {holder}")
    return await migrate_new_guest(session, vmid, holder, node)
