"""Tests which hosts count as reset in time if they hang."""

from __future__ import annotations

from pathlib import Path
from subprocess import CompletedProcess

import pytest

from guests.core.timing import MAX_WATCHDOG
from guests.fencing import watchdog

GOOD = ("active", MAX_WATCHDOG)


@pytest.fixture
def root(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return the directory in which the module finds /sys and /proc."""
    monkeypatch.setattr(watchdog, "Path", lambda path: tmp_path / Path(path).name)
    monkeypatch.setattr(watchdog, "_DEVICES", tmp_path)
    return tmp_path


@pytest.mark.parametrize(
    ("has_cgroups", "setting", "devices", "obstacle"),
    [
        (True, "10s", [GOOD], ""),
        (True, "10s", [("inactive", 1), ("active", "unreadable"), GOOD], ""),
        (False, "10s", [GOOD], "cgroup v2"),
        (True, "10s", [], "no watchdog device"),
        (True, "0", [GOOD], "systemd does not use"),
        (True, "infinity", [GOOD], "systemd does not use"),
        (True, "", [GOOD], "systemd does not use"),  # systemctl has failed
        (True, "10s", [("inactive", MAX_WATCHDOG)], "not running"),
        (True, "10s", [("active", MAX_WATCHDOG + 1)], f"{MAX_WATCHDOG} s"),
    ],
)
def test_a_host_needs_a_short_watchdog_that_systemd_uses(
    root: Path, monkeypatch: pytest.MonkeyPatch, has_cgroups: bool, setting: str, devices: list, obstacle: str
) -> None:
    monkeypatch.setattr(watchdog, "systemctl", lambda *words: CompletedProcess(words, 0, f"{setting}\n"))
    if has_cgroups:
        (root / "cgroup.controllers").touch()
    for number, (state, timeout) in enumerate(devices):
        (device := root / f"watchdog{number}").mkdir()
        (device / "state").write_text(f"{state}\n")
        (device / "timeout").write_text(f"{timeout}\n")
    found = watchdog.find_obstacle()
    assert obstacle in found and bool(found) == bool(obstacle)


@pytest.mark.parametrize(("flags", "is_virtual"), [("fpu hypervisor lahf_lm", True), ("fpu lahf_lm", False)])
def test_a_virtual_host_is_recognized_by_its_processor_flags(root: Path, flags: str, is_virtual: bool) -> None:
    (root / "cpuinfo").write_text(f"flags\t: {flags}\n")
    assert watchdog.is_virtual() == is_virtual
