"""Tests the detection of updates that need a reboot."""

from __future__ import annotations

import os
import time
from pathlib import Path

import pytest

from clusterd.host.pending_reboot import find_reason_below

RUNNING = "6.1.0-9-amd64"


def install(root: Path, name: str, content: bytes = b"") -> None:
    """Create a file with an old modification time, as dpkg does."""
    path = root / name
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(content)
    os.utime(path, (1, 1))


def reason(root: Path, running: str = RUNNING, booted: float = -60, now: float = 60) -> str:
    """booted, now: seconds after the real time."""
    return find_reason_below(root, running, time.time() + booted, time.time() + now)


@pytest.mark.parametrize(
    ("running", "installed", "is_needed"),
    [
        (RUNNING, "6.1.0-10-amd64", True),
        (RUNNING, RUNNING, True),
        (RUNNING, "6.1.0-8-amd64", False),
        (RUNNING, "6.1.0-9-rt-amd64", False),
        (RUNNING, "6.1.0-10-amd64.dpkg-new", False),
        ("6.12.12+bpo-amd64", "6.1.0-40-amd64", False),
        ("6.12.63+deb13-amd64", "6.12.63+deb13+1-amd64", True),
        ("6.8.12-9-pve", "6.8.12-10-pve", True),
    ],
)
def test_a_kernel_that_was_installed_since_the_boot(
    tmp_path: Path, running: str, installed: str, is_needed: bool
) -> None:
    install(tmp_path, f"boot/vmlinuz-{installed}")
    assert (installed in reason(tmp_path, running)) == is_needed


def test_a_reboot_always_clears_the_warning(tmp_path: Path) -> None:
    """The administrator may have pinned the older kernel, or the clock was wrong during the installation."""
    install(tmp_path, "boot/vmlinuz-6.1.0-10-amd64")
    assert reason(tmp_path, booted=30) == ""
    assert reason(tmp_path, now=-30) == ""


def test_a_container_has_no_kernel_of_its_own(tmp_path: Path) -> None:
    install(tmp_path, "boot/vmlinuz-6.1.0-10-amd64")
    install(tmp_path, "run/systemd/container")
    assert reason(tmp_path) == ""


def test_packages_can_ask_for_a_reboot(tmp_path: Path) -> None:
    assert reason(tmp_path) == ""
    install(tmp_path, "run/reboot-required")
    assert "/run/reboot-required" in reason(tmp_path)
    install(tmp_path, "run/reboot-required.pkgs", b"libc6\ndbus\n\x1b[2J\xff\n" + 9999 * b"dbus\n")
    assert reason(tmp_path).startswith("the update of dbus, libc6 requires")
