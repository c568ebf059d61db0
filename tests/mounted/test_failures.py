"""Failures of daemons and mounts, and a full tree: acknowledged changes survive, and no call hangs."""

from __future__ import annotations

import contextlib
import errno
import os
import signal
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.harness.mounts import ON_MOUNTS, Nodes
from tests.harness.waiting import wait_until
from tests.mounted.calls import Call, outcome, space, write_all
from tests.mounted.concurrency import wait_for_file

pytestmark = [*ON_MOUNTS, pytest.mark.alone]
MIB = 1 << 20
TREE_MIB = 128  # the default capacity of the tree


@pytest.mark.parametrize("end", ["close", "fsync"])
def test_an_acknowledged_file_survives_the_death_of_all_processes(nodes: Nodes, end: str) -> None:
    """A file is complete on disk when close or fsync returns, even if all daemons and mounts are killed right then."""
    data = os.urandom(300_000)
    with (nodes[1] / end).open("wb", buffering=0) as file:
        file.write(data)
        if end == "close":
            file.close()
        else:
            os.fsync(file.fileno())
        nodes.cluster.kill(1, 2, 3)
        for mount in nodes.mounts.values():
            mount.kill()
        with contextlib.suppress(OSError):
            file.close()
    nodes.repair()
    assert (nodes[1] / end).read_bytes() == data
    wait_for_file(nodes[2] / end, data)


def test_a_mount_survives_a_restart_of_its_daemon(nodes: Nodes) -> None:
    """A mount is read-only while its daemon is down, and becomes writable again without a restart."""
    (nodes[1] / "kept").write_bytes(b"kept")
    pid = nodes.mounts[1].pid
    nodes.kill_daemon(1)
    assert (nodes[1] / "kept").read_bytes() == b"kept"
    (nodes[2] / "new").write_bytes(b"new")
    nodes.cluster.start(1)
    wait_until(nodes.mounts[1].is_writable, "a mount that may be written")
    wait_for_file(nodes[1] / "new", b"new")
    (nodes[1] / "kept").write_bytes(b"changed")
    assert nodes.mounts[1].pid == pid and nodes.mounts[1].is_running()


def test_a_dead_mount_is_repaired_by_the_next_start(nodes: Nodes) -> None:
    """Starting clusterd-mount again repairs the mount of a killed process, whose path returns ENOTCONN."""
    (nodes[1] / "file").write_bytes(b"x")
    nodes.mounts[1].kill()
    assert outcome(lambda root: (root / "file").read_bytes(), nodes[1]) == "ENOTCONN"
    (nodes[2] / "file").write_bytes(b"y")
    nodes.mounts[1].start()
    wait_for_file(nodes[1] / "file", b"y")


def test_a_stopped_mount_leaves_an_empty_directory(nodes: Nodes) -> None:
    """The mount point is an ordinary, empty directory after SIGTERM."""
    nodes.mounts[3].stop()
    assert not os.path.ismount(nodes[3])
    assert list(nodes[3].iterdir()) == []


def test_a_file_that_is_open_when_quorum_is_lost_does_not_change(nodes: Nodes) -> None:
    """Closing a file that was written before quorum was lost fails with EROFS, and the old content stays."""
    (nodes[1] / "file").write_bytes(b"old")
    file = os.open(nodes[1] / "file", os.O_WRONLY | os.O_TRUNC)
    os.write(file, b"new")
    nodes.kill_others(1)
    with pytest.raises(OSError) as refused:
        os.close(file)
    assert refused.value.errno == errno.EROFS, refused.value
    assert (nodes[1] / "file").read_bytes() == b"old"


def test_a_full_tree(nodes: Nodes) -> None:
    """A write to a full tree fails with ENOSPC without leaving a partial file. Deleting files makes room."""
    directory = nodes[1] / "filling"
    directory.mkdir()
    try:
        fill_tree(nodes, TREE_MIB - 2)
        found = {str(number): outcome(write_new(str(number)), directory) for number in range(3)}
        assert found["2"] == "ENOSPC", found
        assert (directory / "2").stat().st_size == 0
        assert space(directory) == "sound, names of 255 bytes"
        found_space = os.statvfs(directory)
        assert found_space.f_bavail * found_space.f_frsize < MIB
        (directory / "0").unlink()
        assert outcome(write_new("2"), directory) == "ok"
    finally:
        with nodes.cluster.client(1) as client:
            client.remove("filling", recursive=True)


def fill_tree(nodes: Nodes, count: int) -> None:
    """Write this many MiB with the daemons' own client, which is the fastest way."""

    def put(node: int) -> None:
        with nodes.cluster.client(node) as client:
            for number in range(node, count + 1, len(nodes.mounts)):
                client.put(f"filling/by{number}", bytes(MIB), timeout=30.0)

    with ThreadPoolExecutor(len(nodes.mounts)) as pool:
        list(pool.map(put, nodes.mounts))


def write_new(name: str) -> Call:
    """Return a call that writes one MiB to a new file."""

    def write(directory: Path) -> None:
        (directory / name).touch()
        write_all(name, MIB)(directory)

    return write


def test_a_mount_continues_in_a_new_program_without_systemd(nodes: Nodes) -> None:
    """After SIGHUP, an open file keeps its version and its unsaved writes. A SIGTERM right afterwards unmounts."""
    mount, path = nodes.mounts[1], nodes[1] / "handed"
    path.write_bytes(b"old")
    with path.open("rb", buffering=0) as reader, (nodes[1] / "unsaved").open("wb", buffering=0) as writer:
        path.write_bytes(b"new")
        writer.write(b"kept")
        os.kill(mount.pid, signal.SIGHUP)
        wait_until(lambda: path.read_bytes() == b"new" and "took over the mount" in mount.log.read_text())
        assert reader.read() == b"old"
    wait_for_file(nodes[2] / "unsaved", b"kept")
    os.kill(mount.pid, signal.SIGHUP)
    wait_until(lambda: mount.log.read_text().count("handing over") == 2)
    mount.stop()
    assert list(nodes[1].iterdir()) == []
