"""A node with damaged, missing or outdated state never leads (docs/promises.md, S6)."""

from __future__ import annotations

import shutil
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.harness.cluster import Cluster
from tests.harness.waiting import wait_until

pytestmark = pytest.mark.full
Lab = Callable[..., Cluster]


def flip_bit(path: Path) -> None:
    data = bytearray(path.read_bytes())
    data[len(data) // 2] ^= 0x10
    path.write_bytes(data)


def newest_file(cluster: Cluster, pattern: str) -> Path:
    found = sorted(cluster.state_dir(2).glob(pattern))
    assert found, (pattern, sorted(cluster.state_dir(2).rglob("*")))
    return found[-1]


def test_a_node_survives_damage_to_each_file(lab: Lab) -> None:
    """A node with a flipped bit in any file of its state directory recovers, and has the same data as the others."""
    cluster = lab(3)
    with cluster.client(1) as client:
        for number in range(30):
            client.put(f"f{number:02}", b"%d" % number * 300)
    code, answer, _ = cluster.ctl(1, "key", "rotate")
    assert code == 0, answer
    wait_until(lambda: (cluster.state_dir(2) / "keyring").exists(), "keyring saved")
    rounds: list[dict[str, str]] = [
        {"store/gen-*/tree.db": "", "keyring": "renamed to keyring.damaged"},  # the tree is rebuilt from the log
        {"store/MARKER": "MARKER: checksum", "ringseq": "renamed to ringseq.damaged"},
        {"store/gen-*/log/*.log": ".log: checksum", "store/CURRENT": ""},
    ]
    for number, files in enumerate(rounds):
        cluster.stop(2)
        with cluster.client(1) as client:
            client.put("meanwhile", b"%d" % number)
        for pattern in files:
            flip_bit(newest_file(cluster, pattern))
        known = len(cluster.log(2))
        cluster.start(2)
        cluster.wait_ring(1, 2, 3)
        cluster.wait_writable(1, 2, 3)
        cluster.wait_equal()
        with cluster.client(2) as client:
            assert client.cat("f07")["data"] == b"7" * 300
            assert client.cat("meanwhile")["data"] == b"%d" % number
        lines = cluster.log(2)[known:]
        for pattern, words in files.items():
            assert words in lines, (pattern, lines)
        assert "Traceback" not in lines
    assert (cluster.state_dir(2) / "ringseq.damaged").exists()
    assert (cluster.state_dir(2) / "keyring.damaged").exists()
    assert list((cluster.state_dir(2) / "store" / "discarded").glob("*/store/log/*.log"))


def test_lost_and_outdated_state_never_leads(lab: Lab) -> None:
    """A node whose store is outdated or lost waits for a good one, and no acknowledged write is lost."""
    cluster = lab(3)
    with cluster.client(1) as client:
        client.put("old", b"1")
    cluster.stop(2)
    store = cluster.state_dir(2) / "store"
    copy = Path(cluster.lab.directory) / "copy"
    shutil.copytree(store, copy)
    cluster.start(2)
    cluster.wait_complete()
    assert cluster.ctl(1, "key", "rotate")[0] == 0
    with cluster.client(1) as client:
        client.put("new", b"2")
    # Nodes 1 and 2 are enough to acknowledge it, but then it could be lost with both.
    wait_until(lambda: 3 in cluster.status(1)["store"]["durable_on"], "on node 3's disk")
    cluster.kill(1, 2, 3)

    shutil.rmtree(store)
    shutil.copytree(copy, store)  # an older backup is restored, with an older marker
    cluster.start(2, 3)
    cluster.wait_ring(2, 3)
    cluster.wait_writable(2, 3)
    with cluster.client(2) as client:
        assert client.cat("new", linearizable=True)["data"] == b"2"
    cluster.wait_equal(2, 3)

    # Two of three have lost their state, so node 3 may not be complete. The cluster waits, and reports for which node.
    cluster.stop(2)
    shutil.rmtree(cluster.state_dir(2))
    cluster.start(2)
    cluster.wait_ring(2, 3)
    store_now = wait_until(lambda: (now := cluster.status(3))["quorum"]["quorate"] and now["store"], "quorate")
    assert not store_now["writable"] and store_now["reason"]
    code, answer, _ = cluster.ctl(3, "fs", "put", "x", stdin=b"x")
    assert (code, answer["error"]["code"]) == (4, "NO_QUORUM")
    cluster.start(1)
    cluster.wait_complete()
    cluster.wait_equal()
    with cluster.client(2) as client:
        assert client.cat("new", linearizable=True)["data"] == b"2"
