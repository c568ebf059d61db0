"""Finds the guests and storages that a joining host brings along, and writes the guests into the cluster's tree.

The cluster's side is clusterd/server/admission/reservation.py.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import Any

from cfs.limits import INLINE_BYTES
from cfs.tree.guests import parse_guest_path
from clusterd.admin.processes import service
from clusterd.client import Client, Failed
from clusterd.config import held_guests, storage_file
from clusterd.config.joining_guests import MAX_DISKS, MAX_GUESTS, PLACEHOLDER, digest_of
from clusterd.config.section_file import Section, parse_sections
from clusterd.paths import (
    AFFINITY_RULES,
    BACKUP_PLANS,
    GUEST_PASSWORDS,
    HA_GUESTS,
    HELD_GUESTS,
    REPLICATION_JOBS,
    STORAGE_SECRETS,
    STORAGES,
    firewall_path,
    guest_password_path,
    hold_path,
    node_folder,
)
from clusterd.state import old_cluster
from clusterd.state.node_paths import NodePaths
from clusterd.text import join_first

_STAYING = HA_GUESTS, AFFINITY_RULES, BACKUP_PLANS
_RELATED = re.compile(
    rf"{STORAGES}|{REPLICATION_JOBS}|({'|'.join(_STAYING)}|{HELD_GUESTS}|{GUEST_PASSWORDS}|firewall|priv/storage)/[^/]+"
)
_PART_BYTES = 1024  # more than the paths and headers of one guest in a transaction


@dataclass(frozen=True, slots=True)
class Belongings:
    """The guests and storages of this host.

    guests:    number -> the directory of its file, such as `qemu-server`, and the file's content.
    held:      the guests that were restored from a backup, and must not start by themselves.
    protected: the guests that this host kills if its daemon stays away.
    left:      the files about these guests and storages that do not come along.
    others:    `ID of NODE` for each guest of another node, left over from a cluster that this host has left.
    passwords: number -> the content of the guest's private file with its password for cloud-init.
    """

    guests: Mapping[int, tuple[str, bytes]] = field(default_factory=dict)
    storages: Mapping[str, Section] = field(default_factory=dict)
    held: tuple[int, ...] = ()
    protected: tuple[int, ...] = ()
    left: tuple[str, ...] = ()
    others: tuple[str, ...] = ()
    passwords: Mapping[int, bytes] = field(default_factory=dict, repr=False)

    def describe(self) -> dict[str, Any]:
        """Return the field `belongings` of a join request (clusterd/control/requests/joining.py)."""
        guests, used = [], set[str]()
        listed = list(self.guests.items())[:MAX_GUESTS]  # with more, the member's refusal would hide `find_obstacles`
        most_disks = min(MAX_DISKS, 2 * MAX_GUESTS // max(len(listed), 1))  # the request must fit into one body
        for number, (folder, data) in listed:
            text = data.decode(errors="replace")
            used |= {storage for storage, _ in storage_file.list_volumes(text)}
            disks = storage_file.identify_shared_disks(text, self.storages)[:most_disks]
            guests.append({"id": number, "folder": folder, "digest": digest_of(data), "disks": disks})
        storages = {
            name: {"kind": section.kind, "values": _tidy_comment(section.values), "used": name in used}
            for name, section in self.storages.items()
        }
        return {"guests": guests, "storages": storages}

    def find_obstacles(self) -> list[str]:
        """Return the reasons why these guests cannot join any cluster."""
        found = [
            f"VM {number} is an HA guest, so it would be killed while this host joins the cluster: "
            f"run `clusterctl ha remove {number}`"
            for number in self.protected
        ]
        if len(self.guests) > MAX_GUESTS:
            text = f"this host has more than {MAX_GUESTS} guests"
            found.append(f"{text}: move the files of stopped guests out of /etc/pve, and move them back after the join")
        return found


def _tidy_comment(values: Mapping[str, str]) -> dict[str, str]:
    """Return a storage's values with a comment that the cluster accepts, which is one of printable characters."""
    comment = "".join(one if one.isprintable() else " " for one in values.get("comment", "")).strip()
    return {key: value for key, value in {**values, "comment": comment}.items() if value}


