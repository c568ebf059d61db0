"""A real Linux (linux/build.sh) is migrated, replicated, frozen and restored while it writes."""

from __future__ import annotations

import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing

import pytest

from tests.guests.site import Site, needs_qemu
from tests.harness.processes import ROOT
from tests.harness.waiting import wait_until

IMAGE = ROOT / "build/linux/guest.qcow2"
BRIDGE, ADDRESS = "br-linux", "10.101.0.50"
BOOT = 240.0  # seconds, for an emulated processor on a busy machine
pytestmark = [
    pytest.mark.full,
    needs_qemu,
    pytest.mark.needs("root", "ip", str(IMAGE)),
    pytest.mark.hardware("tap devices"),
    pytest.mark.timeout(900),
]


class Shell:
    """A shell in the guest, over one TCP connection."""

    def __init__(self, site: Site, vmid: int, node: int = 1) -> None:
        """Start the guest, and wait until it has booted."""
        site.run("start", vmid)
        wait_until(lambda: b"the guest is ready" in site.paths(node).console(vmid).read_bytes(), "the boot", BOOT)
        subprocess.run(["ip", "neighbour", "flush", "dev", BRIDGE], check=True)
        self.socket = wait_until(self._connect, "the shell", 60)
        self._lines = self.socket.makefile()

    def _connect(self) -> socket.socket | None:
        try:
            return socket.create_connection((ADDRESS, 23), 120)
        except OSError:
            return None

    def __call__(self, command: str) -> str:
        self.socket.sendall(f"{{ {command}\n}} 2>&1; echo; echo END\n".encode())
        return "".join(iter(lambda: self._lines.readline() or "END\n", "END\n")).strip()

    def start_writer(self) -> None:
        self("writer /data/blocks >/dev/null &")
        self.check_writer()

    def check_writer(self) -> None:
        """Wait until the writer has read all of its blocks again, and check that none was lost."""
        first = int(wait_until(lambda: self("cat /tmp/writer 2>/dev/null").split(), "the first write", 60)[0])
        wait_until(lambda: int(self("cat /tmp/writer").split()[0]) > first + 256, "256 writes", 120)
        assert self("cat /tmp/writer").split()[1] == "0"

    def close(self) -> None:
        self._lines.close()
        self.socket.close()


def add_bridge() -> None:
    subprocess.run(["ip", "link", "add", BRIDGE, "up", "type", "bridge"], check=True)
    subprocess.run(["ip", "address", "add", "10.101.0.1/24", "dev", BRIDGE], check=True)


@pytest.fixture
def vmid(site: Site) -> Iterator[int]:
    """Yield a stopped Linux with a local disk on n1."""
    add_bridge()
    try:
        options = "--emulate", "--memory", 192, "--import", IMAGE, "--net", BRIDGE
        number = site.run("create", site.next_vmid(), *options, node=1)["id"]
        site.run("set", number, "vga=serial0", "agent=1", f"smbios1=serial={ADDRESS}")
        yield number
    finally:
        subprocess.run(["ip", "link", "delete", BRIDGE], check=True)


@pytest.mark.system
def test_it_moves_while_it_writes_and_keeps_its_connection(site: Site, vmid: int) -> None:
    with closing(Shell(site, vmid)) as shell:
        shell.start_writer()
        steps = site.run("migrate", vmid, "n2", "--online")["steps"]
        shell.check_writer()
    assert site.qemus(vmid) == [2]
    assert any(step.startswith("copied scsi0: ") and "MiB" in step for step in steps)  # of a disk of 1 GiB
    site.run("shutdown", vmid)


def test_it_is_trimmed_replicated_moved_and_taken(site: Site, vmid: int) -> None:
    site.run("set", vmid, "scsi1=local:64,discard=on")
    with closing(Shell(site, vmid)) as shell:
        whole = site.run("replicate", vmid, "n2", "--every", "1d")["bytes"]
        assert shell("blkdiscard /dev/$(ls /sys/class/scsi_disk/*:1/device/block) && echo trimmed") == "trimmed"
        assert site.run("replicate", vmid, "n2")["bytes"] < whole / 4
        shell.start_writer()
        for node in ("n2", "n1"):
            assert any(
                "the changed blocks of scsi0" in one for one in site.run("migrate", vmid, node, "--online")["steps"]
            )
            shell.check_writer()
        shell("killall writer; echo kept >/data/mark; sync")
        site.run("replicate", vmid, "n2")
        shell("echo lost >/data/mark; sync")
    site.kill_node(1)
    site.cluster.wait_ring(2, 3)
    site.cluster.wait_writable(3)
    assert site.run("recover", vmid, "--from", "n1", "--use-replica", "--yes")["node"] == "n2"
    site.paths(2).console(vmid).write_bytes(b"")
    with closing(Shell(site, vmid, 2)) as shell:
        assert shell("cat /data/mark") == "kept"


