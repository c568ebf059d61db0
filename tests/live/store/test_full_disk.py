"""A daemon with a full or read-only disk does not stop the others (docs/reference/guarantees.md, S1 and S3)."""

from __future__ import annotations

import resource
import shutil
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from clusterd.client import Failed, LimitExceeded
from tests.harness.cluster import Cluster
from tests.harness.waiting import wait_until

pytestmark = pytest.mark.full
needs_root = pytest.mark.needs("root")
Lab = Callable[..., Cluster]
SIZE = "3m"


@contextmanager
def use_small_disks(cluster: Cluster, *nodes: int) -> Iterator[None]:
    """Replace the state directories of these nodes by file systems of 3 MiB."""
    mounted: list[Path] = []
    try:
        cluster.stop(*nodes)
        for node in nodes:
            place, kept = cluster.state_dir(node), cluster.state_dir(node).with_name("kept")
            place.rename(kept)
            place.mkdir()
            subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={SIZE}", "none", place], check=True)
            mounted.append(place)
            shutil.copytree(kept, place, dirs_exist_ok=True)
        cluster.start(*nodes)
        cluster.wait_complete()
        yield
    finally:
        with suppress(Exception):
            cluster.kill(*nodes)
        for place in mounted:
            subprocess.run(["umount", "-l", place], check=True)


def fill_disk(place: Path) -> Path:
    """Write a file until no space is left, and return it."""
    ballast = place / "ballast"
    with ballast.open("wb", buffering=0) as file, suppress(OSError):
        for size in (1 << 16, 1 << 12):
            with suppress(OSError):
                while True:
                    file.write(b"\0" * size)
    return ballast


def test_a_node_survives_a_failing_disk(three: Cluster) -> None:
    """If all writes to a node's disk fail, the others continue, and the node recovers without a restart."""
    cluster = three
    ring, pid = cluster.ring(), cluster.pid(2)
    resource.prlimit(pid, resource.RLIMIT_FSIZE, (0, resource.RLIM_INFINITY))
    with cluster.client(1) as client:
        client.put("a", b"x")
        wait_until(lambda: cluster.status(2)["store"]["state"] == "disk_error", "node 2 reports it")
        assert client.put("a", b"y")["durable_on"] == [1, 3]
    with cluster.client(2) as client, pytest.raises(LimitExceeded):
        client.put("b", b"x")
    assert cluster.status(2)["quorum"]["quorate"]
    resource.prlimit(pid, resource.RLIMIT_FSIZE, (resource.RLIM_INFINITY, resource.RLIM_INFINITY))
    cluster.wait_complete()
    cluster.wait_equal()
    assert [cluster.ring(node) for node in (1, 2, 3)] == [ring] * 3
    assert cluster.pid(2) == pid
    with cluster.client(2) as client:
        assert client.cat("a")["data"] == b"y"


@needs_root
def test_writes_fail_only_with_a_majority_of_full_disks(three: Cluster) -> None:
    """Writes continue with one full disk, are refused with two, and work again once there is room."""
    cluster = three
    with use_small_disks(cluster, 2, 3):
        ring = cluster.ring()
        first = fill_disk(cluster.state_dir(3))
        with cluster.client(1) as client, cluster.client(3) as on_full:

            def noticed() -> bool:
                client.put("a", b"x" * 1000)
                return bool(cluster.status(3)["store"]["state"] == "disk_error")

            wait_until(noticed, "node 3 reports it")
            assert client.put("a", b"again")["durable_on"] == [1, 2]
            with pytest.raises(LimitExceeded):
                on_full.put("b", b"through the full one")
            assert cluster.status(3)["quorum"]["quorate"]

            second = fill_disk(cluster.state_dir(2))

            def refused() -> LimitExceeded | None:
                try:
                    client.put("c", b"x" * 1000, timeout=8.0)
                except LimitExceeded as error:
                    return error
                return None

            error = wait_until(refused, "refused")
            print("refused with:", error.message)
            assert "disk" in error.message
            assert client.cat("a")["data"] == b"again"
            code, answer, _ = cluster.ctl(1, "fs", "put", "d", stdin=b"x")
            assert (code, answer["error"]["code"]) == (9, "LIMIT")
            assert [cluster.ring(node) for node in (1, 2, 3)] == [ring] * 3
            assert all(cluster.status(node)["quorum"]["quorate"] for node in (1, 2, 3))

            first.unlink()
            second.unlink()
            cluster.wait_writable(1, 2, 3)
            client.put("after", b"x")
        cluster.wait_equal()
        assert [cluster.ring(node) for node in (1, 2, 3)] == [ring] * 3
        for node in (2, 3):
            assert "cannot write to the disk" in cluster.log(node)
            assert "the disk is writable again" in cluster.log(node)
            assert cluster.log(node).count("No space left") < 30


@needs_root
def test_a_read_only_state_directory_prevents_the_start(lab: Lab) -> None:
    """With a read-only state directory, a daemon logs one error and exits with 1. It starts once writes succeed."""
    cluster = lab(1)
    place = str(cluster.state_dir(1))
    cluster.stop(1)
    subprocess.run(["mount", "--bind", place, place], check=True)
    try:
        subprocess.run(["mount", "-o", "remount,bind,ro", place], check=True)
        known = len(cluster.log(1))
        with pytest.raises(Failed):
            cluster.start(1)
        assert cluster.exit_status(1) == 1
        (line,) = [text for text in cluster.log(1)[known:].splitlines() if " error " in text]
        assert "Read-only file system" in line and place in line
        assert "Traceback" not in cluster.log(1)
    finally:
        subprocess.run(["umount", "-l", place], check=True)
    cluster.start(1)
    cluster.wait_complete()
