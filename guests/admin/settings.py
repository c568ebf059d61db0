"""Changes a guest's settings, enlarges its disks, and imports images into new ones."""

from __future__ import annotations

import re
from collections.abc import Mapping
from contextlib import ExitStack
from typing import Any

from typing_extensions import TypedDict

from clusterd.client import NotFound, UsageError
from clusterd.paths import STORAGES
from clusterd.text import format_size, join_names
from guests.admin.passwords import hash_password, require_updated_nodes
from guests.admin.session import Session
from guests.cluster import tree
from guests.config.completion import check_setting
from guests.config.devices import DISK_KEY
from guests.config.editing import volume_of
from guests.config.storage import Storages
from guests.qemu.image_import import examine_image, find_paths, write_image

Settings = Mapping[str, str | None]
"""Key -> its new value, or None to remove it. See `change` in guests/service/lifecycle/settings.py."""
_FILE_SOURCE = re.compile(r"(?:^|,)import-from=(?![A-Za-z][\w.-]*:)([^,]+)")
"""Finds the path in an `import-from` that names a file, and not a volume."""


class Reconfigured(TypedDict):
    """A guest after a change of its file.

    keys:    the new value of each key that has changed; None if it was removed.
    pending: the keys that take effect at its next start; empty if it is not running.
    """

    id: int
    changed: bool
    keys: dict[str, str | None]
    pending: list[str]


class Resized(TypedDict):
    """A guest's disk, and its size."""

    id: int
    disk: str
    bytes: int
    changed: bool


async def change(session: Session, vmid: int, settings: Settings, *, reads_files: bool = False) -> Reconfigured:
    """Check settings, and write them to a guest's file. See `send_settings`."""
    guest = await session.read_guest(vmid)
    answer = await send_settings(session, guest, "set", settings, reads_files=reads_files)

    keys: dict[str, str | None] = dict(answer["keys"])
    if keys.get("cipassword"):
        keys["cipassword"] = "*"
    for key, value in keys.items():
        session.report(f"removed {key}" if value is None else f"{key}: {value[:100]}")
    if not keys:
        session.report(f"VM {vmid} already has these settings; nothing was changed")

    pending = answer["pending"]
    if pending:
        session.report.warn(f"these changes take effect after the VM is shut down and started: {', '.join(pending)}")
    return {"id": vmid, "changed": bool(keys), "keys": keys, "pending": pending}


async def send_settings(
    session: Session, guest: tree.Guest, operation: str, settings: Settings, *, reads_files: bool
) -> dict[str, Any]:
    """Run an operation that takes settings on a guest's node, and fill the new disks that come from files.

    guest:       its ID is 0 if the node is to choose one.
    reads_files: True to let `import-from` name a file of this host. Never allow that for a request from the network.
    """
    settings = _normalize(settings)
    if settings.get("cipassword"):
        await require_updated_nodes(session)

    paths = _find_imported_files(settings)
    if paths:
        if not reads_files:
            _refuse_files(settings, "import-from")
        node = await tree.require_node(session.cluster, guest.node)
        if not node["local"]:
            raise UsageError("a file can only be imported on the VM's node", f"run this command on {guest.node}")

    storage_file = await tree.read_file(session.cluster, STORAGES)
    storages = Storages(storage_file.text, guest.node)
    host_paths = find_paths(session.cluster.path)
    with ExitStack() as opened:
        sources = {key: examine_image(host_paths, path, opened) for key, path in paths.items()}

        def fill(request: Mapping[str, Any]) -> None:
            source = sources.get(request["key"]) or sources["unused"]
            volume = storages.volume(request["volume"])
            write_image(host_paths, source, volume, request["size"])
            session.report(f"imported {source.path}: {format_size(source.size)}")

        sizes = {key: source.size for key, source in sources.items()}
        if operation == "set":
            return await session.ask_owner(guest, operation, fill=fill, settings=settings, files=sizes)
        return await session.ask(
            guest.node, operation, fill=fill, vmid=guest.vmid or None, settings=settings, files=sizes
        )


def _refuse_files(settings: Settings, parameter: str) -> None:
    """Raise UsageError if a setting imports a file of this host. parameter: the name for the error."""
    if _find_imported_files(settings):
        hint = "put the image into a storage's folder `import`, and name it as in local:import/debian.qcow2"
        raise UsageError(f"{parameter}: only a volume can be imported here, not a file", hint, parameter=parameter)


def check_request(settings: Mapping[str, str], parameter: str) -> None:
    """Raise UsageError for a setting that no request from the network can give any VM.

    parameter: the name for the error.
    """
    _refuse_files(settings, parameter)
    for key, value in settings.items():
        try:
            check_setting("ide2" if key == "cdrom" else key, value)
        except ValueError as error:
            reason = str(error).removeprefix(f"{parameter}: ")
            raise UsageError(f"{parameter}: {reason[:300]}", "nothing was changed", parameter=parameter) from None


def _normalize(settings: Settings) -> Settings:
    """Return the settings with `cdrom` renamed to `ide2`, and with a hash in place of a plain password."""
    normalized = {}
    for key, value in settings.items():
        real_key = "ide2" if key == "cdrom" else key
        normalized[real_key] = value

    if password := normalized.get("cipassword"):
        normalized["cipassword"] = hash_password(password)
    return normalized


def _find_imported_files(settings: Settings) -> dict[str, str]:
    """Return key -> path, for the disks that are imported from a file."""
    paths = {}
    for key, value in settings.items():
        if match := _FILE_SOURCE.search(value or ""):
            paths[key] = match[1]
    return paths


async def eject(session: Session, vmid: int, drive: str | None) -> Reconfigured:
    """Empty a CD/DVD drive, also while the VM runs. Raises NotFound if the VM has no such drive.

    drive: its key, such as `ide2`; None for all drives except the one for cloud-init.
    """
    keys = (await session.read_guest(vmid)).keys
    drives = [key for key, value in keys.items() if DISK_KEY.fullmatch(key) and "media=cdrom" in value.split(",")]
    if drive is not None and drive not in drives:
        existing = join_names(drives) if drives else "none"
        raise NotFound(f"VM {vmid} has no CD/DVD drive {drive[:20]}; it has {existing}")

    wanted = [drive] if drive else [key for key in drives if "cloudinit" not in volume_of(keys[key])]
    return await change(session, vmid, dict.fromkeys(wanted, "none,media=cdrom"))


async def resize(session: Session, vmid: int, disk: str, size: int, *, relative: bool) -> Resized:
    """Enlarge a disk to `size` bytes or, if `relative` is True, by `size` bytes."""
    guest = await session.read_guest(vmid)
    answer = await session.ask_owner(guest, "resize", key=disk, size=size, relative=relative)

    total = format_size(answer["bytes"])
    outcome = f"is now {total}" if answer["changed"] else f"is already {total}; nothing was changed"
    session.report(f"{disk} of VM {vmid} {outcome}")
    return {"id": vmid, "disk": disk, "bytes": answer["bytes"], "changed": answer["changed"]}
