"""Finds guests in the replicated tree, and changes their owners.

A guest belongs to the node whose directory contains the guest's configuration file. Every start and every change of
owner is a compare-and-set on that file's revision. If several attempts expect the same revision, at most one succeeds.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, NamedTuple

from clusterd.client import AsyncClient, ClientError, Conflict, NotFound
from clusterd.paths import (
    HELD_GUESTS,
    PLACEMENT_RULES,
    PROTECTED_GUESTS,
    REPLICATION_JOBS,
    STORAGES,
    UNPROTECTED_GUESTS,
    away_path,
    backup_plan_path,
    closing_paths,
    guests_folder,
    hold_path,
    maintenance_path,
    node_folder,
    rule_path,
)
from guests.cluster.majority import require_majority
from guests.config import jobs
from guests.config.affinity import Rules, parse_rule
from guests.config.guest_file import guest_path, parse_owners, read_keys
from guests.config.ha_settings import HaSettings, ha_settings_path, parse_ha_settings
from guests.config.suspended_ha import format_suspended_ha, parse_suspended_ha

if TYPE_CHECKING:
    from clusterd.control.responses.status import Node

MARKS = ha_settings_path, hold_path, away_path, rule_path, backup_plan_path
"""Each returns the path of a file that belongs to the guest with a given number, and must not outlive it."""
_BATCH = 100  # files per request
_RETRY = 0.1  # seconds between attempts while the outcome cannot be known


class File(NamedTuple):
    """The content of a file. A missing file is empty and has the revision 0."""

    text: str = ""
    revision: int = 0


class Guest(NamedTuple):
    """A guest's configuration file at one revision.

    node: the name of the node that owns the guest.
    """

    vmid: int
    node: str
    revision: int
    text: str = ""

    @property
    def path(self) -> str:
        return guest_path(self.node, self.vmid)

    @property
    def keys(self) -> dict[str, str]:
        return read_keys(self.text)


@dataclass(slots=True)
class Change:
    """A transaction on the tree: its operations, and the file revisions that it requires."""

    parts: list[dict[str, Any]] = field(default_factory=list)
    conditions: dict[str, int] = field(default_factory=dict)

    def write(self, path: str, old: File, text: str) -> None:
        """Add a write that succeeds only if the file still has `old.revision`. Empty text deletes the file."""
        self.conditions[path] = old.revision
        if text == old.text:
            return
        if not text:
            self.parts.append({"op": "rm", "path": path})
            return
        if folder := path.rpartition("/")[0]:
            self.parts.append({"op": "mkdir", "path": folder, "parents": True})
        self.parts.append({"op": "put", "path": path, "data": text.encode()})

    async def commit(self, cluster: AsyncClient) -> None:
        """Commit the transaction.

        Raises Conflict if a file does not have the expected revision. The usual write errors can also occur.
        """
        if len(self.parts) == 1 and self.conditions.keys() == {path := self.parts[0]["path"]}:
            await cluster.transaction([{**self.parts[0], "revision": self.conditions[path]}])  # see `prepare_store`
        elif self.parts:
            await cluster.transaction(self.parts, self.conditions)


async def prepare_store(cluster: AsyncClient, node: str) -> None:
    """Create a node's guest directory, deliberately using a transaction with several operations. Raises ClientError.

    The store accepts the first such transaction only while all nodes are online. A takeover needs one while a node is
    offline, so the first one must be committed in advance.
    """
    folders = node_folder(node), guests_folder(node)
    await cluster.transaction([{"op": "mkdir", "path": path, "parents": True} for path in folders])


async def read_owners(cluster: AsyncClient) -> dict[int, str]:
    return parse_owners((await cluster.special(".vmlist"))["text"])


async def read_files(cluster: AsyncClient, paths: Iterable[str]) -> dict[str, File]:
    """Return this node's version of each file. A missing file is returned as an empty one with revision 0."""
    wanted = list(paths)
    found = dict.fromkeys(wanted, File())
    for start in range(0, len(wanted), _BATCH):
        for one in (await cluster.files(wanted[start : start + _BATCH]))["files"]:
            found[one["path"]] = File(one["data"].decode(errors="replace"), one["revision"])
    return found


async def read_file(cluster: AsyncClient, path: str) -> File:
    return (await read_files(cluster, [path]))[path]


async def catch_up(cluster: AsyncClient) -> None:
    """Wait until this node has received every change that any node has acknowledged. May raise NoQuorum or Timeout."""
    await cluster.files([STORAGES], linearizable=True)


async def read_guests(cluster: AsyncClient, owners: dict[int, str]) -> list[Guest]:
    """Read the configuration files of the guests in `owners`. Skip guests that have just moved to another node."""
    files = await read_files(cluster, (guest_path(node, vmid) for vmid, node in owners.items()))
    found = ((vmid, node, files[guest_path(node, vmid)]) for vmid, node in sorted(owners.items()))
    return [Guest(vmid, node, file.revision, file.text) for vmid, node, file in found if file.revision]


