"""`guest create`, `destroy` and `next-id`."""

from __future__ import annotations

import os
import shutil
import stat
import tempfile
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from clusterd.cli.context import CommandContext
from clusterd.client import ClientError, Denied, Failed, UsageError
from clusterd.host.deadlines import PROGRAM_TIMEOUT, call_within
from clusterd.paths import STORAGES
from clusterd.text import format_size
from guests.cli.session import Session, command
from guests.cluster import numbers, tree
from guests.cluster.overview import require_own_management
from guests.config import counter
from guests.config.guest_file import guest_path
from guests.config.storage import Storages, Volume
from guests.qemu.folders import is_private, name_of
from guests.qemu.images import ImageFile, NeedsOtherFile, convert_image, detect_format, measure_image
from guests.qemu.launcher import Launcher
from guests.qemu.monitor import QemuRefused
from guests.qemu.places import Places
from guests.qemu.programs import run_program
from guests.qemu.volumes import Volumes

_DEFAULTS = {"memory": "2048", "cpu": "x86-64-v2-AES"}
_DEMO = {"name": "counter", "memory": "32", "kvm": "0", "vga": "none"}


class _Source(NamedTuple):
    """An image to import. pinned: leads to content that nobody else can change. size: the bytes that a guest sees."""

    path: str
    pinned: Path
    format: str
    size: int


@command
async def create(session: Session) -> int:
    context = session.context
    node = await tree.require_node(session.cluster, context["on"])
    if context["demo"] and context["import"]:
        raise UsageError("--demo and --import cannot be combined")
    with ExitStack() as opened:
        path = context["import"]
        if context["demo"]:
            path = f"{opened.enter_context(tempfile.TemporaryDirectory())}/counter.raw"
            Path(path).write_bytes(counter.counter_disk())
        if path and not node["local"]:
            raise UsageError("an image can only be imported on the guest's node", f"run this command on {node['name']}")
        source = _examine(_find_places(context), path, opened) if path else None
        order = _order(context, source)
        vmid = int((await session.ask(node["name"], "create", vmid=context["ID"], order=order))["id"])
        if source is not None:
            await _import(session, source, vmid, node["name"], *order["disks"][0])
    file = guest_path(node["name"], vmid)
    answer = {"id": vmid, "node": node["name"], "path": file}
    return session.finish(
        answer, f"created guest {vmid} on {node['name']}: {file}", f"To start it, run: {session.hint(f'start {vmid}')}"
    )


def _order(context: CommandContext, source: _Source | None) -> dict[str, Any]:
    """Return the fields of the service's Order."""
    given = {name: str(context[name]) for name in ("name", "memory", "cores") if context[name]}
    given |= {key: value for key, value, flag in (("onboot", "1", "onboot"), ("kvm", "0", "emulate")) if context[flag]}
    disks = list(context["disk"] or ())
    if source is not None:
        needed = -(-source.size >> 20) << 20
        disks = disks or [("local", needed)]
        if disks[0][1] < needed:
            raise UsageError(f"the image needs a disk of {format_size(needed)}", "increase the size in --disk")
    return {
        "keys": (_DEMO if context["demo"] else _DEFAULTS) | given,
        "disks": disks,
        "cdrom": context["cdrom"] or "",
        "cards": [f"bridge={card}" for card in context["net"] or ()],
    }


def _examine(places: Places, path: str, opened: ExitStack) -> _Source:
    """Describe an image. One that refers to other files is refused: they could be any files of this host."""
    pinned = name_of(descriptor := os.open(path, os.O_PATH | os.O_CLOEXEC))
    opened.callback(os.close, descriptor)
    if stat.S_ISREG(pinned.stat().st_mode) and not is_private(pinned):  # it could get a reference after the check
        original, pinned = pinned, _create_draft(opened)
        run_program("cp", "--sparse=always", original, pinned)
    try:
        image_format = call_within(PROGRAM_TIMEOUT, partial(detect_format, pinned), f"cannot read {path}")
        size = measure_image(*_prepare_qemu(places, opened), ImageFile(pinned, image_format))
    except NeedsOtherFile:
        hint = "if you trust it, first merge them with `qemu-img convert`"
        raise UsageError(f"{path} refers to other files", hint) from None
    except QemuRefused as error:
        raise Failed(f"cannot import {path}: {error.message}") from None
    return _Source(path, pinned, image_format, size)


