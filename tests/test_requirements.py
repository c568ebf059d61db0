"""Checks that tests/proxmox-manual.md is complete and names existing tests."""

from __future__ import annotations

import re
from functools import cache
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).resolve().parent.parent
PAGE = ROOT / "tests/proxmox-manual.md"
LAST, LAST_DEFECT = 259, 24
"""The number of requirements in Proxmox VE's manual, and of errors found in it and its tools."""


class Row(NamedTuple):
    """A row of the table.

    here:  the third column.
    tests: `file::function` of each test.
    """

    numbers: list[str]
    here: str
    tests: list[str]


@cache
def rows() -> list[Row]:
    found = []
    for line in PAGE.read_text().splitlines():
        cells = [cell.strip() for cell in line.strip("|").split("|")]
        if match := re.fullmatch(r"(V?)(\d+)(?:-(\d+))?", cells[0]):
            numbers = range(int(match[2]), int(match[3] or match[2]) + 1)
            _, _, here, tests = cells
            found.append(Row([f"{match[1]}{number}" for number in numbers], here, re.findall(r"`([^`]+)`", tests)))
    return found


def exists(test: str) -> bool:
    file, _, name = test.partition("::")
    return (ROOT / file).is_file() and bool(re.search(rf"^(async )?def {name}\(", (ROOT / file).read_text(), re.M))


def test_every_requirement_has_one_row() -> None:
    """Every requirement has exactly one row, and the rows are in order."""
    wanted = [*map(str, range(1, LAST + 1)), *(f"V{number}" for number in range(1, LAST_DEFECT + 1))]
    assert [number for row in rows() for number in row.numbers] == wanted


def runs_real_processes(test: str) -> bool:
    file = test.partition("::")[0]
    return file.startswith(("tests/live/", "tests/mounted/", "tests/torture/")) or (
        file.startswith("tests/guests/") and "needs_qemu" in (ROOT / file).read_text()
    )


def test_only_real_processes_prove_a_requirement() -> None:
    proven = [row for row in rows() if row.here.startswith("proven")]
    assert [row.numbers for row in proven if not any(map(runs_real_processes, row.tests))] == []


def test_requirements_name_existing_tests() -> None:
    """Each row names existing tests, or gives the reason why it is outside."""
    for row in rows():
        word = re.match(r"(proven\b|checked\b|partly: \S)|outside: \S", row.here)
        assert word, row
        assert bool(row.tests) == bool(word[1]), row
        assert [test for test in row.tests if not exists(test)] == [], row.numbers


def test_a_test_with_a_number_is_in_the_row_of_that_number() -> None:
    """`test_r038_...` is named in the row of requirement 38, `test_v08_...` in that of error V8."""
    named = {number: row.tests for row in rows() for number in row.numbers}
    for file in sorted((ROOT / "tests").rglob("test_*.py")):
        for match in re.finditer(r"^def (test_([rv])(\d{2,3})_\w+)\(", file.read_text(), re.M):
            number = f"{'V' if match[2] == 'v' else ''}{int(match[3])}"
            assert f"{file.relative_to(ROOT)}::{match[1]}" in named[number], match[1]
