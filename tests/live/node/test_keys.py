"""Rotation of the cluster key in a running cluster."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.harness.cluster import Cluster, Writer, check_written
from tests.harness.waiting import wait_until

pytestmark = pytest.mark.full


def authkey(cluster: Cluster, node: int) -> bytes:
    return (Path(cluster.lab.node_dir(node)) / "authkey").read_bytes()


def test_a_node_with_a_wrong_key_stays_outside(three: Cluster) -> None:
    """A node with a wrong cluster key cannot join, does not affect the others, and joins once it has the right one."""
    cluster = three
    cluster.stop(3)
    cluster.wait_ring(1, 2)
    ring = cluster.ring()
    path = Path(cluster.lab.node_dir(3)) / "authkey"
    right = path.read_bytes()
    path.write_bytes(bytes(byte ^ 1 for byte in right))
    lines = cluster.count_lines(1)
    cluster.start(3)
    for node in (1, 2):
        wait_until(lambda node=node: cluster.dropped(node)["not_authentic"] >= 1, "counted")
    wait_until(lambda: all("different cluster key" in row["reason"] for row in cluster.links(3)["links"]), "reason")
    assert cluster.members(3) in ([], [3])
    assert not cluster.status(3)["quorum"]["quorate"]
    assert cluster.ring(1) == cluster.ring(2) == ring
    assert cluster.count_lines(1) - lines <= 5
    with cluster.client(1) as client:
        client.put("undisturbed", b"x")
    cluster.stop(3)
    path.write_bytes(right)
    cluster.start(3)
    cluster.wait_complete()


@pytest.mark.system
def test_a_rotation_during_writes_loses_no_write(three: Cluster) -> None:
    """A key rotation neither interrupts writes nor changes the ring. A node that was off gets the new key later."""
    cluster = three
    cluster.stop(3)
    cluster.wait_ring(1, 2)
    cluster.wait_writable(1, 2)
    ring, before = cluster.ring(), authkey(cluster, 1)
    with Writer(cluster, 1, "a") as first, Writer(cluster, 2, "b") as second:
        first.wait_writes(5)
        code, answer, _ = cluster.ctl(2, "key", "rotate")
        assert code == 0, answer
        assert answer["config_version"] == 1 and "generation 2" in answer["changed"][0]
        first.wait_writes(20)
        second.wait_writes(20)
    assert first.problems == second.problems == []
    print(f"longest time between two acknowledgements: {max(first.gap, second.gap):.3f} s")
    assert cluster.ring(1) == cluster.ring(2) == ring
    wait_until(lambda: before != authkey(cluster, 1) == authkey(cluster, 2), "both files")
    assert authkey(cluster, 3) == before
    for options in ([], ["--dry-run"]):
        code, answer, _ = cluster.ctl(1, "key", "rotate", *options)
        assert code == 2 and "has not finished" in answer["error"]["message"]

    cluster.kill(2)
    cluster.start(2, 3)
    cluster.wait_complete()
    wait_until(lambda: authkey(cluster, 3) == authkey(cluster, 1), "node 3 has the new key")
    cluster.wait_equal()
    check_written(cluster, 3, first.acknowledged)
    cluster.kill(1, 2, 3)
    cluster.start(1, 2, 3)
    cluster.wait_complete()
