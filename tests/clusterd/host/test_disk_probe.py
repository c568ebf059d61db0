"""Trying a disk in another process."""

from __future__ import annotations

import itertools
import time
from pathlib import Path

import pytest

from clusterd.client import Failed, Timeout
from clusterd.host import disk_probe


def test_an_error_names_the_directory_and_the_reason(tmp_path: Path) -> None:
    with pytest.raises(Failed, match="missing: No such file or directory"):
        disk_probe.time_writes(tmp_path / "missing", 1)


def test_a_disk_that_does_not_respond_is_a_timeout(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    disk_probe.require_response(tmp_path / "missing")  # the caller's own write reports that
    monkeypatch.setattr(disk_probe, "TIMEOUT", 0.001)
    with pytest.raises(Timeout, match="did not respond"):
        disk_probe.require_response(tmp_path)


def test_an_error_that_arrives_late_is_no_timeout(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """On a busy host, a backup to a new file was refused because that file did not exist."""
    monkeypatch.setattr(time, "monotonic", itertools.count(step=disk_probe.TIMEOUT).__next__)
    disk_probe.require_response(tmp_path / "missing")
