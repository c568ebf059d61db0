"""Tests which outcomes of the daily backup are problems."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from clusterd.health.problems import backup_problem
from clusterd.host import daily_backup


@pytest.mark.parametrize(
    ("enabled", "result", "days", "code"),
    [
        (False, "exit-code\n", 9, None),
        (True, None, 1, None),
        (True, None, 3, "backup_overdue"),  # it has never run
        (True, "success\n", 1, None),
        (True, "success\n", 3, "backup_overdue"),
        (True, "timeout\n", 0, "backup_failed"),
        (True, "", 0, "backup_failed"),  # the disk is full
    ],
)
def test_a_failed_or_overdue_backup_is_a_problem(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, enabled: bool, result: str | None, days: int, code: str | None
) -> None:
    for name in ("TIMER", "RESULT"):
        monkeypatch.setattr(daily_backup, name, tmp_path / name)
    if enabled:
        daily_backup.TIMER.touch()
    if result is not None:
        daily_backup.RESULT.write_text(result)
    found = backup_problem(1, "n1", daily_backup.read_last_run(), time.time() + days * 86400)
    assert (found and found["code"]) == code
