"""Changes a guest's settings, enlarges its disks, and imports images into new ones."""

from __future__ import annotations

import re
import subprocess
from collections.abc import Mapping
from contextlib import ExitStack
from typing import Any, TypedDict

from clusterd.client import NotFound, UsageError
from clusterd.host.deadlines import PROGRAM_TIMEOUT
from clusterd.paths import STORAGES
from clusterd.text import format_size, join_names
from guests.admin.session import Session
from guests.cluster import tree
from guests.config.devices import DISK_KEY
from guests.config.editing import volume_of
from guests.config.storage import Storages
from guests.qemu.image_import import examine_image, find_paths, write_image
from guests.qemu.programs import find_program

Settings = Mapping[str, str | None]
"""Key -> its new value, or None to remove it. See `change` in guests/service/lifecycle/settings.py."""
_FILE_SOURCE = re.compile(r"(?:^|,)import-from=(?![A-Za-z][\w.-]*:)([^,]+)")


class Changed(TypedDict):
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


async def change(session: Session, vmid: int, settings: Settings, *, reads_files: bool = False) -> Changed:
    """Check settings, and write them to a guest's file. See `send_settings`."""
    guest = await session.read_guest(vmid)
    done = await send_settings(session, guest, "set", settings, reads_files=reads_files)
    keys: dict[str, str | None] = {
        key: "*" if key == "cipassword" and one else one for key, one in done["keys"].items()
    }
    for key, value in keys.items():
        session.report(f"removed {key}" if value is None else f"{key}: {value[:100]}")
    if not keys:
        session.report(f"VM {vmid} already has these settings; nothing was changed")
    if done["pending"]:
        session.report.warn(
            f"these changes take effect after the VM is shut down and started: {', '.join(done['pending'])}"
        )
    return {"id": vmid, "changed": bool(keys), "keys": keys, "pending": done["pending"]}


async def send_settings(
    session: Session, guest: tree.Guest, operation: str, settings: Settings, *, reads_files: bool
) -> dict[str, Any]:
    """Run an operation that takes settings on a guest's node, and fill the new disks that come from files.

    guest:       its number is 0 if the node is to choose one.
    reads_files: True to let `import-from` name a file of this host. Never allow that for a request from the network.
    """
    settings = {"ide2" if key == "cdrom" else key: value for key, value in settings.items()}
    if (password := settings.get("cipassword")) and not re.match(r"\$\w+\$.+\$", password):
        settings["cipassword"] = _hash_password(password)
    paths = {key: found[1] for key, value in settings.items() if (found := _FILE_SOURCE.search(value or ""))}
    if paths and not reads_files:
        raise UsageError("import-from must name a volume here", "put the image into a storage's folder `import`")
    if paths and not (await tree.require_node(session.cluster, guest.node))["local"]:
        raise UsageError("a file can only be imported on the VM's node", f"run this command on {guest.node}")
    storages, host = (
        Storages((await tree.read_file(session.cluster, STORAGES)).text, guest.node),
        find_paths(session.cluster.path),
    )
    with ExitStack() as opened:
        sources = {key: examine_image(host, path, opened) for key, path in paths.items()}

        def fill(request: Mapping[str, Any]) -> None:
            source = sources.get(request["key"]) or sources["unused"]
            write_image(host, source, storages.volume(request["volume"]), request["size"])
            session.report(f"imported {source.path}: {format_size(source.size)}")

        files = {key: source.size for key, source in sources.items()}
        if operation == "set":
            return await session.ask_owner(guest, operation, fill=fill, settings=settings, files=files)
        return await session.ask(
            guest.node, operation, fill=fill, vmid=guest.vmid or None, settings=settings, files=files
        )


def _hash_password(password: str) -> str:
    """Return a hash for /etc/shadow, because viewers can read a guest's file."""
    command = [find_program("openssl"), "passwd", "-6", "-stdin"]
    done = subprocess.run(command, input=password, capture_output=True, text=True, timeout=PROGRAM_TIMEOUT, check=False)
    if done.returncode or len(done.stdout.split()) != 1:
        raise UsageError("cipassword: openssl cannot hash this password", "use a single line, or give a hash")
    return done.stdout.strip()


async def eject(session: Session, vmid: int, drive: str | None) -> Changed:
    """Empty a CD drive, also while the guest runs. drive: None for all, except the one for cloud-init."""
    keys = (await session.read_guest(vmid)).keys
    drives = [key for key, value in keys.items() if DISK_KEY.fullmatch(key) and "media=cdrom" in value.split(",")]
    if drive is not None and drive not in drives:
        raise NotFound(f"VM {vmid} has no CD/DVD drive {drive[:20]}; it has {join_names(drives) if drives else 'none'}")
    wanted = [drive] if drive else [key for key in drives if "cloudinit" not in volume_of(keys[key])]
    return await change(session, vmid, dict.fromkeys(wanted, "none,media=cdrom"))


async def resize(session: Session, vmid: int, disk: str, size: int, *, relative: bool) -> Resized:
    """Enlarge a disk to `size` bytes, or by that many."""
    done = await session.ask_owner(await session.read_guest(vmid), "resize", key=disk, size=size, relative=relative)
    total = format_size(done["bytes"])
    outcome = f"is now {total}" if done["changed"] else f"is already {total}; nothing was changed"
    session.report(f"{disk} of VM {vmid} {outcome}")
    return {"id": vmid, "disk": disk, "bytes": done["bytes"], "changed": done["changed"]}