def _prepare_qemu(places: Places, opened: ExitStack) -> tuple[Launcher, str]:
    """Return the launcher and the name for this command's QEMU. Only root can start a unit or use the host's places."""
    if os.geteuid() != 0 and not places.in_lab:
        places = Places(Path(opened.enter_context(tempfile.TemporaryDirectory())))
    return Launcher(places, Volumes(places), lambda: None), f"import-{os.getpid()}"


def _create_draft(opened: ExitStack) -> Path:
    """Create a large temporary file that nobody else can reach."""
    file = opened.enter_context(tempfile.TemporaryFile(dir=os.environ.get("TMPDIR", "/var/tmp")))  # noqa: SIM115
    return name_of(file.fileno())


def _find_places(context: CommandContext) -> Places:
    """Return the places of the selected node. It is part of a lab if this user's service runs beside its socket."""
    folder = Path(context.socket()).absolute().parent
    is_lab = (folder / "guests/run").is_dir() and folder.stat().st_uid == os.geteuid()
    return Places(folder if is_lab else None)


def _write_image(places: Places, source: _Source, volume: Volume, size: int) -> None:
    """Fill an empty volume of `size` bytes."""
    with Volumes(places).pin(volume) as target, ExitStack() as opened:
        convert = partial(convert_image, *_prepare_qemu(places, opened), ImageFile(source.pinned, source.format))
        if volume.format == "raw" or is_private(target):
            convert(ImageFile(target, volume.format))
            return
        run_program("qemu-img", "create", "-q", "-f", volume.format, draft := _create_draft(opened), size)
        convert(ImageFile(draft, volume.format))
        with draft.open("rb") as reader, target.open("wb") as writer:
            shutil.copyfileobj(reader, writer)
            writer.flush()
            os.fsync(writer.fileno())


async def _import(session: Session, source: _Source, vmid: int, node: str, storage_name: str, size: int) -> None:
    """Write an image with this user's own permissions, so that nobody can make the service read a file."""
    try:
        storages = Storages((await tree.read_file(session.cluster, STORAGES)).text, node)
        volume = storages.new_volume(storage_name, vmid, 0)
        try:
            _write_image(_find_places(session.context), source, volume, size)
        except PermissionError as error:
            raise Denied(f"cannot write to {volume}: {error.strerror}", "run the command as root") from None
    except (ClientError, OSError, KeyboardInterrupt):
        with suppress(ClientError):
            guest = await session.guest(vmid)
            await session.ask(guest.node, "destroy", quiet=True, vmid=vmid, revision=guest.revision)
        raise
    if not session.context["demo"]:
        session.steps(f"imported {source.path}: {format_size(source.size)}")


@command
async def destroy(session: Session) -> int:
    guest = await session.guest()
    await session.exchange()
    name = f" ({guest.keys['name'][:128]!r})" if "name" in guest.keys else ""
    await session.confirm(f"Destroy guest {guest.vmid}{name} and all its disks? (yes/no)", session.context["yes"])
    done = await session.ask(guest.node, "destroy", vmid=guest.vmid, revision=guest.revision)
    for node in done["copies"]:
        try:
            await session.ask(node, "remove-copy", vmid=guest.vmid)
        except ClientError as error:
            session.steps.warn(f"the copy on {node} remains: {error.message}")
    return session.finish({"id": guest.vmid, "node": guest.node}, f"destroyed guest {guest.vmid}")


@command
async def next_id(session: Session) -> int:
    reserve = not session.context["dry-run"]
    if reserve:
        await require_own_management(session.cluster)
    vmid = await numbers.next_number(session.cluster, reserve=reserve)
    session.context.print_answer({"id": vmid, "reserved_s": numbers.RESERVATION if reserve else 0}, lambda: str(vmid))
    return 0
