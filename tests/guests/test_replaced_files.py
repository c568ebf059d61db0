"""Tests the detection of VMs that use replaced files. The programs are stand-ins."""

from __future__ import annotations

import os
import time
from pathlib import Path

import pytest

from guests.config.machine import parse_machine
from guests.qemu.paths import Process
from guests.qemu.replaced_files import find_replaced
from tests.harness.waiting import wait_until

FILES = (
    "bin/qemu-system-x86_64",
    "bin/swtpm",
    "bin/qemu-system-x86_64-library.so",
    "bin/swtpm-library.so",
    "lib/qemu/hw-display-qxl.so",
    "lib/qemu/hw-display-qxl.so-library.so",
)
LDD = '#!/bin/sh\nprintf "\\tlinux-vdso.so.1 (0x01)\\n\\tlibrary.so => $1-library.so (0x7f)\\n"\n'
TPM = "tpmstate0: local:100/vm-100-disk-0.raw,version=v2.0\n"


def install(path: Path, content: str = "") -> None:
    """Replace a file as dpkg does, with an old modification time."""
    path.parent.mkdir(parents=True, exist_ok=True)
    new = path.with_name("new")
    new.write_text(content)
    new.chmod(0o755)
    os.utime(new, (1, 1))
    new.rename(path)


def ticks() -> int:
    return int(time.clock_gettime(time.CLOCK_BOOTTIME) * os.sysconf("SC_CLK_TCK"))


def start_process() -> Process:
    """Return a process that has started after all earlier changes of files, and before all later ones."""
    start = ticks() + 2
    wait_until(lambda: ticks() > start + 2)  # the times of files are coarse
    return Process(0, start)


@pytest.mark.parametrize(
    ("settings", "name", "is_used"),
    [
        ("", "bin/qemu-system-x86_64", True),
        ("", "bin/qemu-system-x86_64-library.so", True),
        ("", "bin/swtpm", False),
        (TPM, "bin/swtpm-library.so", True),
        ("", "lib/qemu/hw-display-qxl.so", False),
        ("vga: qxl\n", "lib/qemu/hw-display-qxl.so-library.so", True),
    ],
)
def test_an_update_concerns_the_vms_that_have_loaded_the_old_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, settings: str, name: str, is_used: bool
) -> None:
    for each in FILES:
        install(tmp_path / each)
    install(tmp_path / "bin/ldd", LDD)
    monkeypatch.setenv("PATH", str(tmp_path / "bin"))
    machine = parse_machine(100, settings)

    old = start_process()
    assert find_replaced(machine, old) is None
    install(tmp_path / name)
    assert find_replaced(machine, old) == (tmp_path / name if is_used else None)
    assert find_replaced(machine, start_process()) is None
