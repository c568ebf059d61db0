"""Common programs on a mount: they leave the same files as on a disk, and another node has them too."""

from __future__ import annotations

import subprocess
from collections.abc import Iterable
from pathlib import Path

import pytest

from tests.mounted.concurrency import Places, wait_for_contents
from tests.mounted.programs import PROGRAMS, REFUSED, Program, RefusedProgram, run
from tests.mounted.tree import contents, difference

pytestmark = pytest.mark.full


def cases(programs: Iterable[Program]) -> list[object]:
    return [pytest.param(one, id=one.name, marks=pytest.mark.needs(*one.needs.split())) for one in programs]


def run_in(program: Program, directory: Path, out: Path) -> subprocess.CompletedProcess[str]:
    directory.mkdir(exist_ok=True)
    return run(program, directory, out)


@pytest.mark.parametrize("program", cases([*PROGRAMS, *REFUSED]))
def test_a_program_on_a_disk(program: Program, tmp_path: Path) -> None:
    """Every program succeeds on a disk, so that a failure on a mount is caused by the mount."""
    ended = run_in(program, tmp_path / "disk", tmp_path / "out")
    assert ended.returncode == 0, f"{program.name}:\n{ended.stdout}{ended.stderr}"


@pytest.mark.needs("root")
@pytest.mark.hardware("FUSE")
@pytest.mark.system
@pytest.mark.parametrize("program", cases(PROGRAMS))
def test_a_program_on_the_mount(program: Program, mounts: Places, tmp_path: Path) -> None:
    """A program prints the same text and leaves the same files on a mount as on a disk."""
    disk = run_in(program, tmp_path / "disk", tmp_path / "out")
    mount = run_in(program, mounts[0], tmp_path / "out2")
    assert mount.returncode == 0, f"{program.name}:\n{mount.stdout}{mount.stderr}"
    assert mount.stdout == disk.stdout
    check_files(program, mounts, contents(tmp_path / "disk"))


@pytest.mark.needs("root")
@pytest.mark.hardware("FUSE")
@pytest.mark.parametrize("program", cases(REFUSED))
def test_a_refused_program_leaves_no_partial_files(program: RefusedProgram, mounts: Places, tmp_path: Path) -> None:
    """A program that the mount refuses fails with the reason and leaves no incomplete files."""
    ended = run_in(program, mounts[0], tmp_path / "out")
    assert ended.returncode != 0, f"{program.name} should have been refused:\n{ended.stdout}"
    assert program.message in ended.stderr
    check_files(program, mounts, program.left)


def check_files(program: Program, mounts: Places, wanted: dict[str, bytes | None]) -> None:
    here = difference(wanted, contents(mounts[0]))
    assert not here, f"{program.name} left on its own node\n{here}"
    wait_for_contents(mounts[1], wanted)
