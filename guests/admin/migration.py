"""Migrates a guest to another node."""

from __future__ import annotations

from typing import NamedTuple, cast

from typing_extensions import TypedDict

from guests.admin.session import Session
from guests.cluster import tree
from guests.cluster.tree import Guest

DEFAULT_MAX_PAUSE = 2.0  # seconds


class Transfer(NamedTuple):
    """The network settings of a migration. See MigrationOptions in guests/service/migration/outgoing.py."""

    max_pause: float
    network: str | None = None
    secure: bool | None = None
    limit: int | None = None


Origin = TypedDict("Origin", {"from": str})


class MigrationAnswer(Origin):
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


class Migrated(MigrationAnswer):
    """A migration that is complete or, after a dry run, possible."""

    id: int
    dry_run: bool
    changed: bool


class Unchanged(TypedDict):
    """A guest that was already on the wanted node. `changed` is False."""

    id: int
    node: str
    changed: bool


async def migrate(
    session: Session, vmid: int, node: str, transfer: Transfer, *, online: bool, dry_run: bool
) -> Migrated | Unchanged:
    """Migrate a guest and its local disks to `node`.

    online: True to allow a live migration if the guest is running.
    """
    guest = await session.read_guest(vmid)
    if guest.node == node:
        return await report_no_change(session, guest)

    options = {**transfer._asdict(), "online": online, "dry_run": dry_run}
    answer = cast(MigrationAnswer, await session.ask_owner(guest, "migrate", node=node, wishes=options))
    if answer["online"] and answer["type"] == "insecure":
        session.report.warn("the migration is not encrypted: anyone on that network can read the VM's memory")
    session.report(describe_migration(vmid, answer, dry_run))

    # The user has chosen the node, so a broken `together` or `apart` rule is only a warning.
    rules = await tree.read_rules(session.cluster)
    owners = await tree.read_owners(session.cluster)
    for _, objection in rules.objections(vmid, node, owners):
        session.report.warn(objection)
    return {"id": vmid, **answer, "dry_run": dry_run, "changed": not dry_run}


async def report_no_change(session: Session, guest: Guest) -> Unchanged:
    """Report that a guest is already on the target node.

    Raises NoQuorum if this node has no quorum, because the guest may then have migrated without this node noticing.
    """
    await tree.catch_up(session.cluster)
    session.report(f"VM {guest.vmid} is already on {guest.node}; nothing was changed")
    return {"id": guest.vmid, "node": guest.node, "changed": False}


def describe_migration(vmid: int, moved: MigrationAnswer, dry_run: bool) -> str:
    """Return the sentence that reports a migration or, after a dry run, what it would copy."""
    if dry_run:
        parts = list(moved["disks"])
        if moved["online"]:
            parts.append("its memory")
        copied = f", copying {' and '.join(parts)} to {moved['address']}" if parts else ""
        return f"VM {vmid} can migrate from {moved['from']} to {moved['node']}{copied}"

    if moved["pause_s"] is None:
        return f"VM {vmid} is now on {moved['node']}"
    return f"VM {vmid} is now running on {moved['node']}; it was paused for {moved['pause_s'] * 1000:.0f} ms"
