"""Provides the images that are not volumes: UEFI firmware, and the seed for cloud-init. All functions block."""

from __future__ import annotations

import os
import tempfile
from collections.abc import Mapping
from pathlib import Path

from clusterd.client import ConfigRefused
from clusterd.host import kernel
from clusterd.host.pinning import name_of
from guests.config.machine import Firmware
from guests.qemu.programs import run_program
from guests.qemu.volumes import Image

_OVMF = Path("/usr/share/OVMF")


def find_code(firmware: Firmware) -> Path:
    """Return the path of the firmware's program. Raises ConfigRefused if it is not installed."""
    return _find(firmware, "CODE", ".secboot" if firmware.has_smm else "")


def read_variables(firmware: Firmware) -> bytes:
    """Return the initial EFI variables. Raises ConfigRefused if they are not installed."""
    return _find(firmware, "VARS", ".ms" if firmware.has_keys else "").read_bytes()


def open_code(firmware: Firmware) -> Image:
    """Open the firmware's program read-only. Raises ConfigRefused if it is not installed."""
    descriptor = os.open(find_code(firmware), os.O_RDONLY | os.O_CLOEXEC)
    return Image((descriptor,), "raw", is_device=False, direct=False)


def open_variables(firmware: Firmware) -> Image:
    """Return EFI variables that exist only in memory, for a VM without `efidisk0`."""
    with os.fdopen(kernel.create_memory_file("variables"), "wb", buffering=0) as file:
        file.write(read_variables(firmware))
        return _reopen(file.fileno(), os.O_RDONLY, os.O_RDWR)


def open_seed(files: Mapping[str, str], folder: Path) -> Image:
    """Return an ISO image that contains these files, and exists only in memory. Raises Failed.

    folder: a private directory for temporary files.
    """
    with tempfile.TemporaryDirectory(dir=folder) as content, os.fdopen(kernel.create_memory_file("seed"), "rb") as file:
        for name, text in files.items():
            Path(content, name).write_text(text)
        run_program("genisoimage", "-quiet", "-R", "-J", "-V", "cidata", "-o", name_of(file.fileno()), content)
        return _reopen(file.fileno(), os.O_RDONLY)


def _reopen(descriptor: int, *modes: int) -> Image:
    descriptors = tuple(os.open(name_of(descriptor), mode | os.O_CLOEXEC) for mode in modes)
    return Image(descriptors, "raw", is_device=False, direct=False)


def _find(firmware: Firmware, part: str, variant: str) -> Path:
    size = "_4M" if firmware.is_large else ""
    path = _OVMF / f"OVMF_{part}{size}{variant}.fd"
    if not path.exists():
        # Newer versions of the package lack the small firmware.
        is_retired = _OVMF.is_dir() and not firmware.is_large
        hint = "replace efidisk0 with one that has efitype=4m" if is_retired else "apt install ovmf"
        raise ConfigRefused(f"bios: {os.uname().nodename} lacks {path}", hint)
    return path
