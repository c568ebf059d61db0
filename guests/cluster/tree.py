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
    AFFINITY_RULES,
    HA_GUESTS,
    HELD_GUESTS,
    REPLICATION_JOBS,
    STORAGES,
    SUSPENDED_HA,
    away_path,
    backup_plan_path,
    closing_paths,
    guest_password_path,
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

MARKS = (ha_settings_path, hold_path, away_path, rule_path, backup_plan_path, guest_password_path)
"""Each function takes a VMID, and returns the path of a file that belongs to that guest and must not outlive it."""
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


class _Position(NamedTuple):
    """This node's name and ring ID."""

    node: str
    ring: str | None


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
        if not self.parts:
            return

        # A lone operation can carry its own condition, so it does not depend on `prepare_store`.
        first = self.parts[0]
        if len(self.parts) == 1 and self.conditions.keys() == {first["path"]}:
            await cluster.transaction([{**first, "revision": self.conditions[first["path"]]}])
        else:
            await cluster.transaction(self.parts, self.conditions)


async def prepare_store(cluster: AsyncClient, node: str) -> None:
    """Create a node's guest directory, deliberately using a transaction with several operations. Raises ClientError.

    The store accepts the first such transaction only while all nodes are online. A failover needs one while a node is
    offline, so the first one must be committed in advance.
    """
    folders = (node_folder(node), guests_folder(node))
    await cluster.transaction([{"op": "mkdir", "path": path, "parents": True} for path in folders])


async def read_owners(cluster: AsyncClient) -> dict[int, str]:
    """Return VMID -> the name of the node that owns the VM."""
    vmlist = (await cluster.special(".vmlist"))["text"]
    return parse_owners(vmlist)


async def read_files(cluster: AsyncClient, paths: Iterable[str]) -> dict[str, File]:
    """Return this node's version of each file. A missing file is returned as an empty one with revision 0."""
    wanted = list(paths)
    files = dict.fromkeys(wanted, File())
    for start in range(0, len(wanted), _BATCH):
        answer = await cluster.files(wanted[start : start + _BATCH])
        for entry in answer["files"]:
            files[entry["path"]] = File(entry["data"].decode(errors="replace"), entry["revision"])
    return files


async def read_file(cluster: AsyncClient, path: str) -> File:
    """Return this node's version of one file, like `read_files`."""
    files = await read_files(cluster, [path])
    return files[path]


async def catch_up(cluster: AsyncClient) -> None:
    """Wait until this node has received every change that any node has acknowledged. May raise NoQuorum or Timeout."""
    await cluster.files([STORAGES], linearizable=True)


async def read_guests(cluster: AsyncClient, owners: dict[int, str]) -> list[Guest]:
    """Read the configuration files of the guests in `owners`. Skip guests whose owner has just changed."""
    files = await read_files(cluster, (guest_path(node, vmid) for vmid, node in owners.items()))
    guests = []
    for vmid, node in sorted(owners.items()):
        file = files[guest_path(node, vmid)]
        if file.revision:
            guests.append(Guest(vmid, node, file.revision, file.text))
    return guests


async def find_guest(cluster: AsyncClient, vmid: int, *, linearizable: bool = True) -> Guest | None:
    """Return a guest, or None if it does not exist. A linearizable read may raise NoQuorum or Timeout."""
    if linearizable:
        await catch_up(cluster)

    # The owner may change between the two reads.
    while True:
        owners = await read_owners(cluster)
        if vmid not in owners:
            return None
        guests = await read_guests(cluster, {vmid: owners[vmid]})
        if guests:
            return guests[0]


async def require_guest(cluster: AsyncClient, vmid: int, *, linearizable: bool = True) -> Guest:
    """Return a guest like `find_guest`, but raise NotFound if it does not exist."""
    guest = await find_guest(cluster, vmid, linearizable=linearizable)
    if guest is not None:
        return guest

    vmlist = (await cluster.special(".vmlist"))["text"]
    if str(vmid) in json.loads(vmlist).get("ids", {}):
        raise NotFound(f"guest {vmid} is a container, and only VMs are supported")
    raise NotFound(f"there is no guest {vmid}", "run `clusterctl guest list`")


