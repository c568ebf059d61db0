"""Boots a host that offers KVM and vhost, on a machine that may have neither.

QEMU's emulator implements AMD's virtualization, so Debian's kernel has a working /dev/kvm inside it. The host is a
fresh Debian 12 with this checkout's package. Its speed says nothing about real hardware.
"""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.harness.processes import ROOT
from tests.vm.agent import EmulatedMachine, install_agent
from tests.vm.machines import tsc_rate

LINUX = "/srv/guest.qcow2"
"""The path on the host of the small Linux from tests/guests/linux."""
_BUILD = ROOT / "packaging/deb.sh"
_PACKAGES = "linux-image-cloud-amd64,systemd,systemd-sysv,udev,dbus,kmod,iproute2,procps,python3"
_PACKAGES += ",qemu-system-x86,qemu-utils"

# This kernel has NVMe and ext4 built in, so it needs no initial ramdisk.
_HARDWARE = """-cpu max -smp 1 -m 3072
    -drive if=none,id=root,format=raw,cache=unsafe,file=root.img -device nvme,drive=root,serial=1"""
_KERNEL_OPTIONS = "root=/dev/nvme0n1 rootwait rw console=ttyS0 quiet panic=-1"
_FOR_AN_EMULATOR = "mitigations=off no5lvl tsc=reliable no_timer_check cryptomgr.notests"


def build_host(place: Path) -> None:
    """Build the package, install it on a fresh system, and store that system's kernel and disk in `place`."""
    subprocess.run([_BUILD, "12"], env={**os.environ, "OUTPUT": str(place / "dist")}, check=True)
    (package,) = (place / "dist").glob("clusterd_*.deb")

    image = subprocess.check_output([_BUILD, "--image", "12", "kvm", _PACKAGES], text=True).strip()
    root = place / "root"
    root.mkdir()
    subprocess.run(["tar", "-xf", image, "-C", root], check=True)

    shutil.copy(package, root / "srv/clusterd.deb")
    subprocess.run(["chroot", root, "dpkg", "--install", "/srv/clusterd.deb"], check=True)
    shutil.copy(ROOT / "build/linux/guest.qcow2", f"{root}{LINUX}")
    install_agent(root)
    (root / "etc/hostname").unlink()

    shutil.copy(root / "vmlinuz", place)
    subprocess.run(["/sbin/mkfs.ext4", "-q", "-d", root, place / "root.img", "6G"], check=True)
    shutil.rmtree(root)


@contextmanager
def boot_host(place: Path) -> Iterator[EmulatedMachine]:
    """Yield the running host from `build_host`. It has no connection to this machine's network."""
    host = EmulatedMachine("n1", place)
    try:
        host.boot(_HARDWARE, f"{_KERNEL_OPTIONS} {_FOR_AN_EMULATOR} tsc_early_khz={tsc_rate()}")
        yield host
    finally:
        host.power_off()
        (place / "root.img").unlink()
