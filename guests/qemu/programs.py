"""Runs the host's programs, such as qemu-img, lvcreate and ip."""

from __future__ import annotations

import os
import shutil
import subprocess

from clusterd.client import Failed

QEMU = "qemu-system-x86_64"
_PACKAGES = {
    QEMU: "qemu-system-x86",
    "qemu-img": "qemu-utils",
    "lvm": "lvm2",
    "zfs": "zfsutils-linux",
    "ip": "iproute2",
    "bridge": "iproute2",
}
"""Program -> its Debian package, if that has another name."""


def find_program(name: str) -> str:
    """Return a program's path. Raises Failed if it is not installed."""
    search_path = os.environ.get("PATH", os.defpath)
    path = shutil.which(name, path=f"{search_path}:/usr/sbin:/sbin")
    if path is None:
        raise Failed(f"{name} is not installed on {os.uname().nodename}", f"apt install {_PACKAGES.get(name, name)}")
    return path


def run_program(name: str, *words: object) -> str:
    """Run a program to completion and return its output. If it fails, raise Failed with its last error line."""
    command = [find_program(name), *map(str, words)]
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, errors="replace", check=False)
    if done.returncode:
        last_line = done.stderr.strip().rpartition("\n")[2].strip()
        reason = last_line or f"exit status {done.returncode}"
        reason = reason.removeprefix(f"{name}: ")
        raise Failed(f"{name} {words[0]} failed: {reason}")
    return done.stdout
