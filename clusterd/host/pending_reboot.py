"""Finds out whether an update has left this host in need of a reboot.

Packages announce that in /run/reboot-required, but Debian's kernels do so only if unattended-upgrades is installed. So
the installed kernels are also compared with the running one.
"""

from __future__ import annotations

import os
import re
import time
from contextlib import suppress
from pathlib import Path

from clusterd.text import join_first

_CONTAINER_MARKS = ("run/systemd/container", "run/.containerenv")  # /.dockerenv also remains in VM images
_KERNEL_FILE = re.compile(r"vmlinu[xz]-(?P<release>\d[\w.+~-]{0,63})", re.ASCII)
_FLAVOR = re.compile(r"-[a-z].*")  # such as -cloud-amd64
_PACKAGE = re.compile(r"[a-z0-9][a-z0-9.+-]{1,50}")
_MAX_LIST = 4096  # bytes that are read from the list of packages
_MAX_NAMED = 3  # packages


def find_reason() -> str:
    """Return why this host needs a reboot, or "" if it needs none. This call blocks. Raises OSError."""
    now = time.time()
    booted = now - time.clock_gettime(time.CLOCK_BOOTTIME)
    return find_reason_below(Path("/"), os.uname().release, booted, now)


def find_reason_below(root: Path, running: str, booted: float, now: float) -> str:
    """Return the result of `find_reason` for the host whose files are below `root`.

    running:     the release of the running kernel, as `uname -r` prints it.
    booted, now: Unix times.
    """
    is_container = any((root / mark).exists() for mark in _CONTAINER_MARKS)
    installed = [] if is_container else _list_new_kernels(root, booted, now)

    newest = max(installed, key=_version, default=running)
    if _version(newest) > _version(running):
        return f"kernel {newest} is installed, but {running} is running"
    if running in installed:
        return f"kernel {running} has been updated since the last boot"

    if not (root / "run/reboot-required").exists():
        return ""
    if packages := _list_packages(root):
        return f"the update of {join_first(packages, _MAX_NAMED)} requires it"
    return "an update has created /run/reboot-required"


def _list_new_kernels(root: Path, booted: float, now: float) -> list[str]:
    """Return the releases of the kernels that were installed since the boot.

    The boot loader has already passed over the other kernels, so another reboot would not start them either.
    """
    releases = []
    for path in sorted(root.glob("boot/vmlinu*")):
        with suppress(OSError):  # it is being removed
            found = _KERNEL_FILE.fullmatch(path.name)
            is_temporary = ".dpkg-" in path.name
            installed_at = path.stat().st_ctime  # the modification time is that of the package's build
            if found and not is_temporary and booted < installed_at <= now:
                releases.append(found["release"])
    return releases


def _version(release: str) -> list[int]:
    """Return the numbers by which kernels are ordered: [6, 1, 0, 18] for 6.1.0-18-amd64."""
    without_flavor = _FLAVOR.sub("", release)
    return [int(number) for number in re.findall(r"\d+", without_flavor)]


def _list_packages(root: Path) -> list[str]:
    """Return the names of the packages that have asked for the reboot."""
    with suppress(OSError), (root / "run/reboot-required.pkgs").open(errors="replace") as file:
        names = file.read(_MAX_LIST).split()
        return sorted({name for name in names if _PACKAGE.fullmatch(name)})
    return []
