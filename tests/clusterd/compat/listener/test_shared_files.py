"""The files of killed processes are removed, but not those of other running ones."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from clusterd.compat.listener import shared_files
from clusterd.compat.listener.shared_files import SharedFiles


@pytest.fixture(autouse=True)
def place(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr(shared_files, "_PLACE", tmp_path)
    return tmp_path


def test_files_of_a_killed_process_are_removed(place: Path) -> None:
    killed = place / "clusterd-corosync-killed"
    (killed / "1").mkdir(parents=True)
    (killed / "1" / "qb-request-cpg-data").touch()
    with SharedFiles("corosync"):
        assert not killed.exists()


@pytest.mark.system
@pytest.mark.needs("root")
def test_directories_of_other_users_are_ignored(place: Path) -> None:
    """Any user can create one that is too deep to be removed, which would prevent the start."""
    foreign = place / "clusterd-corosync-foreign"
    foreign.mkdir()
    os.chown(foreign, 1234, 1234)
    with SharedFiles("corosync"):
        assert foreign.exists()


def test_files_of_running_processes_are_kept(place: Path) -> None:
    """Containers may share /dev/shm."""
    with SharedFiles("corosync") as one:
        one.create(1, "cpg", 1000, os.getuid(), os.getgid())
        with SharedFiles("corosync"), SharedFiles("pve2"):
            assert len(list(place.iterdir())) == 3
        assert len(list(Path(one.directory(1)).iterdir())) == 6
    assert list(place.iterdir()) == []


def test_connection_without_enough_memory_is_refused(place: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise, the program would be killed when it uses its buffers."""
    full = os.statvfs_result((4096, 4096, 1000, 10, 10, 0, 0, 0, 0, 255))
    monkeypatch.setattr(os, "statvfs", lambda _: full)
    with SharedFiles("corosync") as files:
        with pytest.raises(OSError, match="a connection needs 3120 KiB in"):
            files.create(1, "cpg", 1 << 20, os.getuid(), os.getgid())
        assert list(Path(files.directory(1)).parent.iterdir()) == []


def test_files_of_libcpg_are_deleted_with_a_connection(place: Path) -> None:
    """Nobody else deletes the buffers for multicasts without copying."""
    with SharedFiles("corosync") as files:
        (place / "corosync_zerocopy-a1B2c3").touch()
        (place / "other").touch()
        files.remove(1)
        assert [path.name for path in place.iterdir() if path.is_file()] == ["other"]