async def find_guest(cluster: AsyncClient, vmid: int, *, linearizable: bool = True) -> Guest | None:
    """Return a guest, or None if it does not exist. A linearizable read may raise NoQuorum or Timeout."""
    if linearizable:
        await catch_up(cluster)
    while (node := (await read_owners(cluster)).get(vmid)) is not None:
        if found := await read_guests(cluster, {vmid: node}):
            return found[0]
    return None


async def require_guest(cluster: AsyncClient, vmid: int, *, linearizable: bool = True) -> Guest:
    """Return a guest like `find_guest`, but raise NotFound if it does not exist."""
    guest = await find_guest(cluster, vmid, linearizable=linearizable)
    if guest is None:
        if str(vmid) in json.loads((await cluster.special(".vmlist"))["text"]).get("ids", {}):
            raise NotFound(f"guest {vmid} is a container, and only VMs are supported")
        raise NotFound(f"there is no guest {vmid}", "run `clusterctl guest list`")
    return guest


async def require_node(cluster: AsyncClient, name: str | None = None) -> Node:
    """Return the named node, or the local node if `name` is None. Raises NotFound if there is no such node."""
    nodes = (await cluster.nodes())["nodes"]
    for node in nodes:
        if node["local"] if name is None else node["name"] == name:
            return node
    names = ", ".join(node["name"] for node in nodes)
    raise NotFound(f"there is no node {name or 'for this host'}; the nodes are {names}")


async def read_ha_settings(cluster: AsyncClient, vmid: int) -> HaSettings | None:
    return parse_ha_settings(*await read_file(cluster, ha_settings_path(vmid)))


async def read_by_vmid(cluster: AsyncClient, folder: str) -> dict[int, File]:
    """Return the files of a folder whose names are the numbers of guests."""
    try:
        paths = [entry["path"] for entry in (await cluster.ls(folder))["entries"] if entry["type"] == "file"]
    except NotFound:
        return {}
    names = {path.rpartition("/")[2]: file for path, file in (await read_files(cluster, paths)).items()}
    return {int(name): file for name, file in names.items() if name.isascii() and name.isdigit()}


async def read_ha_guests(cluster: AsyncClient) -> dict[int, HaSettings]:
    """Return the protection settings of all protected guests."""
    files = await read_by_vmid(cluster, PROTECTED_GUESTS)
    return {vmid: ha_settings for vmid, file in files.items() if (ha_settings := parse_ha_settings(*file))}


async def read_rules(cluster: AsyncClient) -> Rules:
    return Rules({vmid: parse_rule(file.text) for vmid, file in (await read_by_vmid(cluster, PLACEMENT_RULES)).items()})


async def read_replica_nodes(cluster: AsyncClient, vmid: int) -> set[str]:
    """Return the nodes to which a guest's local disks are replicated."""
    return {job.target for job in jobs.read_jobs((await read_file(cluster, REPLICATION_JOBS)).text) if job.vmid == vmid}


async def require_allowed(cluster: AsyncClient, vmid: int, node: Node) -> None:
    """Raise Conflict if a guest is restricted to other nodes."""
    if not parse_rule((await read_file(cluster, rule_path(vmid))).text).allows(node):
        raise Conflict(
            f"an affinity rule does not allow VM {vmid} on {node['name']}", f"see `clusterctl guest rule {vmid}`"
        )


async def read_held(cluster: AsyncClient) -> set[int]:
    """Return the numbers of the guests that were restored from a backup and may not start until they are released."""
    try:
        names = [entry["path"].rpartition("/")[2] for entry in (await cluster.ls(HELD_GUESTS))["entries"]]
    except NotFound:
        return set()
    return {int(name) for name in names if name.isascii() and name.isdigit()}


async def require_released(cluster: AsyncClient, vmid: int) -> None:
    """Raise Conflict if a guest was restored from a backup and has not yet been released to run."""
    if (await read_file(cluster, hold_path(vmid))).revision:
        text = f"VM {vmid} was restored from a backup, and the original cluster may still use its disks"
        raise Conflict(text, "if that cluster is off, run `clusterctl guest release` first")


async def release(cluster: AsyncClient, vmid: int) -> None:
    """Lift the hold that keeps a restored guest from running. Do nothing if the guest is not on hold."""
    change, path = Change(), hold_path(vmid)
    if (file := await read_file(cluster, path)).revision:
        change.write(path, file._replace(text=file.text or "\n"), "")
        await change.commit(cluster)