async def require_node(cluster: AsyncClient, name: str | None = None) -> Node:
    """Return the named node, or the local node if `name` is None. Raises NotFound if there is no such node."""
    nodes = (await cluster.nodes())["nodes"]
    for node in nodes:
        is_wanted = node["local"] if name is None else node["name"] == name
        if is_wanted:
            return node

    names = ", ".join(node["name"] for node in nodes)
    raise NotFound(f"there is no node {name or 'for this host'}; the nodes are {names}")


async def read_ha_settings(cluster: AsyncClient, vmid: int) -> HaSettings | None:
    """Return a guest's HA settings, or None if it is not an HA guest."""
    file = await read_file(cluster, ha_settings_path(vmid))
    return parse_ha_settings(file.text, file.revision)


async def read_by_vmid(cluster: AsyncClient, folder: str) -> dict[int, File]:
    """Return VMID -> file, for the files in a folder that are named by a VMID. The folder may be missing."""
    try:
        entries = (await cluster.ls(folder))["entries"]
    except NotFound:
        return {}

    paths = [entry["path"] for entry in entries if entry["type"] == "file"]
    files = await read_files(cluster, paths)
    by_name = {path.rpartition("/")[2]: file for path, file in files.items()}
    return {int(name): file for name, file in by_name.items() if name.isascii() and name.isdigit()}


async def read_ha_guests(cluster: AsyncClient) -> dict[int, HaSettings]:
    """Return VMID -> HA settings, for all HA guests."""
    files = await read_by_vmid(cluster, HA_GUESTS)
    ha_guests = {}
    for vmid, file in files.items():
        if ha_settings := parse_ha_settings(file.text, file.revision):
            ha_guests[vmid] = ha_settings
    return ha_guests


async def read_rules(cluster: AsyncClient) -> Rules:
    """Return the affinity rules of all guests."""
    files = await read_by_vmid(cluster, AFFINITY_RULES)
    return Rules({vmid: parse_rule(file.text) for vmid, file in files.items()})


async def read_replica_nodes(cluster: AsyncClient, vmid: int) -> set[str]:
    """Return the nodes to which a guest's local disks are replicated."""
    file = await read_file(cluster, REPLICATION_JOBS)
    return {job.target for job in jobs.read_jobs(file.text) if job.vmid == vmid}


async def require_allowed(cluster: AsyncClient, vmid: int, node: Node) -> None:
    """Raise Conflict if an affinity rule restricts a guest to other nodes."""
    file = await read_file(cluster, rule_path(vmid))
    if not parse_rule(file.text).allows(node):
        text = f"an affinity rule does not allow VM {vmid} on {node['name']}"
        raise Conflict(text, f"see `clusterctl guest rule {vmid}`")


async def read_held(cluster: AsyncClient) -> set[int]:
    """Return the IDs of the guests that were restored from a backup and may not start until they are released."""
    try:
        entries = (await cluster.ls(HELD_GUESTS))["entries"]
    except NotFound:
        return set()

    names = [entry["path"].rpartition("/")[2] for entry in entries]
    return {int(name) for name in names if name.isascii() and name.isdigit()}


async def require_released(cluster: AsyncClient, vmid: int) -> None:
    """Raise Conflict if a guest was restored from a backup and has not yet been released to run."""
    hold = await read_file(cluster, hold_path(vmid))
    if hold.revision:
        text = f"VM {vmid} was restored from a backup, and the original cluster may still use its disks"
        raise Conflict(text, "if that cluster is off, run `clusterctl guest release` first")


async def release(cluster: AsyncClient, vmid: int) -> None:
    """Lift the hold that keeps a restored guest from running. Do nothing if the guest is not on hold."""
    path = hold_path(vmid)
    hold = await read_file(cluster, path)
    if not hold.revision:
        return

    # `Change.write` would take an empty file for a missing one, and not remove it.
    change = Change()
    change.write(path, hold._replace(text=hold.text or "\n"), "")
    await change.commit(cluster)