def read_belongings(paths: NodePaths, names: Collection[str]) -> Belongings:
    """Return what this host's tree contains, whether or not the daemon is running. Raises OSError or ClientError.

    names: the names that identify this host. Guests and storages of any of them count as its own.
    """
    files = _read_files(paths)
    found = sorted(guest for guest in map(parse_guest_path, files) if guest is not None)
    guests = {one.number: (one.path.split("/")[2], files[one.path]) for one in found if one.node in names}
    listed = parse_sections(files.get(STORAGES, b"").decode(errors="replace"))
    volumes = (one for _, data in guests.values() for one in storage_file.list_volumes(data.decode(errors="replace")))
    implied = [storage_file.LOCAL] if any(storage == storage_file.LOCAL.name for storage, _ in volumes) else []
    storages = {
        name: section
        for name, section in {section.name: section for section in (*implied, *listed)}.items()
        if any(storage_file.is_for(section, node) for node in names)
    }
    marks = {number: files.get(f"{HA_GUESTS}/{number}", b"") for number in guests}
    jobs = parse_sections(files.get(REPLICATION_JOBS, b"").decode(errors="replace"))
    left = [*map(firewall_path, guests), *(f"{folder}/{number}" for number in guests for folder in _STAYING)]
    left += [path for path in files if path.removeprefix(f"{STORAGE_SECRETS}/").rpartition(".")[0] in storages]
    left += [REPLICATION_JOBS] if {job.name.partition("-")[0] for job in jobs} & {*map(str, guests)} else []
    return Belongings(
        guests,
        storages,
        held=tuple(number for number in guests if hold_path(number) in files),
        protected=tuple(number for number, mark in marks.items() if re.search(rb"^node: *[1-9]", mark, re.M)),
        left=tuple(sorted(files.keys() & set(left) - {STORAGES})),
        others=tuple(f"{one.number} of {one.node}" for one in found if one.node not in names),
        passwords={number: files[path] for number in guests if (path := guest_password_path(number)) in files},
    )


def _read_files(paths: NodePaths) -> dict[str, bytes]:
    def is_wanted(path: str) -> bool:
        return bool(parse_guest_path(path) or _RELATED.fullmatch(path))

    if service.running_pid(paths) is None:
        return old_cluster.read_files(paths, is_wanted)
    with Client(paths.socket, name="clusterctl") as client:
        entries = client.ls(recursive=True)["entries"]
        wanted = [entry["path"] for entry in entries if entry["type"] == "file" and is_wanted(entry["path"])]
        return {path: client.cat(path)["data"] for path in wanted}


def write_guests(client: Client, node: str, own: Belongings) -> None:
    """Replace the placeholders of this host's guests with their files. Any other file of such a guest is kept.

    Raises Failed if a number is no longer reserved, and Conflict if a placeholder changes meanwhile.
    """
    numbers = {f"{node_folder(node)}/{folder}/{number}.conf": number for number, (folder, _) in own.guests.items()}
    found = client.files(list(numbers), linearizable=True)
    if found["missing"]:
        lost = join_first([numbers[path] for path in found["missing"]])
        raise Failed(f"the cluster no longer reserves the guest IDs {lost} for {node}", "run the command again")
    if own.held:  # first, so that no node ever sees such a guest without its hold
        holds = [{"op": "put", "path": hold_path(number), "data": held_guests.TEXT} for number in own.held]
        client.transaction([{"op": "mkdir", "path": HELD_GUESTS, "parents": True}, *holds])
    parts, size = list[dict[str, Any]](), 0
    for file in (file for file in found["files"] if file["data"] == PLACEHOLDER):
        number = numbers[file["path"]]
        if number in own.passwords:  # before the guest's file, which refers to it
            client.mkdir(GUEST_PASSWORDS, parents=True)
            client.put(guest_password_path(number), own.passwords[number])

        data = own.guests[number][1]
        if parts and size + len(data) + _PART_BYTES > INLINE_BYTES:  # a larger file can only be written alone
            client.transaction(parts)
            parts, size = [], 0
        parts.append({"op": "put", "path": file["path"], "data": data, "revision": file["revision"]})
        size += len(data) + _PART_BYTES
    if parts:
        client.transaction(parts)
