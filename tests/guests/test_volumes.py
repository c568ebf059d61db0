"""Volumes and replicas on this host, without a cluster. tests/vm/guests.py tries LVM."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from clusterd.client import ConfigRefused
from guests.config.storage import Storages
from guests.qemu import volumes as module
from guests.qemu.paths import HostPaths
from guests.qemu.volumes import Unavailable, Volumes
from guests.service.replication.replica_store import Replica, ReplicaStore
from tests.guests.site import needs_qemu

pytestmark = [pytest.mark.system, needs_qemu]
STORAGES = Storages("zfspool: tank\n\tpool rpool/data\n", "n1")
DISK = STORAGES.volume("local:100/a.qcow2")


@pytest.fixture
def paths(tmp_path: Path) -> HostPaths:
    HostPaths(tmp_path).state.mkdir(parents=True)
    return HostPaths(tmp_path)


@pytest.fixture
def volumes(paths: HostPaths) -> Volumes:
    Volumes(paths).path(DISK).parent.mkdir(parents=True)
    return Volumes(paths)


@pytest.mark.parametrize("options", [("-F", "raw", "-b", "{}"), ("-o", "data_file={}")], ids=["backing", "data"])
def test_an_image_that_refers_to_another_file_is_refused(volumes: Volumes, tmp_path: Path, options: tuple) -> None:
    (other := tmp_path / "other").write_bytes(bytes(512))
    words = [word.format(other) for word in options]
    subprocess.run(["qemu-img", "create", "-q", "-f", "qcow2", *words, volumes.path(DISK), "1M"], check=True)
    with pytest.raises(ConfigRefused, match="refers to another file"):
        volumes.open(DISK, direct=False)


def test_a_symbolic_link_is_not_followed(volumes: Volumes) -> None:
    volumes.path(DISK).symlink_to("/etc/passwd")
    with pytest.raises(OSError, match="symbolic links"):
        volumes.open(DISK, direct=False, read_only=True)


def test_a_merge_waits_for_a_storage_that_is_late(paths: HostPaths, volumes: Volumes, tmp_path: Path) -> None:
    """Otherwise, the copy would count as merged, and all later changes would go onto the old blocks."""
    volumes.create(DISK.variant("copy"), 1 << 20)
    volumes.create(volumes.scratch(DISK, "delta"), 1 << 20)
    delta = volumes.path(volumes.scratch(DISK, "delta"))
    subprocess.run(["qemu-io", "-c", "write -q -P 7 0 64k", delta], check=True)
    delta.parent.rename(tmp_path / "away")
    with pytest.raises(Unavailable):
        ReplicaStore(paths, volumes).install(100, Replica("g", 1, "", {str(DISK): 1 << 20}, "merge"), STORAGES)
    (tmp_path / "away").rename(delta.parent)
    ReplicaStore(paths, volumes).promote(100, STORAGES)
    subprocess.run(["qemu-io", "-c", "read -q -P 7 0 64k", volumes.path(DISK)], check=True)
    assert list(delta.parent.iterdir()) == [volumes.path(DISK)]


def test_the_commands_for_zfs(volumes: Volumes, monkeypatch: pytest.MonkeyPatch) -> None:
    """A stand-in records them, because no test has a kernel with ZFS. Source: zfs(8)."""
    calls: list[str] = []

    def run(*words: object) -> str:
        if words[1] != "list":
            calls.append(" ".join(map(str, words)))
        return "rpool/data/vm-100-disk-0\n"

    monkeypatch.setattr(module, "run_program", run)
    old, new = (STORAGES.new_volume("tank", 100, number) for number in (0, 1))
    volumes.create(new, 4 << 20)
    volumes.rename(old, old.variant("copy"))
    volumes.remove(old)
    assert volumes.path(old) == Path("/dev/zvol/rpool/data/vm-100-disk-0")
    assert calls == [
        "zfs create -s -V 4194304 rpool/data/vm-100-disk-1",
        "zfs rename rpool/data/vm-100-disk-0 rpool/data/vm-100-disk-0.copy",
        "zfs destroy rpool/data/vm-100-disk-0",
    ]