async def forget_suspension(cluster: AsyncClient, vmid: int) -> bool:
    """Remove a guest from the list that version 0.4.0 left (config/suspended_ha.py). Return True if it was listed."""
    while True:
        file = await read_file(cluster, SUSPENDED_HA)
        listed = parse_suspended_ha(file.text)
        if listed.pop(vmid, None) is None:
            return False

        change = Change()
        change.write(SUSPENDED_HA, file, format_suspended_ha(listed))
        with suppress(Conflict):
            await change.commit(cluster)
            return True
        await catch_up(cluster)


async def read_closed(cluster: AsyncClient) -> set[str]:
    """Return the names of the nodes that receive no guests, because they are in maintenance or asleep."""
    nodes = (await cluster.nodes())["nodes"]
    node_by_path = {path: node["name"] for node in nodes for path in closing_paths(node["name"])}
    files = await read_files(cluster, node_by_path)
    return {node_by_path[path] for path, file in files.items() if file.revision}


async def require_target(cluster: AsyncClient, name: str) -> None:
    """Raise Conflict if a node receives no guests. This check gives the reason; `plan_move` enforces the rule."""
    maintenance = await read_file(cluster, maintenance_path(name))
    if maintenance.revision:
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
    """Return a transaction that moves a guest's configuration file to the node `to`, which then owns the guest.

    It also updates the guest's replication jobs and HA settings. It fails if `to` is in maintenance or asleep.
    """
    new_path = guest_path(to["name"], guest.vmid)
    change = Change(conditions={guest.path: guest.revision})
    change.conditions |= dict.fromkeys(closing_paths(to["name"]), 0)  # these files must not exist
    change.parts.append({"op": "mkdir", "path": new_path.rpartition("/")[0], "parents": True})
    change.parts.append({"op": "mv", "path": guest.path, "to": new_path})

    ha_path = ha_settings_path(guest.vmid)
    files = await read_files(cluster, [REPLICATION_JOBS, ha_path])

    jobs_file = files[REPLICATION_JOBS]
    reversed_jobs = jobs.reverse_jobs(jobs_file.text, guest.vmid, guest.node, to["name"])
    change.write(REPLICATION_JOBS, jobs_file, reversed_jobs)

    # An HA guest that was stopped on purpose names no node, and stays that way.
    ha_settings = parse_ha_settings(files[ha_path].text)
    if ha_settings and ha_settings.node:
        change.write(ha_path, files[ha_path], HaSettings(ha_settings.grace_period, to["id"]).text)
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
               with `two_node` both partitions of a split cluster are quorate.
    """

    async def read_position() -> _Position:
        """Return this node's name and ring ID.

        The outcome of a compare-and-set is trusted only if both values are the same before and after reading it.
        """
        status = await cluster.status()
        if contested:
            require_majority(status, "a migration")
        return _Position(status["node"]["name"], status["quorum"]["ring_id"])

    while True:
        with suppress(ClientError):
            change = await plan()
            before = await read_position()
            await change.commit(cluster)
            after = await read_position()
            if after == before:
                return guest.node == before.node or any(part["op"] == "mv" for part in change.parts)

        # The commit has failed, or its outcome is unknown. If the old revision is gone, the file shows who has won.
        with suppress(ClientError):
            before = await read_position()
            current = await find_guest(cluster, guest.vmid)
            if current is None or current.revision != guest.revision:
                after = await read_position()
                if after == before:
                    return current is not None and current.node == before.node

        on_doubt()
        await asyncio.sleep(_RETRY)


async def void(cluster: AsyncClient, guest: Guest, on_doubt: Callable[[], None], *, contested: bool = True) -> bool:
    """Invalidate the given revision of a guest's configuration file, so that pending changes based on it fail.

    See `decide` for the arguments and the result.
    """

    async def plan() -> Change:
        return touch(guest)

    return await decide(cluster, guest, plan, on_doubt, contested=contested)
