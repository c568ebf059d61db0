"""Locks as in pmxcfs, on mounts: directories in `priv/lock`."""

from __future__ import annotations

import errno
import os
import resource

import pytest

from tests.harness.mounts import ON_MOUNTS, Nodes
from tests.harness.waiting import wait_until
from tests.mounted.calls import outcome

pytestmark = [*ON_MOUNTS, pytest.mark.alone]


@pytest.fixture
def locks(nodes: Nodes) -> Nodes:
    (nodes[1] / "priv/lock").mkdir(parents=True, exist_ok=True)
    for node in (2, 3):
        wait_until((nodes[node] / "priv/lock").is_dir, f"priv/lock on node {node}")
    return nodes


def test_only_its_owner_can_release_a_lock(locks: Nodes) -> None:
    """Another node can neither take, renew nor release a lock. With pmxcfs, any node can release it."""
    lock = [locks[node] / "priv/lock/file-user_cfg" for node in (1, 2)]
    lock[0].mkdir()
    wait_until(lock[1].is_dir, "the lock on node 2")
    assert outcome(lambda path: path.mkdir(), lock[1]) == "EEXIST"
    assert outcome(os.utime, lock[1]) == "EACCES"
    assert outcome(lambda path: path.rmdir(), lock[1]) == "EACCES"
    os.utime(lock[0])
    lock[0].rmdir()
    wait_until(lambda: not lock[1].exists(), "no lock on node 2")


def test_a_request_to_release_an_expired_lock_keeps_a_valid_one(locks: Nodes) -> None:
    """Setting a lock's time to 0 releases the lock only if it has expired. On a valid lock, it fails with EACCES."""
    lock = locks[1] / "priv/lock/asked"
    lock.mkdir()
    assert outcome(lambda path: os.utime(path, (0, 0)), lock) == "EACCES"
    assert lock.is_dir()
    lock.rmdir()


def test_a_lock_released_without_quorum_is_free_once_quorum_returns(locks: Nodes) -> None:
    """Releasing a lock without quorum fails with EROFS, but takes effect as soon as there is quorum."""
    lock = locks[1] / "priv/lock/stuck"
    lock.mkdir()
    locks.kill_others(1)
    with pytest.raises(OSError) as refused:
        lock.rmdir()
    assert refused.value.errno == errno.EROFS
    locks.repair()
    wait_until(lambda: not (locks[2] / "priv/lock/stuck").exists(), "the lock is free")


def test_another_nodes_lock_cannot_be_released_without_quorum(locks: Nodes) -> None:
    """An attempt to release another node's lock without quorum never takes effect."""
    (locks[2] / "priv/lock/theirs").mkdir()
    wait_until((locks[1] / "priv/lock/theirs").is_dir, "the lock on node 1")
    locks.kill_others(1)
    assert outcome(lambda path: path.rmdir(), locks[1] / "priv/lock/theirs") == "EROFS"
    locks.repair()
    (locks[1] / "after").write_bytes(b"x")
    wait_until((locks[2] / "after").exists, "what came after")
    (locks[2] / "priv/lock/theirs").rmdir()


def test_a_failing_disk_leaves_the_outcome_unknown_and_no_lock(locks: Nodes) -> None:
    """The other nodes carry out a mkdir that node 1 cannot store. It releases the lock when its disk works again."""
    pid, unlimited = locks.cluster.pid(1), resource.RLIM_INFINITY
    resource.prlimit(pid, resource.RLIMIT_FSIZE, (0, unlimited))
    try:
        assert outcome(lambda path: path.mkdir(), locks[1] / "priv/lock/unseen") == "ETIMEDOUT"
        assert (locks[2] / "priv/lock/unseen").is_dir()
    finally:
        resource.prlimit(pid, resource.RLIMIT_FSIZE, (unlimited, unlimited))
    wait_until(lambda: not (locks[2] / "priv/lock/unseen").exists(), "the lock is free")
