"""Runs virtual machines with Debian's kernel, for programs that need kernel modules or reset their host.

Each machine boots a fresh Debian 12 with systemd, on which `make install COMPAT=1` has installed this checkout. The
machines share a network and the disk /dev/vdb, and have no other connection. QEMU emulates the processor, so the host
does not need KVM.

Emulation is slow, so the cluster is created on simulated hosts with the same names and addresses. Each machine gets the
files of its node as an archive on the disk /dev/vdc.
"""

from __future__ import annotations

import re
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache
from pathlib import Path

from tests.harness.arbitrated import create_cluster
from tests.harness.hosts import hosts, run_parallel
from tests.harness.processes import ROOT
from tests.vm.agent import EmulatedMachine, install_agent

PACKAGES = (
    "linux-image-amd64,systemd,systemd-sysv,udev,dbus,iproute2,procps,python3,python3-cryptography,fuse3,"
    "corosync,dlm-controld,gfs2-utils,lvm2-lockd,ocfs2-tools,sbd,pacemaker,pacemaker-cli-utils"
)
SLOWDOWN = 3
"""The machines' clocks run this many times slower than real time, so that default timeouts suffice."""
_SHARED_DISK_SIZE = 2 << 30
# On a busy host, the kernel would replace the TSC with a clock that is very slow in an emulator.
_KERNEL_OPTIONS = "root=/dev/vda rw console=ttyS0 net.ifnames=0 mitigations=off no5lvl tsc=reliable"


def build_system(place: Path, more: str = "") -> None:
    """Create the kernel, its initrd and the image of the root file system in `place`. more: appended to PACKAGES."""
    command = [ROOT / "packaging/deb.sh", "--image", "12", "vm-more" if more else "vm", PACKAGES + more]
    image = subprocess.check_output(command, text=True).strip()
    root = place / "root"
    root.mkdir()
    subprocess.run(["tar", "-xf", image, "-C", root], check=True)
    subprocess.run(["make", "-C", ROOT, "install", "COMPAT=1", f"DESTDIR={root}"], check=True)
    install_agent(root)
    (root / "etc/hostname").unlink()
    services = ("corosync", "dlm", "lvmlockd", "lvmlocks", "o2cb", "ocfs2", "pacemaker", "sbd", "sbd_remote", "logd")
    subprocess.run(["systemctl", "--quiet", "--root", root, "disable", *services], check=True)
    (root / "etc/corosync/corosync.conf").unlink()  # with Debian's example, corosync would keep its unit
    subprocess.run(["chroot", root, "/usr/local/bin/clusterctl", "install", "--compat"], check=True)
    for name in ("vmlinuz", "initrd.img"):
        shutil.copy(root / name, place)
    subprocess.run(["/sbin/mkfs.ext4", "-q", "-d", root, place / "root.img", "3G"], check=True)
    shutil.rmtree(root)


def build_cluster(place: Path, *changes: tuple[str, ...]) -> None:
    """Create a cluster of two nodes, run these commands of clusterctl, and store the files of each node in `place`."""
    (place / "hosts").mkdir()
    with hosts(place / "hosts", ["n1", "n2"]) as made:
        create_cluster("prod", made)
        for words in changes:
            made[0].ctl(*words)
        for host in made:
            host.control_service("stop")
            host.run("tar", "-C", "/", "-cf", f"{place}/{host.name}.tar", "etc/clusterd", "var/lib/clusterd")


@cache
def tsc_rate() -> int:
    """Return the approximate rate of the host's TSC in kHz. An emulated kernel cannot measure it on a busy host."""
    rates = re.findall(r"cpu MHz\s*: (\d+)", Path("/proc/cpuinfo").read_text())
    return int(rates[0]) * 1000


class Machine(EmulatedMachine):
    """A virtual machine. Machine N is called nN, and has the address 10.100.0.N.

    place:    the directory of `build_system`. It also gets the machine's disk and the output of its console.
    watchdog: it has a hardware watchdog. That runs in real time, so the machine's clocks must too.
    """

    def __init__(self, number: int, place: Path, watchdog: bool = False) -> None:
        super().__init__(f"n{number}", place)
        self.number = number
        self.watchdog = watchdog
        self.address = f"10.100.0.{number}"

    def power_on(self) -> None:
        """Boot the machine and configure its network. When it resets itself, `process` ends."""
        hardware = f"""-cpu max -smp 2 -m 1024 -initrd initrd.img
            -drive if=virtio,format=raw,cache=unsafe,file={self.name}.img
            -drive if=virtio,format=raw,cache=unsafe,file=shared.img,file.locking=off
            -drive if=virtio,format=raw,readonly=on,file={self.name}.tar
            -device virtio-net-pci,netdev=cable,romfile=,mac=02:00:00:00:00:0{self.number}
            -netdev dgram,id=cable,local.type=unix,local.path={self.name}.cable,\
remote.type=unix,remote.path=n{3 - self.number}.cable"""
        if self.watchdog:
            hardware += " -device i6300esb"
        rate = tsc_rate() * (1 if self.watchdog else SLOWDOWN)
        self.boot(hardware, f"{_KERNEL_OPTIONS} tsc_early_khz={rate}")
        self.run(f"ip address add {self.address}/24 dev eth0 && ip link set eth0 up")


@contextmanager
def two_machines(place: Path, watchdog: bool = False) -> Iterator[tuple[Machine, Machine]]:
    """Yield two running machines with fresh disks. They have the files of a cluster, but clusterd is stopped.

    place: the directory of `build_system` and `build_cluster`.
    """
    machines = Machine(1, place, watchdog), Machine(2, place, watchdog)
    with (place / "shared.img").open("wb") as disk:
        disk.truncate(_SHARED_DISK_SIZE)
    for machine in machines:
        subprocess.run(["cp", "--sparse=always", place / "root.img", place / f"{machine.name}.img"], check=True)
    try:
        tsc_rate()  # before the threads, so that both machines get the same rate
        run_parallel(*(machine.power_on for machine in machines))
        for machine in machines:
            machine.run("tar -C / -xf /dev/vdc && chown -R clusterd: /etc/clusterd /var/lib/clusterd")
        yield machines
    finally:
        for machine in machines:
            machine.power_off()
