"""Trying a disk in another process."""

from __future__ import annotations

from pathlib import Path

import pytest

from clusterd.client import Failed
from clusterd.host import disk_probe


def test_an_error_names_the_directory_and_the_reason(tmp_path: Path) -> None:
    with pytest.raises(Failed, match="missing: No such file or directory"):
        disk_probe.time_writes(tmp_path / "missing", 1)
