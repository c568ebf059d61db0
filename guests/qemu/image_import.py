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
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import BinaryIO, NamedTuple

from clusterd.client import Denied, Failed, UsageError
from clusterd.host.deadlines import PROGRAM_TIMEOUT, call_within
from clusterd.host.pinning import name_of, pin
from guests.config.storage import Volume
from guests.qemu.folders import is_private
from guests.qemu.free_space import Space, require_space, space_of
from guests.qemu.images import (
    ImageFile,
    Implausible,
    convert_image,
    detect_format,
    is_compressed,
    is_truncated,
    measure_image,
)
from guests.qemu.launcher import Launcher
from guests.qemu.monitor import QemuRefused
from guests.qemu.other_files import NeedsOtherFile
from guests.qemu.paths import HostPaths, sync_path
from guests.qemu.programs import run_program
from guests.qemu.volumes import Volumes

_PIECE = 8 << 20  # bytes that are copied between two checks of the free space


class Source(NamedTuple):
    """A disk image to import.

    path:   the image's name in messages.
    pinned: the path from which to read the image. Other users cannot modify or replace the file that it refers to.
    format: QEMU's name for the image's format; "" while it is unknown.
    size:   the image's virtual size in bytes.
    helper: a name for the QEMU that reads it; "" for one that is unique to this process.
    growth: see `Measured`.
    locks:  see `Image`.
    """

    path: str
    pinned: Path
    format: str
    size: int
    helper: str = ""
    growth: int = 0
    locks: bool = True


def find_paths(socket: str) -> HostPaths:
    """Return the directories of clusterd-guests for the node that listens on `socket`.

    In a lab, these directories are next to the socket.
    """
    folder = Path(socket).absolute().parent
    is_lab = (folder / "guests/run").is_dir() and folder.stat().st_uid == os.geteuid()
    return HostPaths(folder if is_lab else None)


def examine_volume(paths: HostPaths, volume: Volume, helper: str, opened: ExitStack, *, locks: bool = True) -> Source:
    """Like `examine_image`, but for a volume. A VM can forge a header, so the format of its disk is never guessed."""
    pinned = opened.enter_context(Volumes(paths).pin(replace(volume, base="")))
    known_format = volume.format if volume.owner else ""
    source = Source(str(volume), pinned, known_format, size=0, helper=helper, locks=locks)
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
        _copy_file(source.pinned, pinned, _temporary_space())

    try:
        if source.format == "raw":
            image_format = "raw"
        else:
            image_format = call_within(PROGRAM_TIMEOUT, partial(detect_format, pinned), f"cannot read {path}")
        if image_format == "raw" and not source.format and is_compressed(pinned):
            raise UsageError(f"{path} is compressed", "unpack it first")

        launcher, helper = _prepare_qemu(paths, source, opened)
        measured = measure_image(launcher, helper, ImageFile(pinned, image_format, source.locks))
    except NeedsOtherFile:
        hint = "if you trust it, first merge them with `qemu-img convert`"
        raise UsageError(f"{path} refers to other files", hint) from None
    except Implausible as error:
        raise UsageError(f"{path} {error.message}", "it is damaged or forged: get it from a source you trust") from None
    except QemuRefused as error:
        raise Failed(f"cannot import {path}: {error.message}") from None

    if image_format == "qcow2" and is_truncated(pinned):
        raise UsageError(f"{path} is incomplete: some of its data is missing", "download or copy it again")
    return Source(path, pinned, image_format, measured.size, source.helper, measured.growth, source.locks)


def write_image(paths: HostPaths, source: Source, volume: Volume, size: int) -> None:
    """Write the image `source` to an empty volume of `size` bytes. Raises ClientError or OSError on failure."""
    space = space_of(Volumes(paths), volume)
    try:
        with Volumes(paths).pin(volume) as target, ExitStack() as opened:
            require_space(space, source.growth)
            launcher, helper = _prepare_qemu(paths, source, opened)
            image = ImageFile(source.pinned, source.format, source.locks)
            if volume.format == "raw" or is_private(target):
                convert_image(launcher, helper, image, ImageFile(target, volume.format), [space])
                return

            # Another user could change the volume's header before QEMU reads it. So QEMU writes to a private file.
            temporary_space = _temporary_space()
            require_space(temporary_space, source.growth)
            private = _create_private_file(opened)
            run_program("qemu-img", "create", "-q", "-f", volume.format, private, size)
            convert_image(launcher, helper, image, ImageFile(private, volume.format), [temporary_space])

            _copy_file(private, target, space)
            sync_path(target)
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


def _copy_file(source: Path, target: Path, space: Space) -> None:
    """Replace the content of the file `target`, which is in `space`. Zeros become holes. Raises AlmostFull."""
    with source.open("rb", buffering=0) as reader, target.open("wb") as writer:
        size = reader.seek(0, os.SEEK_END)
        for offset, piece in _read_data(reader, size):
            if piece != bytes(len(piece)):
                require_space(space)
                writer.seek(offset)
                writer.write(piece)
        writer.truncate(size)


def _read_data(file: BinaryIO, size: int) -> Iterator[tuple[int, bytes]]:
    """Yield the offset and the content of each piece in the first `size` bytes of a file, without its holes."""
    offset = 0
    while offset < size:
        try:
            offset = file.seek(offset, os.SEEK_DATA)
        except OSError as error:
            if error.errno == errno.ENXIO:  # only a hole follows
                return
            raise

        end = min(file.seek(offset, os.SEEK_HOLE), offset + _PIECE, size)
        piece = os.pread(file.fileno(), max(0, end - offset), offset)
        yield offset, piece
        offset += len(piece) or _PIECE  # nothing is read if the file has changed meanwhile


def _temporary_folder() -> str:
    """Return a directory with room for large files."""
    return os.environ.get("TMPDIR", "/var/tmp")


def _temporary_space() -> Space:
    folder = _temporary_folder()
    hint = "free up space there, or set TMPDIR to another directory"
    return Space(f"the directory {folder}", hint, lambda: shutil.disk_usage(folder).free)


def _create_private_file(opened: ExitStack) -> Path:
    """Create a temporary file that no other user can reach."""
    file = opened.enter_context(tempfile.TemporaryFile(dir=_temporary_folder()))  # noqa: SIM115
    return name_of(file.fileno())
