"""Reserves the guest numbers and adds the storages of a joining host, and undoes both if its join fails.

A number is reserved by a placeholder at the path of the guest's file, because the tree refuses a second guest with that
number. The host replaces the placeholders itself, before it requests its vote
(clusterd/admin/cluster/join_belongings.py).

Nothing that the host sends can affect another node. All paths are in the host's own directory. A storage never replaces
another one, and only the host is added to its list of nodes.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from itertools import count
from typing import NamedTuple

from cfs.tree.guests import Guest, parse_guest_path
from cfs.tree.state import TreeState
from clusterd.config import storage_file
from clusterd.config.datacenter import LEAST_ID
from clusterd.config.joining_guests import PLACEHOLDER, digest_of
from clusterd.config.section_file import Section
from clusterd.control.requests.files import Part
from clusterd.control.requests.joining import JoiningGuest, JoiningHost
from clusterd.control.responses.cluster import JoinProblem
from clusterd.paths import (
    HA_GUESTS,
    STORAGES,
    away_path,
    backup_plan_path,
    guest_password_path,
    hold_path,
    node_folder,
    rule_path,
)


class Reserved(NamedTuple):
    """The additions of a join to the tree: the paths of guests, and the names of storages that now list the host."""

    guests: tuple[str, ...] = ()
    storages: tuple[str, ...] = ()


@dataclass(slots=True)
class Reservation:
    """A transaction on the tree. It may be committed only if all `problems` have been overridden."""

    problems: list[JoinProblem] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    reserved: Reserved = field(default_factory=Reserved)
    conditions: dict[str, int] = field(default_factory=dict)
    parts: list[Part] = field(default_factory=list)


def plan_reservation(state: TreeState, host: JoiningHost, earlier: Reserved) -> Reservation:
    """Return the transaction that reserves a host's guest numbers and adds its storages, with all clashes.

    earlier: what an unfinished join of this host has added. It is no clash, because it is released first.
    """
    plan = Reservation()
    if host.belongings is not None:
        text = _without_host(_read(state, STORAGES), host.name, earlier)
        plan.reserved = Reserved(_add_guests(plan, state, host, earlier), _add_storages(plan, state, host, text))
    return plan


def plan_release(state: TreeState, name: str, reserved: Reserved) -> Reservation:
    """Return the transaction that removes what the failed join of the host `name` has added."""
    plan = Reservation()
    for guest in map(parse_guest_path, reserved.guests):
        if guest is not None and guest.node == name and state.get(guest.path) is not None:
            paths = guest.path, hold_path(guest.number), guest_password_path(guest.number)
            plan.parts += [Part(op="rm", path=path) for path in paths if _is_file(state, path)]
    _write_storages(plan, state, _without_host(_read(state, STORAGES), name, reserved))
    return plan


def _add_guests(plan: Reservation, state: TreeState, host: JoiningHost, earlier: Reserved) -> tuple[str, ...]:
    assert host.belongings is not None
    paths, storages = list[str](), storage_file.read_sections(_read(state, STORAGES))
    free = (number for number in count(LEAST_ID) if number not in host.guests and not state.guests.find(number))
    for guest in host.belongings.guests:
        path, other = f"{node_folder(host.name)}/{guest.folder}/{guest.id}.conf", state.guests.find(guest.id)
        entry = state.get(path)
        data = None if entry is None else bytes(entry.data)
        if other is None or other.path in earlier.guests or data == PLACEHOLDER:
            paths.append(path)
            plan.conditions[path] = 0 if entry is None else entry.revision
            left = (place(guest.id) for place in (away_path, rule_path, backup_plan_path))  # from an earlier guest
            plan.parts += [Part(op="rm", path=one) for one in left if _is_file(state, one)]
        elif data is None or digest_of(data) != guest.digest:
            is_same = bool({*guest.disks} & {*storage_file.identify_shared_disks(_read(state, other.path), storages)})
            plan.problems.append(_describe_clash(host.name, guest, path, other, is_same, next(free)))
        if (path in paths or entry is not None) and _is_file(state, mark := f"{HA_GUESTS}/{guest.id}"):
            # The mark may name the host's new id. Another node would then start the guest while the host is away.
            plan.parts.append(Part(op="rm", path=mark))
            plan.warnings.append(
                f"VM {guest.id} is removed from HA: to add it again, run `clusterctl ha add {guest.id}`"
            )
    folders = sorted({path.rpartition("/")[0] for path in paths})
    plan.parts += [Part(op="mkdir", path=folder, parents=True) for folder in folders]
    plan.parts += [Part(op="put", path=path, data=PLACEHOLDER) for path in paths]
    return tuple(paths)


def _describe_clash(name: str, guest: JoiningGuest, path: str, other: Guest, is_same: bool, free: int) -> JoinProblem:
    """Return the problem of a guest whose number the cluster uses for the guest `other`.

    is_same: True if both use the same disk on a shared storage. Renumbering one would take that disk from the other.
    free:    a number that neither the host nor the cluster uses.
    """
    number = guest.id
    subject = f"{'VM' if guest.folder == 'qemu-server' else 'container'} {number} on {name}"
    if other.path == path:
        text = f"the cluster has a different configuration file for {subject}, which --force would keep"
        return {
            "message": f"{text}: to keep this host's file, run `clusterctl fs rm {path}` on a member",
            "forced": True,
        }
    text = f"{subject} has the same {'disks' if is_same else 'ID'} as guest {number} on {other.node}"
    if is_same:
        fix = f"`clusterctl guest stop {number}` and `clusterctl fs rm {path}`"
    elif guest.folder == "qemu-server":
        fix = f"`clusterctl guest shutdown {number}` and `clusterctl guest renumber {number} {free}`"
    else:
        fix = f"`clusterctl fs mv {path} {path.rpartition('/')[0]}/{free}.conf` while the container is off"
    return {"message": f"{text}: on {name}, run {fix}", "forced": False}


def _add_storages(plan: Reservation, state: TreeState, host: JoiningHost, text: str) -> tuple[str, ...]:
    assert host.belongings is not None
    added, known = list[str](), storage_file.read_sections(text)
    for name, storage in host.belongings.storages.items():
        own, other = Section(storage.kind, name, dict(storage.values)), known.get(name)
        if other is None:
            text = storage_file.set_nodes(text, own, [host.name])
            added.append(name)
        elif "disable" in storage_file.definition(own):
            continue
        elif storage_file.definition(other) != storage_file.definition(own):
            command = f"clusterctl storage rename {name} {name[:60]}-{host.name}"
            message = f"storage {name} of {host.name} differs from the cluster's: on {host.name}, run `{command}`"
            plan.problems.append({"message": message, "forced": not storage.used})
        elif not storage_file.is_for(other, host.name):
            text = storage_file.set_nodes(text, other, [*other.values["nodes"].split(","), host.name])
            added.append(name)
    _write_storages(plan, state, text)
    return tuple(added)


def _without_host(text: str, name: str, reserved: Reserved) -> str:
    """Return storage.cfg as it was before a join added the host `name` to it."""
    for section in storage_file.read_sections(text).values():
        if section.name in reserved.storages and name in (nodes := section.values.get("nodes", "").split(",")):
            text = storage_file.set_nodes(text, section, [node for node in nodes if node != name])
    return text


def _write_storages(plan: Reservation, state: TreeState, text: str) -> None:
    entry = state.get(STORAGES)
    plan.conditions[STORAGES] = 0 if entry is None else entry.revision
    if text != _read(state, STORAGES):
        data = text.encode(errors="surrogateescape")
        plan.parts.append(Part(op="put", path=STORAGES, data=data) if data else Part(op="rm", path=STORAGES))


def _is_file(state: TreeState, path: str) -> bool:
    return (entry := state.get(path)) is not None and not entry.is_directory


def _read(state: TreeState, path: str) -> str:
    entry = state.get(path)
    return "" if entry is None else bytes(entry.data).decode(errors="surrogateescape")
