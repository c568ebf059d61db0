"""Reads and edits storage.cfg, and finds the volumes in a guest's file. Source: pvesm(1) of Proxmox VE."""

from __future__ import annotations

import hashlib
import re
from collections.abc import Callable, Mapping

from clusterd.config.section_file import Section, parse_sections, replace_section

LOCAL_DIRECTORY = "/var/lib/vz"
LOCAL = Section("dir", "local", {"path": LOCAL_DIRECTORY})
"""The storage that exists even if the file does not list it."""
NAME = r"[A-Za-z0-9_][A-Za-z0-9_.+-]{0,127}"
MOUNTED = ("nfs", "cifs", "cephfs")
_SHARED = (*MOUNTED, "glusterfs", "rbd", "iscsi", "iscsidirect", "zfs")
_POLICY = re.compile(r"nodes|content|comment|options|format|bwlimit|preallocation|sparse|maxfiles|[\w-]*-backups")
"""The keys that have no influence on where a volume is."""
_PLACE = re.compile("type|server|export|share|subdir|volume|portal|target|vgname|path|monhost|pool|namespace|fs-name")
"""The keys that locate a shared storage. With any other difference, two hosts still use the same disks."""
_FLAGS = {**dict.fromkeys(("on", "yes", "true"), "1"), **dict.fromkeys(("off", "no", "false"), "0")}
_VOLUME = re.compile(
    r"^([ \t]*(?:(?:scsi|virtio|sata|ide|unused|efidisk|tpmstate|mp)\d+|rootfs|vmstate|hookscript):[ \t]*+"
    rf"(?:.*,)??(?:file=|volume=)?)({NAME}):([^\s,]+)",
    re.M,
)


def read_sections(text: str) -> dict[str, Section]:
    """Return all storages by name, including `local`."""
    return {section.name: section for section in (LOCAL, *parse_sections(text))}


def is_for(section: Section, node: str) -> bool:
    """Return True unless a storage has a list of nodes that lacks `node`."""
    return node in section.values.get("nodes", node).split(",")


def with_path(section: Section) -> Section:
    """Return a storage with its mount point written out. The default depends on the storage's name."""
    if section.kind not in MOUNTED:
        return section
    return section._replace(values={"path": f"/mnt/pve/{section.name}", **section.values})


def definition(section: Section) -> dict[str, str]:
    """Return the settings that decide where a storage's volumes are, and whether they can be used."""
    values = {key: _FLAGS.get(value.lower(), value.rstrip("/")) for key, value in with_path(section).values.items()}
    found = {key: value for key, value in values.items() if value != "0" and not _POLICY.fullmatch(key)}
    return {**found, "type": section.kind, **({"shared": "1"} if section.kind in _SHARED else {})}


def set_nodes(text: str, section: Section, nodes: list[str]) -> str:
    """Return storage.cfg with a storage that only these nodes use. Without any nodes, the storage is removed."""
    changed = section._replace(values={**section.values, "nodes": ",".join(nodes)})
    return replace_section(text, section.name, changed if nodes else None)


def list_volumes(guest: str) -> list[tuple[str, str]]:
    """Return the storage and the name of each volume in the text of a guest's file, including its snapshots."""
    return list(dict.fromkeys((found[2], found[3]) for found in _VOLUME.finditer(guest)))


def replace_volumes(guest: str, replace: Callable[[str, str], str]) -> str:
    """Return a guest's file with other volumes. replace: turns a storage and a name into `STORAGE:NAME`."""
    return _VOLUME.sub(lambda found: found[1] + replace(found[2], found[3]), guest)


def identify_shared_disks(guest: str, storages: Mapping[str, Section]) -> list[str]:
    """Return a short id for each disk of a guest on a shared storage. Two hosts get the same id for the same disk."""
    found = []
    for storage, name in list_volumes(guest):
        place = definition(storages[storage]) if storage in storages else {}
        if "shared" in place and not name.startswith(("iso/", "snippets/")):
            place |= {"path": ""} if place["type"] in MOUNTED else {}  # each host may mount it elsewhere
            where = sorted(item for item in place.items() if _PLACE.fullmatch(item[0]))
            found.append(hashlib.sha256(ascii((where, name)).encode()).hexdigest()[:8])
    return found
