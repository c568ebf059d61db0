"""Temporary files on real mounts (guarantee M2). tests/clusterd/mount/test_drafts.py has the details."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest

from clusterd.client import Client
from tests.harness.mounts import ON_MOUNTS, Nodes
from tests.mounted.concurrency import Places, run_on_all, wait_for_file

pytestmark = [*ON_MOUNTS, pytest.mark.system]

PERL = """perl -MFcntl -e 'sysopen(F, "file.tmp.$$", O_WRONLY | O_CREAT | O_EXCL) or die; print F "new"; close F or die;
rename("file.tmp.$$", "file") or die'"""


def write_temporary(directory: Path, data: bytes, name: str = "file") -> Path:
    path = directory / f"{name}.tmp.{os.getpid()}"
    with path.open("xb") as file:
        file.write(data)
    return path


@pytest.mark.parametrize("command", [PERL, "sed -i s/old/new/ file"], ids=["Proxmox", "sed"])
def test_a_program_replaces_a_file_with_one_log_record(nodes: Nodes, mounts: Places, command: str) -> None:
    """A random name may look like a word, and a busy machine may delay the rename, so there are several attempts."""

    def log_index() -> int:
        with Client(nodes.cluster.lab.socket(1)) as client:
            return client.connect().log_index or 0

    def count_records() -> int:
        (mounts[0] / "file").write_bytes(b"old")
        before = log_index()
        subprocess.run(command, shell=True, cwd=mounts[0], check=True)
        return log_index() - before

    assert any(count_records() == 1 for _ in range(10))
    wait_for_file(mounts[1] / "file", b"new")


def test_a_temporary_file_that_stays_reaches_the_other_nodes(mounts: Places) -> None:
    wait_for_file(mounts[1] / write_temporary(mounts[0], b"stays").name, b"stays")


def test_a_temporary_file_moves_with_its_directory(mounts: Places) -> None:
    (mounts[0] / "old").mkdir()
    name = write_temporary(mounts[0] / "old", b"moves").name
    (mounts[0] / "old").rename(mounts[0] / "new")
    assert (mounts[0] / "new" / name).read_bytes() == b"moves"
    wait_for_file(mounts[1] / "new" / name, b"moves")


def test_a_temporary_file_is_saved_when_the_mount_stops(nodes: Nodes, mounts: Places) -> None:
    name = write_temporary(mounts[0], b"stays").name
    nodes.mounts[1].stop()
    wait_for_file(mounts[1] / name, b"stays")


def test_nodes_with_the_same_temporary_name_each_rename_their_own(mounts: Places) -> None:
    """All three programs have the same process id, as programs on different hosts may."""
    for turn in range(5):

        def replace(directory: Path, number: int, turn: int = turn) -> int | None:
            try:
                path = write_temporary(directory, b"%d" % number, str(turn))
            except FileExistsError:  # a slow program's file has been saved
                return None
            path.rename(directory / f"{turn}-{number}")
            return number

        for number in run_on_all(mounts, replace):
            if number is not None:
                wait_for_file(mounts[0] / f"{turn}-{number}", str(number).encode())