def test_it_is_backed_up_frozen_and_restored(site: Site, vmid: int) -> None:
    with closing(Shell(site, vmid)) as shell:
        wait_until(lambda: site.run("status", vmid)["addresses"] == [ADDRESS], "its address", 60)
        shell.start_writer()
        shell("echo only-in-the-cache >/data/late")
        made = site.run("backup", vmid, "shared")
        assert made["frozen"]
        shell.check_writer()
    site.run("stop", vmid)
    site.run("destroy", vmid, "--yes")
    restored = site.run("restore", made["backup"], site.next_vmid(), "--on", "n3")["id"]
    with closing(Shell(site, restored, 3)) as shell:
        assert shell("cat /data/late") == "only-in-the-cache"


def test_it_is_slowed_down_while_it_writes_faster_than_its_backup_is_copied(site: Site, vmid: int) -> None:
    with closing(Shell(site, vmid)) as shell, site.holding(1, "speed"):
        shell("while :; do dd if=/dev/zero of=/data/busy bs=1M count=16 oflag=direct conv=notrunc; done &>/dev/null &")
        made = site.run("backup", vmid)
        assert made["frozen"] and "throttled" in made["warnings"][0]
        assert shell("timeout 60 dd if=/dev/zero of=/data/x bs=1M count=16 conv=fsync 2>/dev/null; echo $?") == "0"


def test_a_frozen_guest_is_thawed_after_its_service_has_died(site: Site, vmid: int) -> None:
    site.run("set", vmid, "scsi1=local:1M")
    with closing(Shell(site, vmid)) as shell, site.holding(1, "finish") as reached:
        shell.start_writer()
        backup = site.begin("backup", vmid)
        reached()
        assert site.state(vmid, 1) == "paused" and (site.paths(1).run / f"{vmid}/frozen").exists()
        site.stop_service(1, signal.SIGKILL)
        backup.fails(5)
        subprocess.run([sys.executable, "-m", "guests", "thaw", "--lab", site.folder / "n1"], cwd=ROOT, check=True)
        shell.check_writer()
    site.start_services(1)
    assert site.run("backups", vmid)["backups"] == []


def test_the_console_doubles_nothing(site: Site, vmid: int) -> None:
    Shell(site, vmid).close()
    command = [
        sys.executable,
        "-m",
        "clusterd.cli",
        "--socket",
        site.cluster.lab.socket(3),
        "guest",
        "console",
        str(vmid),
    ]
    with subprocess.Popen(command, cwd=ROOT, stdin=-1, stdout=-1, stderr=-1) as console:
        console.stderr.readline()
        lines = console.communicate(b"seq 100001 103000; sleep 1; poweroff -f\n", timeout=BOOT)[0].split(b"\r\n")
    assert [int(line) for line in lines if line.isdigit()] == list(range(100001, 103001))


def test_it_is_shut_down_while_it_boots(site: Site, vmid: int) -> None:
    site.run("set", vmid, "agent=0")
    site.run("start", vmid)
    site.run("shutdown", vmid, "--timeout", BOOT)


def test_its_network_returns_with_its_bridge(site: Site, vmid: int) -> None:
    with closing(Shell(site, vmid)) as shell:
        subprocess.run(["ip", "link", "delete", BRIDGE], check=True)
        try:
            assert site.wait_problem("guest_without_network", guest=vmid)["fix"] == f"ifup {BRIDGE}"
        finally:
            add_bridge()
        assert shell("echo back") == "back"
    wait_until(lambda: not site.report(1).troubles, "the end of the problem")


@pytest.mark.needs("swtpm", "genisoimage", "/usr/share/OVMF")
def test_efi_variables_and_the_tpm_follow_a_move_a_clone_and_a_backup(site: Site, vmid: int) -> None:
    """The TPM counts its resets, so a new TPM would start from the beginning."""
    variable = "/tmp/efi/Proof-12345678-1234-1234-1234-123456789abc"
    clock = r"exec 3<>/dev/tpm0; printf '\x80\x01\0\0\0\x0a\0\0\x01\x81' >&3;"
    clock += " dd bs=64 count=1 <&3 2>/dev/null | od -An -j29 -N1 -tu1"
    prepare = "mkdir /tmp/efi; mount -t efivarfs efi /tmp/efi"
    site.run("set", vmid, "bios=ovmf", "machine=q35", "memory=256", "efidisk0=local:1", "tpmstate0=local:1")
    site.run("set", vmid, "scsi2=local:cloudinit", "ciuser=anna")
    with closing(Shell(site, vmid)) as shell:
        first = int(shell(f"({clock})"))
        site.run("migrate", vmid, "n2", "--online")
        assert int(shell(f"({clock})")) == first
        assert shell(rf"{prepare}; printf '\x07\0\0\0kept' >{variable}") == ""
        assert '"name": "anna"' in shell("mkdir /tmp/cd; mount -o ro /dev/sr0 /tmp/cd; cat /tmp/cd/user-data")
        clone = site.run("clone", vmid, site.next_vmid())["id"]
    site.run("stop", vmid)
    restored = site.run("restore", site.run("backup", clone)["backup"], site.next_vmid(), "--on", "n1")["id"]
    with closing(Shell(site, restored)) as shell:
        assert shell(f"{prepare}; tail -c 4 {variable}") == "kept"
        assert int(shell(f"({clock})")) == first + 1
