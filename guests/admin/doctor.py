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
    """Look for storage directories that are symbolic links. They also keep guests from migrating to this node."""
    if not _read_owners(facts):
        return None

    symlinks = []
    for storage in _read_storages(facts).usable():
        if storage.kind != "dir":
            continue
        with suppress(ClientError, OSError):  # `status` reports a storage that is needed, but not allowed
            location = Volumes(HostPaths()).check_allowed(storage)
            symlinks += find_links(location)
    if not symlinks:
        return None

    link = shlex.quote(str(symlinks[0]))
    target = shlex.quote(str(symlinks[0].resolve()))
    text = f"a VM whose volume is behind a symbolic link cannot start here or migrate here: {join_first(symlinks)}"
    advice = (
        "Check the target, and use a bind mount, also in /etc/fstab: "
        f"rm {link} && mkdir {link} && mount --bind {target} {link}"
    )
    return warning(printable(text), printable(advice))


def volumes(facts: NodeFacts) -> Result | None:
    """Look for files of this node's guests that would be refused at their next start."""
    host_volumes = Volumes(HostPaths())
    refusals = {}
    for vmid, volume in _list_files(facts):
        with suppress(ClientError, OSError):  # `links` and `status` report what concerns the whole storage
            if not host_volumes.exists(volume):
                continue
            if reason := _find_refusal(host_volumes, volume):
                refusals[vmid] = reason
    if not refusals:
        return None

    first_reason = next(iter(refusals.values()))
    text = f"{label_list('VM', list(refusals))} cannot start: {first_reason}"
    return problem(printable(text), "While the VM is off, replace that file with a complete copy of the disk")


CHECKS = (("storage links", links), ("volumes", volumes))


def _find_refusal(host_volumes: Volumes, volume: Volume) -> str:
    """Return why a VM would not be allowed to open a volume, or ""."""
    try:
        with host_volumes.pin(volume):
            return ""
    except ConfigRefused as error:
        return error.message
    except OSError as error:
        return f"{error.filename}: {error.strerror}" if error.errno == errno.EPERM else ""


def _list_files(facts: NodeFacts) -> Iterator[tuple[int, Volume]]:
    """Yield this node's guests with each of their volumes that is a file."""
    owners = _read_owners(facts)
    if not owners or facts.status is None:
        return

    this_node = facts.status["node"]["name"]
    storages = _read_storages(facts)
    for vmid, owner in sorted(owners.items()):
        if owner != this_node:
            continue
        with suppress(ConfigRefused):  # it could not run with any version
            machine = parse_machine(vmid, _read(facts, guest_path(this_node, vmid)))
            for volume in storages.volumes(machine.disks).values():
                if volume.storage.kind == "dir":
                    yield vmid, volume


def _read_owners(facts: NodeFacts) -> dict[int, str]:
    """Return the node of each guest. The result is empty if clusterd cannot run guests on this host."""
    if facts.status is None or not facts.is_host or proxmox.is_installed():
        return {}
    answer = facts.query("special", ".vmlist")
    return parse_owners(answer["text"]) if answer else {}


def _read_storages(facts: NodeFacts) -> Storages:
    assert facts.status is not None
    return Storages(_read(facts, STORAGES), facts.status["node"]["name"])


def _read(facts: NodeFacts, path: str) -> str:
    """Return the text of a file in the tree, or "" if it cannot be read."""
    answer = facts.query("files", [path])
    if not answer:
        return ""
    return b"".join(file["data"] for file in answer["files"]).decode(errors="replace")
