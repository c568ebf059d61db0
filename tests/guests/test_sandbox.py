"""Every QEMU has an empty root, with and without systemd, and still does all that it should."""

from __future__ import annotations

import asyncio
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from guests.qemu.launcher import Launcher
from guests.qemu.paths import HostPaths
from guests.qemu.volumes import Volumes
from tests.guests.sandbox import check_empty_root
from tests.guests.site import Site, needs_qemu
from tests.guests.test_installed import main_pid, nodes, wait_counting  # noqa: F401
from tests.harness.hosts import NamespaceHost
from tests.harness.previous_version import COMMIT
from tests.harness.processes import ROOT
from tests.harness.waiting import wait_until
from tests.live.install.test_installed import CTL, PROGRAM, package  # noqa: F401

pytestmark = [pytest.mark.full, needs_qemu, pytest.mark.needs("root"), pytest.mark.timeout(600)]
UNIT_FILE = "/etc/systemd/system/clusterd-guest@.service"
HELPER = """
import asyncio, sys
from guests.qemu import launcher, paths
async def main():
    async with launcher.Launcher(paths.HostPaths(), None, int).launch_helper("copy", {}):
        print(flush=True)
        await asyncio.to_thread(sys.stdin.read)
asyncio.run(main())
"""
"""Runs a QEMU of the kind that copies, imports and restores disks, until its standard input is closed."""


def run_here(line: str) -> str:
    return subprocess.check_output(line, shell=True, text=True)


@pytest.fixture
def other_disk() -> Iterator[Path]:
    """Yield a file that every user of this machine can read."""
    with tempfile.NamedTemporaryFile(dir="/var/tmp") as file:
        Path(file.name).chmod(0o644)
        yield Path(file.name)


def test_a_vm_without_systemd(site: Site, other_disk: Path) -> None:
    vmid = site.start_guest()
    check_empty_root(run_here, site.paths(1).run / str(vmid), other_disk)


async def test_a_copy_without_systemd(tmp_path: Path, other_disk: Path) -> None:
    paths = HostPaths(tmp_path)
    async with Launcher(paths, Volumes(paths), lambda: None).launch_helper("copy", {}) as qemu:
        await asyncio.to_thread(check_empty_root, run_here, qemu.folder, other_disk)


def test_a_copy_with_systemd(nodes: list[NamespaceHost]) -> None:  # noqa: F811
    host = nodes[0]
    host.run_line("echo secret >/etc/other-disk && chmod 644 /etc/other-disk")
    command = host.command(f"{PROGRAM}/bin/python", "-I", "-c", HELPER)
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as helper:
        assert helper.stdout and helper.stdout.readline()
        assert main_pid(host, "clusterd-guest@copy") != "0"
        check_empty_root(lambda line: host.run_line(line).stdout, "/run/clusterd-guests/copy", "/etc/other-disk")
    assert "copy" not in host.run("ls", "/run/clusterd-guest-roots").stdout


@pytest.mark.needs("swtpm", "genisoimage", "/usr/share/OVMF")
def test_uefi_the_tpm_and_the_serial_console_work_in_the_unit(nodes: list[NamespaceHost]) -> None:  # noqa: F811
    def read_tpm(host: NamespaceHost) -> str:
        return host.run_line("tr -d '\\0' </var/lib/vz/images/108/vm-108-disk-1.raw | cksum").stdout

    one, tre = nodes
    one.run_line("qm create 108 --kvm 0 --memory 128 --bios ovmf --machine q35 --serial0 socket --vga serial0")
    one.run_line("qm set 108 --efidisk0 local:1 && qm set 108 --tpmstate0 local:1 --ide2 local:cloudinit")
    empty = read_tpm(one)

    one.run_line("qm start 108")
    console = "grep -q BdsDxe /run/clusterd-guests/108.console"
    wait_until(lambda: one.run_line(console, check=False).returncode == 0, "the firmware's message", 240)
    wait_until(lambda: read_tpm(one) != empty, "the TPM's first change")

    one.run(CTL, "guest", "migrate", "108", "tre", "--online", "--max-pause", "10", timeout=240)
    assert tre.run_line("qm status 108").stdout == "status: running\n"
    assert "swtpm" in tre.run("ps", "-e").stdout
    tre.run_line(f"qm stop 108 && {CTL} guest destroy 108 --yes")


def test_a_vm_from_the_previous_unit_still_gets_its_power_button(nodes: list[NamespaceHost]) -> None:  # noqa: F811
    """After an update, systemd stops a running VM with the settings of the new unit."""
    host = nodes[0]
    old_unit = subprocess.check_output(
        ["git", "show", f"{COMMIT}:systemd/clusterd-guest@.service"], cwd=ROOT, text=True
    )
    host.run_line("qm stop 106")
    host.run("tee", UNIT_FILE, stdin=old_unit.replace("@BINDIR@", f"{PROGRAM}/bin"))
    host.run_line("systemctl daemon-reload && qm start 106")
    wait_counting(host)

    host.run(CTL, "install")
    assert "RootDirectory=" in host.run("cat", UNIT_FILE).stdout
    host.run("systemctl", "stop", "clusterd-guest@106")
    wait_until(lambda: "powered itself off" in host.run(CTL, "guest", "log", "106").stdout)
