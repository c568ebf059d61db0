"""Tests the checks of a host before an import."""

from __future__ import annotations

from pathlib import Path

from clusterd.admin.importing.findings import Findings
from clusterd.admin.importing.host_checks import try_directory


def test_an_unusable_directory_fails_even_if_its_problem_is_already_listed(tmp_path: Path) -> None:
    findings = Findings()
    (tmp_path / "file").touch()
    assert try_directory(findings, tmp_path)
    assert [try_directory(findings, tmp_path / "file") for _ in range(2)] == [False, False]
    assert len(findings.problems) == 1
