"""Finds out whether a running VM uses programs or libraries that an update has replaced since it started.

/proc/PID/maps would tell, but reading it takes CAP_SYS_PTRACE, which clusterd-guests lacks. Instead, the start of the
process is compared with the time at which each file that it needs was installed. So nothing is read from QEMU.
"""

from __future__ import annotations

import os
import re
import time
from collections.abc import Iterator
from contextlib import suppress
from functools import lru_cache
from pathlib import Path

from clusterd.client import Failed
from guests.config.devices import TPM_DISK
from guests.config.machine import Machine
from guests.qemu.paths import Process
from guests.qemu.programs import QEMU, find_program, run_program

_LINKER_CACHE = Path("/etc/ld.so.cache")
_LIBRARY = re.compile(r"(/\S+) \(0x[0-9a-f]+\)$", re.MULTILINE)  # fixed format
_MODULE_FOLDERS = ("lib/x86_64-linux-gnu/qemu", "lib/aarch64-linux-gnu/qemu", "lib64/qemu", "lib/qemu")
_EMULATION_MODULE = "accel-tcg-x86_64.so"
_DISPLAY_MODULES = {
    "qxl-vga": ("hw-display-qxl.so", "ui-spice-core.so", "ui-opengl.so"),
    "virtio-vga": ("hw-display-virtio-vga.so", "hw-display-virtio-gpu.so"),
}
"""A graphics card -> the modules that QEMU loads for it."""


def find_replaced(machine: Machine, process: Process) -> Path | None:
    """Return a file that was replaced since a VM's QEMU started, or None. QEMU itself is named before a library.

    This call blocks. Raises Failed if a program is no longer installed.
    """
    # The start is known relative to the boot, so it stays right if the clock has been corrected since.
    booted = time.time() - time.clock_gettime(time.CLOCK_BOOTTIME)
    started = booted + process.start / os.sysconf("SC_CLK_TCK")

    for path in list_files(machine):
        # A time in the future comes from a wrong clock. No restart of the VM would clear that warning.
        if started < _installed_at(path) <= time.time():
            return path
    return None


def list_files(machine: Machine) -> Iterator[Path]:
    """Yield the programs, modules and libraries that run a VM. This call blocks. Raises Failed like `find_replaced`."""
    qemu = Path(find_program(QEMU))
    binaries = [qemu, *_list_modules(qemu, machine)]
    if machine.disk(TPM_DISK):
        binaries.append(Path(find_program("swtpm")))
    yield from binaries

    for binary in binaries:
        last_update = max(_installed_at(binary), _installed_at(_LINKER_CACHE))
        with suppress(Failed):  # a script, or a static program
            yield from _list_libraries(binary, last_update)


def _list_modules(qemu: Path, machine: Machine) -> list[Path]:
    """Return the modules that QEMU loads for a VM. Some builds of QEMU have none."""
    graphics_card = machine.display.partition(",")[0]
    names = list(_DISPLAY_MODULES.get(graphics_card, ()))
    if not machine.kvm:
        names.append(_EMULATION_MODULE)

    prefix = qemu.resolve().parent.parent
    candidates = [prefix / folder / name for folder in _MODULE_FOLDERS for name in names]
    return [path for path in candidates if path.exists()]


@lru_cache(maxsize=32)
def _list_libraries(binary: Path, last_update: float) -> tuple[Path, ...]:
    """Return all libraries that a program or module needs. The result is used again until `last_update` changes."""
    listing = run_program("ldd", binary)
    return tuple(map(Path, _LIBRARY.findall(listing)))


def _installed_at(path: Path) -> float:
    """Return the Unix time at which a file was put in place, or 0 if it is missing.

    The modification time would not do, because dpkg sets it to the time of the package's build.
    """
    with suppress(OSError):
        return path.stat().st_ctime
    return 0.0