async def forget_suspension(cluster: AsyncClient, vmid: int) -> bool:
    """Remove a guest from the list that version 0.4.0 left (config/suspended_ha.py). Return True if it was listed."""
    while True:
        file = await read_file(cluster, UNPROTECTED_GUESTS)
        listed = parse_suspended_ha(file.text)
        if listed.pop(vmid, None) is None:
            return False
        change = Change()
        change.write(UNPROTECTED_GUESTS, file, format_suspended_ha(listed))
        with suppress(Conflict):
            await change.commit(cluster)
            return True
        await catch_up(cluster)


async def read_closed(cluster: AsyncClient) -> set[str]:
    """Return the names of the nodes that receive no guests, because they are in maintenance or asleep."""
    names = {path: node["name"] for node in (await cluster.nodes())["nodes"] for path in closing_paths(node["name"])}
    return {names[path] for path, file in (await read_files(cluster, names)).items() if file.revision}


async def require_target(cluster: AsyncClient, name: str) -> None:
    """Raise Conflict if a node receives no guests. This check gives the reason; `plan_move` enforces the rule."""
    if (await read_file(cluster, maintenance_path(name))).revision:
        hint = f"choose another node, or run `clusterctl node maintenance {name} off`"
        raise Conflict(f"{name} is in maintenance, so it accepts no guests", hint)
    if name in await read_closed(cluster):
        hint = f"choose another node, or run `clusterctl node wake {name}`"
        raise Conflict(f"{name} is asleep, so it accepts no guests", hint)


def touch(guest: Guest) -> Change:
    """Return a transaction that gives a guest's configuration file a new revision.

    Once it is committed, any change that expects the old revision fails.
    """
    return Change([{"op": "touch", "path": guest.path}], {guest.path: guest.revision})


async def plan_move(cluster: AsyncClient, guest: Guest, to: Node) -> Change:
    """Return a transaction that moves a guest to the node `to`.

    It also updates the guest's replication jobs and protection file. It fails if `to` is in maintenance or asleep.
    """
    path, mark = guest_path(to["name"], guest.vmid), ha_settings_path(guest.vmid)
    change = Change(conditions={guest.path: guest.revision} | dict.fromkeys(closing_paths(to["name"]), 0))
    change.parts.append({"op": "mkdir", "path": path.rpartition("/")[0], "parents": True})
    change.parts.append({"op": "mv", "path": guest.path, "to": path})
    files = await read_files(cluster, [REPLICATION_JOBS, mark])
    change.write(
        REPLICATION_JOBS,
        files[REPLICATION_JOBS],
        jobs.reverse_jobs(files[REPLICATION_JOBS].text, guest.vmid, guest.node, to["name"]),
    )
    if (ha_settings := parse_ha_settings(files[mark].text)) and ha_settings.node:
        change.write(mark, files[mark], HaSettings(ha_settings.grace_period, to["id"]).text)
    return change


async def decide(
    cluster: AsyncClient,
    guest: Guest,
    plan: Callable[[], Awaitable[Change]],
    on_doubt: Callable[[], None],
    *,
    contested: bool = True,
) -> bool:
    """Settle which node owns a guest, with a compare-and-set on the guest's configuration file.

    Wait indefinitely until the outcome is known, and return True if this node owns the guest. Whichever node owns it,
    the file no longer has its old revision.

    plan:      returns the transaction, from `touch` or `plan_move`. Called before each attempt.
    on_doubt:  called after each attempt whose outcome is still unknown.
    contested: True if another node may be changing the file too. A majority of the votes is then required, because
               with `two_node` both halves of a split cluster are quorate.
    """

    async def read_position() -> tuple[str, str | None]:
        """Return this node's name and ring id.

        The outcome of a compare-and-set is trusted only if both values are the same before and after reading it.
        """
        status = await cluster.status()
        if contested:
            require_majority(status, "a migration")
        return status["node"]["name"], status["quorum"]["ring_id"]

    while True:
        with suppress(ClientError):
            change, before = await plan(), await read_position()
            await change.commit(cluster)
            if await read_position() == before:
                return guest.node == before[0] or any(part["op"] == "mv" for part in change.parts)
        with suppress(ClientError):
            before, now = await read_position(), await find_guest(cluster, guest.vmid)
            if (now is None or now.revision != guest.revision) and await read_position() == before:
                return now is not None and now.node == before[0]
        on_doubt()
        await asyncio.sleep(_RETRY)


async def void(cluster: AsyncClient, guest: Guest, on_doubt: Callable[[], None], *, contested: bool = True) -> bool:
    """Invalidate the given revision of a guest's configuration file, so that pending changes based on it fail.

    See `decide` for the arguments and the result.
    """

    async def plan() -> Change:
        return touch(guest)

    return await decide(cluster, guest, plan, on_doubt, contested=contested)
