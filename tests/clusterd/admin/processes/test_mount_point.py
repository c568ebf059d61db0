"""Programs cannot write to the mount point while the cluster's files are not mounted there."""

from __future__ import annotations

import errno
import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from clusterd.admin.processes import mount_point
from clusterd.host import mount_table
from clusterd.mount import floor, mounting
from transport.errors import Refused


@pytest.fixture
def directory(tmp_path: Path) -> Iterator[Path]:
    """Return a mount point that does not exist yet."""
    place = tmp_path / "pve"
    yield place
    mount_point.release(place)


@pytest.mark.system
@pytest.mark.needs("root")
def test_a_write_before_the_mount_is_refused(directory: Path) -> None:
    """Even root cannot create a file that would stay on the local disk and prevent the mount."""
    mount_point.protect(directory)
    with pytest.raises(PermissionError):
        (directory / "file").touch()
    assert not mount_point.has_own_files(directory)
    mount_point.release(directory)
    (directory / "file").touch()
    assert mount_point.has_own_files(directory)


@pytest.mark.system
@pytest.mark.needs("root")
def test_files_in_the_way_can_be_moved(directory: Path) -> None:
    """`create`, `add`, `start` and `doctor` ask the user to move such files elsewhere."""
    directory.mkdir()
    (directory / "file").touch()
    mount_point.protect(directory)
    (directory / "file").rename(directory.with_name("file"))
    mount_point.protect(directory)
    with pytest.raises(PermissionError):
        (directory / "file").touch()


@pytest.mark.system
@pytest.mark.needs("root")
@pytest.mark.hardware("FUSE")
def test_the_floor_gives_errors_until_it_is_released(directory: Path) -> None:
    """systemd needs stat to work on the directory itself. A tree above the floor comes and goes without harming it."""
    floor.lay(directory)
    floor.lay(directory)
    os.close(mounting.mount(directory, "clusterd", True))
    mounting.unmount_dead(directory)
    mounting.unmount(directory)
    assert mount_table.list_types(directory) == [mount_table.FLOOR]
    assert directory.is_dir()
    for access in (lambda: list(directory.iterdir()), (directory / "file").stat, (directory / "file").touch):
        with pytest.raises(OSError, match=os.strerror(errno.ENOTCONN)):
            access()
    os.close(mounting.mount(directory, "clusterd", True))
    mount_point.release(directory)
    (directory / "file").touch()


def test_the_floor_hides_no_files(directory: Path) -> None:
    directory.mkdir()
    (directory / "file").touch()
    with pytest.raises(Refused, match="not empty"):
        floor.lay(directory)


def test_a_mounted_directory_is_left_alone(directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Nothing accesses a mounted directory, because its process may be hung."""
    monkeypatch.setattr(mounting, "mounted_type", lambda _: mounting.KIND)
    mount_point.protect(directory)
    mount_point.release(directory)
    assert not mount_point.has_own_files(directory)
    assert not directory.exists()


def test_a_file_system_without_the_flag_is_accepted(directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The mount works as before if its directory cannot be made immutable."""

    def refuse(*_: object) -> bytes:
        raise OSError(25, "Inappropriate ioctl for device")

    monkeypatch.setattr(mount_point.fcntl, "ioctl", refuse)
    mount_point.protect(directory)
    (directory / "file").touch()
