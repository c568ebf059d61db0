"""Two nodes and an arbiter as real processes, with a real file system that is full, read-only or frozen (L6)."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path

import pytest

from clusterd.admin.processes.service import find_stuck_daemon
from quorum.reasons import GIVING_WAY
from tests.clusterd.qnetd.conftest import arbiter
from tests.harness.cluster import Cluster
from tests.harness.waiting import wait_until
from tests.live.arbiter.test_quorum_device import arbitrated
from tests.live.store.test_full_disk import fill_disk

__all__ = ["arbiter", "arbitrated"]
pytestmark = [
    pytest.mark.full,
    pytest.mark.timeout(120),
    pytest.mark.needs("root", "mkfs.ext4", "fsfreeze"),
    pytest.mark.hardware("loop devices"),
]
WITHIN = 10.0 + 3  # seconds until the other node writes again, with the `store.hang_timeout` of these tests


def run(*words: str | Path) -> None:
    subprocess.run(words, check=True, capture_output=True)


@pytest.fixture
def disk(arbitrated: Cluster, tmp_path: Path) -> Iterator[Path]:
    """Give node 1, which would win a tie, a small ext4 as its state directory, and return that directory."""
    place, image = arbitrated.state_dir(1), tmp_path / "disk.img"
    arbitrated.stop(1)
    kept = place.rename(place.with_name("kept"))
    place.mkdir()
    run("mkfs.ext4", "-q", "-m", "0", "-e", "remount-ro", image, "8M")
    run("mount", "-o", "loop", image, place)
    try:
        shutil.copytree(kept, place, dirs_exist_ok=True)
        arbitrated.start(1)
        arbitrated.wait_complete()
        assert arbitrated.ctl(2, "config", "set", "store.hang_timeout", "3")[0] == 0
        wait_until(lambda: arbitrated.status(1)["may_fail"]["nodes"] == [1, 2], "that either node may fail")
        yield place
    finally:
        with suppress(Exception):
            arbitrated.kill(1)
        run("umount", "-l", place)


@contextmanager
def full(place: Path) -> Iterator[None]:
    ballast = fill_disk(place)
    yield
    ballast.unlink()


@contextmanager
def frozen(place: Path) -> Iterator[None]:
    run("fsfreeze", "--freeze", place)
    try:
        yield
    finally:
        run("fsfreeze", "--unfreeze", place)


def writes_again(cluster: Cluster) -> None:
    """Write on node 2 until that succeeds without node 1."""
    started = time.monotonic()
    with cluster.client(2) as client:
        wait_until(lambda: client.put("file", bytes(20_000))["durable_on"] == [2], "a write without node 1")
    assert time.monotonic() < started + WITHIN
    for node in (1, 2):

        def problems(node: int = node) -> list[tuple[str, int | None]]:
            return [(one["code"], one["node"]) for one in cluster.status(node)["problems"]]

        wait_until(lambda: ("node_gives_way", 1) in problems(), "the explanation")
        assert "node_offline" not in dict(problems())
    assert cluster.status(1)["verdict"] == f"Not quorate: {GIVING_WAY}."


@pytest.mark.parametrize("trouble", [pytest.param(full, marks=pytest.mark.system), frozen])
def test_a_node_gives_way_and_returns_by_itself(
    arbitrated: Cluster, disk: Path, trouble: Callable[[Path], AbstractContextManager[None]]
) -> None:
    pid = arbitrated.pid(1)
    with trouble(disk):
        writes_again(arbitrated)
        assert arbitrated.status(1)["qdevice"]["host"]
    arbitrated.wait_complete()
    arbitrated.wait_equal()
    assert arbitrated.pid(1) == pid


def test_a_stall_is_named_and_forms_no_ring_if_giving_way_is_switched_off(arbitrated: Cluster, disk: Path) -> None:
    assert arbitrated.ctl(2, "config", "set", "store.hang_timeout", "0")[0] == 0
    ring = arbitrated.ring()

    def silence() -> int:
        found = {one["code"]: one["text"] for one in arbitrated.status(2)["problems"]}
        return int(found["disk_slow"].split()[-2]) if "disk_slow" in found and "disk_error" not in found else 0

    with frozen(disk):
        assert arbitrated.ctl(2, "fs", "put", "file", stdin=b"x")[0] == 5
        wait_until(lambda: silence() >= 12, "the measured time", timeout=30)
    wait_until(lambda: {one["code"] for one in arbitrated.status(2)["problems"]} <= {"disk_space_low"}, "the end")
    assert arbitrated.ring() == ring


def test_a_node_with_a_read_only_file_system_gives_way(arbitrated: Cluster, disk: Path) -> None:
    """As after an I/O error, ext4 refuses all writes until it is mounted again."""
    run("mount", "-o", "remount,abort", disk)
    writes_again(arbitrated)


def test_the_votes_of_a_node_that_gives_way_can_be_taken(arbitrated: Cluster, disk: Path) -> None:
    """The node then joins the other one again, but cannot store that the change was confirmed."""
    with frozen(disk):
        writes_again(arbitrated)
        code, answer, _ = arbitrated.ctl(2, "node", "set", "n1", "--votes", "0")
        assert (code, answer["confirmed"], arbitrated.status(2)["quorum"]["members"]) == (0, True, [1, 2])


def test_a_daemon_that_waits_for_its_disk_after_it_was_killed_is_found(arbitrated: Cluster, disk: Path) -> None:
    """It still holds the lock of the store, so no other one can start."""
    pid = arbitrated.pid(1)
    assert find_stuck_daemon(disk) is None
    with frozen(disk):
        writes_again(arbitrated)
        os.kill(pid, signal.SIGKILL)
        wait_until(lambda: find_stuck_daemon(disk) == pid, "the stuck process")
    wait_until(lambda: find_stuck_daemon(disk) is None, "its end")
