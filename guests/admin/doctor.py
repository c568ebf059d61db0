"""Adds checks to `doctor` for links and images that guests may not use. Each returns None if it passes."""

from __future__ import annotations

import errno
import shlex
from collections.abc import Iterator
from contextlib import suppress

from clusterd.admin.doctor.node_facts import NodeFacts
from clusterd.admin.doctor.result import Result, problem, warning
from clusterd.client import ClientError, ConfigRefused
from clusterd.host import proxmox
from clusterd.paths import STORAGES
from clusterd.text import join_first, label_list, printable
from guests.admin.storage import find_links
from guests.config.guest_file import guest_path, parse_owners
from guests.config.machine import parse_machine
from guests.config.storage import Storages, Volume
from guests.qemu.paths import HostPaths
from guests.qemu.volumes import Volumes


def links(facts: NodeFacts) -> Result | None:
    """Look for directories of storages that are symbolic links. They also keep guests from moving to this node."""
    if not _read_owners(facts):
        return None
    found = []
    for storage in _read_storages(facts).usable():
        with suppress(ClientError, OSError):  # `status` reports a storage that is needed, but not allowed
            found += find_links(Volumes(HostPaths()).check_allowed(storage)) if storage.kind == "dir" else []
    if not found:
        return None
    link, target = shlex.quote(str(found[0])), shlex.quote(str(found[0].resolve()))
    text = f"a VM whose volume is behind a symbolic link cannot start here or migrate here: {join_first(found)}"
    advice = (
        "Check the target, and use a bind mount, also in /etc/fstab: "
        f"rm {link} && mkdir {link} && mount --bind {target} {link}"
    )
    return warning(printable(text), printable(advice))


def volumes(facts: NodeFacts) -> Result | None:
    """Look for files of this node's guests that would be refused at their next start."""
    here, refused = Volumes(HostPaths()), {}
    for vmid, volume in _list_files(facts):
        with suppress(ClientError, OSError):  # `links` and `status` report what concerns the whole storage
            if here.exists(volume) and (reason := _find_refusal(here, volume)):
                refused[vmid] = reason
    if not refused:
        return None
    text = f"{label_list('VM', list(refused))} cannot start: {next(iter(refused.values()))}"
    return problem(printable(text), "While the VM is off, replace that file with a complete copy of the disk")


CHECKS = (("storage links", links), ("volumes", volumes))


def _find_refusal(here: Volumes, volume: Volume) -> str:
    try:
        with here.pin(volume):
            return ""
    except ConfigRefused as error:
        return error.message
    except OSError as error:
        return f"{error.filename}: {error.strerror}" if error.errno == errno.EPERM else ""


def _list_files(facts: NodeFacts) -> Iterator[tuple[int, Volume]]:
    """Yield this node's guests with each of their volumes that is a file."""
    if not (owners := _read_owners(facts)) or facts.status is None:
        return
    me, storages = facts.status["node"]["name"], _read_storages(facts)
    for vmid in sorted(vmid for vmid, node in owners.items() if node == me):
        with suppress(ConfigRefused):  # it could not run with any version
            found = storages.volumes(parse_machine(vmid, _read(facts, guest_path(me, vmid))).disks)
            yield from ((vmid, volume) for volume in found.values() if volume.storage.kind == "dir")


def _read_owners(facts: NodeFacts) -> dict[int, str]:
    """Return the node of each guest; nothing unless clusterd could run guests on this host."""
    applies = facts.status is not None and facts.is_host and not proxmox.is_installed()
    found = facts.query("special", ".vmlist") if applies else None
    return parse_owners(found["text"]) if found else {}


def _read_storages(facts: NodeFacts) -> Storages:
    assert facts.status is not None
    return Storages(_read(facts, STORAGES), facts.status["node"]["name"])


def _read(facts: NodeFacts, path: str) -> str:
    found = facts.query("files", [path])
    return b"".join(file["data"] for file in found["files"]).decode(errors="replace") if found else ""
