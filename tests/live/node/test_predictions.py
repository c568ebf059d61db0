"""Predictions of `explain`, `doctor` and `--dry-run` are correct for a real cluster."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.harness.cluster import Cluster, labs
from tests.harness.processes import ROOT
from tests.harness.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.timeout(120)]


def pvecm(cluster: Cluster, node: int, command: str) -> tuple[int, list[str]]:
    done = subprocess.run(
        [sys.executable, "-m", "clusterd.cli.pvecm", command],
        cwd=ROOT,
        env={**os.environ, "CLUSTERD_SOCKET": cluster.lab.socket(node)},
        capture_output=True,
        text=True,
        check=False,
    )
    return done.returncode, done.stdout.splitlines()


def test_as_many_nodes_can_fail_as_predicted(tmp_path: Path) -> None:
    """As many nodes can fail without a loss of quorum as `explain quorum` predicts."""
    with labs(tmp_path) as up:
        cluster = up(4)
        prediction = cluster.ctl(1, "explain", "quorum")[1]
        assert (prediction["may_fail"], prediction["nodes"][3]["quorate_without"]) == (1, True)
        assert {"nodes": [3, 4], "quorate_without": False} in prediction["pairs"]
        status, found, _ = cluster.ctl(1, "doctor")
        assert [row for row in found["checks"] if row["state"] == "problem"] == []
        assert status == 0
        at_most = next(
            t["seconds"] for t in cluster.ctl(1, "explain", "failover")[1]["terms"] if t["name"] == "detection"
        )
        assert at_most == cluster.status(1)["ring"]["detection_s"]
        cluster.kill(4)
        wait_until(lambda: cluster.members(1) == [1, 2, 3], "a ring of three")
        assert cluster.ctl(1, "quorum")[0] == 0
        assert pvecm(cluster, 1, "status")[0] == 0
        cluster.kill(3)
        wait_until(lambda: cluster.members(1) == [1, 2], "a ring of two")
        assert cluster.ctl(1, "quorum")[0] == 4
        assert cluster.ctl(1, "explain", "quorum")[1]["must_return"] == 1
        assert cluster.ctl(1, "doctor")[0] == 1
        status, lines = pvecm(cluster, 1, "status")
        assert status == 2
        assert "Quorum:           3 Activity blocked" in lines
        assert pvecm(cluster, 1, "nodes")[1][-2:] == ["         1          1 n1 (local)", "         2          1 n2"]


def test_a_removed_node_cannot_form_a_cluster(tmp_path: Path) -> None:
    """No command makes a removed node quorate, but it is an ordinary member once it is listed again."""
    with labs(tmp_path) as up:
        cluster = up(3)
        before = cluster.config(1).read_text()
        cluster.stop(3)
        wait_until(lambda: cluster.members(1) == [1, 2], "a ring of two")
        assert cluster.ctl(1, "delnode", "n3", "--yes")[0] == 0
        cluster.start(3)
        wait_until(lambda: cluster.status(3)["cluster"]["removed"], "n3 knows of its removal")
        wait_until(lambda: cluster.members(3) == [3], "a ring of its own")
        for line in (["recover", "--yes", "0"], ["recover", "--dry-run"], ["expected", "1"], ["link", "check"]):
            status, _, stderr = cluster.ctl(3, *line)
            assert (status, "n1 removed this node from the cluster" in stderr) == (1, True), stderr
        explained = cluster.ctl(3, "explain", "quorum")[1]
        assert (explained["removed"]["by"], explained["must_return"]) == ("n1", 0)

        version = cluster.status(1)["cluster"]["config_version"]
        cluster.config(1).write_text(before.replace("config_version: 1\n", f"config_version: {version + 1}\n"))
        assert cluster.ctl(1, "reload")[0] == 0
        cluster.wait_complete()
        assert cluster.status(3)["cluster"]["removed"] is None


def test_a_recovered_minority_does_not_remove_the_majority(tmp_path: Path) -> None:
    """A majority continues when it meets a node that was recovered without it, and its nodes are not asked to leave."""
    with labs(tmp_path) as up:
        cluster = up(3)
        cluster.cut("1", "2,3")
        cluster.wait_ring(1)
        revision = cluster.ctl(1, "recover", "--dry-run")[1]["revision"]
        assert cluster.ctl(1, "recover", "--yes", str(revision))[0] == 0
        cluster.heal()
        wait_until(lambda: "was removed from the cluster" in cluster.log(2), "the notice of n1")
        assert cluster.status(2)["cluster"]["removed"] is None
        assert cluster.ctl(2, "expected", "3", "--dry-run")[0] == 0
