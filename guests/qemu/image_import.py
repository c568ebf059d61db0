"""Copies a disk image into a volume.

For a file, this runs in the caller's process and with the caller's permissions. If the service did it, any user could
make it read any file of the host. The service imports only volumes.
"""

from __future__ import annotations

import errno
import os
import shutil
import stat
import tempfile
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import NamedTuple

from clusterd.client import Denied, Failed, UsageError
from clusterd.host.deadlines import PROGRAM_TIMEOUT, call_within
from clusterd.host.pinning import name_of, pin
from guests.config.storage import Volume
from guests.qemu.folders import is_private
from guests.qemu.images import (
    ImageFile,
    NeedsOtherFile,
    convert_image,
    detect_format,
    is_compressed,
    is_truncated,
    measure_image,
)
from guests.qemu.launcher import Launcher
from guests.qemu.monitor import QemuRefused
from guests.qemu.paths import HostPaths
from guests.qemu.programs import run_program
from guests.qemu.volumes import Volumes


class Source(NamedTuple):
    """A disk image to import.

    path:   the image's name in messages.
    pinned: the path from which to read the image. Other users cannot modify or replace the file that it refers to.
    format: QEMU's name for the image's format; "" while it is unknown.
    size:   the image's virtual size in bytes.
    helper: a name for the QEMU that reads it; "" for one that is unique to this process.
    """

    path: str
    pinned: Path
    format: str
    size: int
    helper: str = ""


def find_paths(socket: str) -> HostPaths:
    """Return the directories of clusterd-guests for the node that listens on `socket`.

    In a lab, these directories are next to the socket.
    """
    folder = Path(socket).absolute().parent
    is_lab = (folder / "guests/run").is_dir() and folder.stat().st_uid == os.geteuid()
    return HostPaths(folder if is_lab else None)


def examine_volume(paths: HostPaths, volume: Volume, helper: str, opened: ExitStack) -> Source:
    """Like `examine_image`, but for a volume. A VM can forge a header, so the format of its disk is never guessed."""
    pinned = opened.enter_context(Volumes(paths).pin(replace(volume, base="")))
    known_format = volume.format if volume.owner else ""
    source = Source(str(volume), pinned, known_format, size=0, helper=helper)
    return _examine(paths, source, opened)


def examine_image(paths: HostPaths, path: str, opened: ExitStack) -> Source:
    """Detect an image's format and size. Refuse an image with backing files, which could be any files on this host.

    opened: an ExitStack that keeps the image open, so that the returned `pinned` path stays valid.
    """
    pinned = opened.enter_context(pin(path, follow=True))
    return _examine(paths, Source(path, pinned, format="", size=0), opened)


def _examine(paths: HostPaths, source: Source, opened: ExitStack) -> Source:
    path = source.path
    pinned = source.pinned

    # Work on a private copy if another user could give the image a backing file after the check.
    if stat.S_ISREG(pinned.stat().st_mode) and not is_private(pinned):
        pinned = _create_private_file(opened)
        run_program("cp", "--sparse=always", source.pinned, pinned)

    try:
        if source.format == "raw":
            image_format = "raw"
        else:
            image_format = call_within(PROGRAM_TIMEOUT, partial(detect_format, pinned), f"cannot read {path}")
        if image_format == "raw" and not source.format and is_compressed(pinned):
            raise UsageError(f"{path} is compressed", "unpack it first")

        launcher, helper = _prepare_qemu(paths, source, opened)
        size = measure_image(launcher, helper, ImageFile(pinned, image_format))
    except NeedsOtherFile:
        hint = "if you trust it, first merge them with `qemu-img convert`"
        raise UsageError(f"{path} refers to other files", hint) from None
    except QemuRefused as error:
        raise Failed(f"cannot import {path}: {error.message}") from None

    if image_format == "qcow2" and is_truncated(pinned):
        raise UsageError(f"{path} is incomplete: some of its data is missing", "download or copy it again")
    return Source(path, pinned, image_format, size, source.helper)


def write_image(paths: HostPaths, source: Source, volume: Volume, size: int) -> None:
    """Write the image `source` to an empty volume of `size` bytes. Raises ClientError or OSError on failure."""
    try:
        with Volumes(paths).pin(volume) as target, ExitStack() as opened:
            launcher, helper = _prepare_qemu(paths, source, opened)
            image = ImageFile(source.pinned, source.format)
            if volume.format == "raw" or is_private(target):
                convert_image(launcher, helper, image, ImageFile(target, volume.format))
                return

            # Another user could change the volume's header before QEMU reads it. So QEMU writes to a private file.
            private = _create_private_file(opened)
            run_program("qemu-img", "create", "-q", "-f", volume.format, private, size)
            convert_image(launcher, helper, image, ImageFile(private, volume.format))

            with private.open("rb") as reader, target.open("wb") as writer:
                shutil.copyfileobj(reader, writer)
                writer.flush()
                os.fsync(writer.fileno())
    except PermissionError as error:
        if error.errno == errno.EPERM:  # `pin` has found a link or a device
            hint = "the new volume has been replaced: check who else can write to this storage"
        elif os.geteuid() != 0:
            hint = "run the command as root"
        else:
            hint = "check the permissions of this storage"
        raise Denied(f"cannot write to {volume}: {error.strerror}", hint) from None


def _prepare_qemu(paths: HostPaths, source: Source, opened: ExitStack) -> tuple[Launcher, str]:
    """Return a Launcher and a name for starting a helper QEMU process.

    If the user is not root, the helper keeps its files in a temporary directory.
    """
    if os.geteuid() != 0 and not paths.in_lab:
        folder = opened.enter_context(tempfile.TemporaryDirectory())
        paths = HostPaths(Path(folder))

    launcher = Launcher(paths, Volumes(paths), on_change=lambda: None)
    helper = source.helper or f"import-{os.getpid()}"
    return launcher, helper


def _create_private_file(opened: ExitStack) -> Path:
    """Create a temporary file that no other user can reach, in a directory with room for large files."""
    folder = os.environ.get("TMPDIR", "/var/tmp")
    file = opened.enter_context(tempfile.TemporaryFile(dir=folder))  # noqa: SIM115
    return name_of(file.fileno())
