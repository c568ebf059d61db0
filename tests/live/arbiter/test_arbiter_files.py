"""Tests that no damage to a file of the arbiter is a dead end, or lets a node continue without the newest writes."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from clusterd.control.codes import ARBITER
from clusterd.lab import actions, layout
from tests.harness.cluster import Cluster, clusterctl
from tests.harness.damage import DAMAGES
from tests.harness.waiting import wait_until

pytestmark = pytest.mark.full


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    """Yield two nodes and an arbiter. Node 2 is off, and node 1 has written a file since."""
    name, options = f"arbiter-files-{os.getpid()}", ("--set", "system.sched_rr=no", "--set", "totem.token=2000")
    try:
        done = clusterctl("--lab", name, "lab", "up", "2", "--arbiter", "--dir", str(tmp_path / "lab"), *options)
        assert done.returncode == 0, done.stderr
        made = Cluster(name, layout.load_existing(name))
        made.stop(2)
        made.wait_ring(1)
        made.wait_writable(1)
        with made.client(1) as client:
            client.put("newest", b"data")
        yield made
    finally:
        actions.down(name, keep=False)


def files_of(cluster: Cluster) -> dict[Path, bytes]:
    paths = sorted(cluster.state_dir(ARBITER).rglob("*"))
    return {path: path.read_bytes() for path in paths if path.is_file() and path.suffix not in (".damaged", ".probe")}


def test_each_file_but_the_record_is_restored(cluster: Cluster) -> None:
    """The only current node gets the vote again, without any command."""
    cluster.stop(ARBITER)
    before = {path: data for path, data in files_of(cluster).items() if path.parent.name != "records"}
    assert {path.name for path in before} >= {"identity.pem", "tokens"}
    for damage in DAMAGES.values():
        for spares in (False, True):
            wait_until(lambda: not cluster.status(1)["quorum"]["quorate"], "the loss of the vote")
            for path in before:
                if (path.suffix == ".spare") == spares:
                    damage(path)
            cluster.start(ARBITER)
            cluster.wait_writable(1)
            cluster.stop(ARBITER)
            assert {path: path.read_bytes() for path in before} == before


@pytest.mark.parametrize("kind", DAMAGES)
def test_a_lost_record_needs_an_operator(cluster: Cluster, kind: str) -> None:
    """Neither node continues alone (S1). `status` names the command with which the current one does."""
    cluster.kill(1)
    cluster.stop(ARBITER)
    for path in files_of(cluster):
        if path.parent.name == "records":
            DAMAGES[kind](path)
    cluster.start(ARBITER)
    for node in (2, 1):
        cluster.start(node)
        fixes = wait_until(
            lambda node=node: [
                one["fix"] for one in cluster.status(node)["problems"] if one["code"] == "arbiter_record_missing"
            ],
            "the arbiter's answer",
        )
        assert "clusterctl recover" in fixes[0] and not cluster.status(node)["store"]["writable"]
        if node == 2:
            cluster.kill(2)
    code, answer, _ = cluster.ctl(1, "recover", "--yes", str(cluster.ctl(1, "recover", "--dry-run")[1]["revision"]))
    assert code == 0, answer
    cluster.wait_writable(1)
    with cluster.client(1) as client:
        assert client.cat("newest")["data"] == b"data"


def test_recover_removes_two_lost_nodes_of_four(tmp_path: Path) -> None:
    """The other two need the arbiter for their quorum, but no node can be removed while it has a vote."""
    name, options = f"arbiter-half-{os.getpid()}", ("--set", "system.sched_rr=no", "--set", "totem.token=2000")
    try:
        done = clusterctl("--lab", name, "lab", "up", "4", "--arbiter", "--dir", str(tmp_path / "lab"), *options)
        assert done.returncode == 0, done.stderr
        four = Cluster(name, layout.load_existing(name))
        four.stop(3)
        four.stop(4)
        four.wait_ring(1, 2)
        four.wait_writable(1)
        wait_until(
            lambda: not any(one["answers"] for one in four.ctl(1, "recover", "--dry-run")[1]["missing"]), "silence"
        )
        code, answer, _ = four.ctl(1, "recover", "--yes", str(four.ctl(1, "recover", "--dry-run")[1]["revision"]))
        assert code == 0, answer
        assert [node["id"] for node in four.status(1)["nodes"]] == [1, 2]
        four.wait_writable(2)
    finally:
        actions.down(name, keep=False)
