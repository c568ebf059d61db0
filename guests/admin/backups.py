"""Backs guests up, schedules that, lists the backups, and restores them."""

from __future__ import annotations

from contextlib import suppress

from typing_extensions import TypedDict

from clusterd.client import ClientError, Conflict, NotFound
from clusterd.paths import backup_plan_path
from clusterd.text import format_age, format_size
from guests.admin.create import Created, migrate_new_guest
from guests.admin.session import Session
from guests.cluster import tree
from guests.cluster.overview import read_reports
from guests.cluster.tree import Change
from guests.config.backup_plan import MAX_LISTED, BackupPlan

_MAX_VMID_DIGITS = 10


class BackedUp(TypedDict):
    """A new backup. frozen: False if it is only crash-consistent, like the disks after a power cut."""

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
    answer = await session.ask_owner(guest, "backup", storage=storage, scheduled=plan is not None)
    session.report(f"backed up VM {vmid} to {answer['backup']}: {format_size(answer['bytes'])}")
    if plan is not None:
        await _write_plan(session, vmid, plan.text)
        session.report(f"from now on, the VM is backed up {describe_plan(plan)}")
    return {"id": vmid, "backup": answer["backup"], "bytes": answer["bytes"], "frozen": answer["frozen"]}


def describe_plan(plan: BackupPlan) -> str:
    return f"to {plan.storage} every {format_age(plan.every)} from {plan.at}, keeping {plan.keep}"


async def unschedule(session: Session, vmid: int) -> Unscheduled:
    """End a guest's scheduled backups. The existing ones stay."""
    changed = await _write_plan(session, vmid, "")
    outcome = "is no longer backed up" if changed else "had no schedule; nothing was changed"
    session.report(f"VM {vmid} {outcome}")
    return {"id": vmid, "changed": changed}


async def _write_plan(session: Session, vmid: int, text: str) -> bool:
    """Replace a guest's backup schedule, or delete it if `text` is empty. Return True if it has changed."""
    path = backup_plan_path(vmid)
    while True:
        await tree.catch_up(session.cluster)
        file = await tree.read_file(session.cluster, path)
        change = Change()
        change.write(path, file, text)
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
    await session.join_group()
    nodes = sorted(await read_reports(session.cluster))
    if not nodes:
        this_node = await tree.require_node(session.cluster, None)
        nodes = [this_node["name"]]

    rows: dict[tuple[str, str], BackupRow] = {}
    errors = {}
    for node in nodes:
        try:
            answer = await session.ask(node, "list-backups", vmid=vmid)
        except ClientError as error:
            errors[node] = error
            continue

        # A backup on shared storage gets one row for all nodes. Local backups of the same name are different backups.
        for entry in answer["backups"]:
            is_shared = entry.pop("shared")
            key = (entry["backup"], "" if is_shared else node)
            row = rows.setdefault(key, entry | {"nodes": []})
            row["nodes"].append(node)
    return sorted(rows.values(), key=lambda row: (row["id"], row["time"])), errors


async def restore(session: Session, backup: str, vmid: int | None, node: str | None, storage: str | None) -> Created:
    """Create a guest from a backup. Raises NotFound if no node has the backup.

    If `node` cannot read the backup, the guest is restored on a node that can, and then migrated.

    vmid:    the new guest's ID, or None for the next free one.
    node:    None for this node or, if this node cannot read the backup, for one that can.
    storage: for all disks, or None for their original storages.
    """
    wanted = (await tree.require_node(session.cluster, node))["name"]
    holders = await _find_holders(session, backup, wanted)
    holder = wanted if wanted in holders else holders[0]

    answer = await session.ask(holder, "restore", backup=backup, vmid=vmid, storage=storage)
    restored_vmid = int(answer["id"])
    session.report(f"restored VM {restored_vmid} on {holder}")
    return await migrate_new_guest(session, restored_vmid, holder, node)


async def _find_holders(session: Session, backup: str, wanted: str) -> list[str]:
    """Return the nodes that can read a backup. Raises ClientError if there is none.

    wanted: the node to try if the lists of backups are incomplete.
    """
    original_vmid = _parse_vmid(backup)
    if original_vmid is not None:
        rows, errors = await _collect_backups(session, original_vmid)
        holders = [name for row in rows if row["backup"] == backup for name in row["nodes"]]
        if holders:
            return holders
        if len(rows) >= MAX_LISTED:
            return [wanted]

        # The backup may be on a node that could not list its backups.
        if errors:
            failed_node, error = next(iter(errors.items()))
            error.message = f"cannot look for the backup on {failed_node}: {error.message}"
            raise error

    raise NotFound(
        f"the backup {backup[:120]} was not found on any node that runs clusterd-guests",
        "run `clusterctl guest backups`",
    )


def _parse_vmid(backup: str) -> int | None:
    """Return the guest ID in a backup's name, or None if the name has none."""
    after_prefix = backup.partition("/vm-")[2]
    digits = after_prefix.split("-")[0]
    if digits.isascii() and digits.isdigit() and len(digits) <= _MAX_VMID_DIGITS:
        return int(digits)
    return None
