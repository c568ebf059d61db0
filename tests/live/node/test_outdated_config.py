"""Real daemons whose corosync.conf is older than the configuration that they last ran with (Q7)."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from clusterd.client import NoQuorum
from tests.harness.cluster import Cluster, clusterctl
from tests.harness.waiting import wait_until

pytestmark = pytest.mark.full
Lab = Callable[..., Cluster]


def problems(cluster: Cluster, at: int) -> dict[str, Any]:
    return {one["code"]: one for one in cluster.status(at)["problems"]}


def set_votes(cluster: Cluster, node: str, votes: int) -> None:
    status, answer, _ = cluster.ctl(2, "node", "set", node, "--votes", str(votes))
    assert status == 0, answer


@pytest.mark.system
def test_a_node_that_boots_alone_with_an_old_file_is_not_quorate(lab: Lab) -> None:
    """The old file gives n1 a majority of its own. Following the fix in `status` then repairs the file."""
    cluster = lab(3, "totem.confirm=0", votes=[3, 1, 1])
    old = cluster.config(1).read_bytes()
    set_votes(cluster, "n1", 2)
    set_votes(cluster, "n1", 1)
    active = cluster.config(1).read_bytes()
    cluster.stop(1)
    cluster.config(1).write_bytes(old)
    cluster.cut("1", "2,3")

    cluster.start(1)
    cluster.wait_ring(1)
    cluster.wait_writable(2, 3)
    status = cluster.status(1)
    assert (status["quorum"]["quorate"], status["cluster"]["config_version"]) == (False, 3)
    with cluster.client(1) as client, pytest.raises(NoQuorum):
        client.put("lost", b"")

    cluster.heal()
    problem = wait_until(lambda: problems(cluster, 2).get("config_outdated"), "another node to name the file")
    assert (problem["node"], problem["fix"]) == (1, "on n1: clusterctl config rewrite")
    assert cluster.ctl(1, "config", "rewrite", "--dry-run")[1]["changed"]
    assert cluster.config(1).read_bytes() == old
    assert cluster.ctl(1, "config", "rewrite")[1]["changed"]
    assert cluster.config(1).read_bytes() == active
    assert cluster.ctl(1, "config", "rewrite")[1]["changed"] == []
    wait_until(lambda: not problems(cluster, 2), "the problem to end")


def test_nothing_advises_raising_the_version_of_an_old_file(lab: Lab) -> None:
    cluster = lab(2, "totem.confirm=0")
    old = cluster.config(1).read_bytes()
    assert cluster.ctl(1, "config", "set", "totem.token", "2000")[0] == 0
    cluster.config(1).write_bytes(old)

    status, answer, _ = cluster.ctl(1, "config", "reload")
    doctor = clusterctl("--socket", cluster.lab.socket(1), "doctor").stdout.decode()
    assert status == 2
    for text in (answer["error"]["message"], doctor):
        assert "clusterctl config rewrite" in text
        assert "config_version" not in text
    wait_until(lambda: "config_outdated" in problems(cluster, 1), "the running daemon to notice the file")


def test_a_file_that_cannot_be_written_is_named_and_its_votes_are_not_used(lab: Lab) -> None:
    cluster = lab(3, "totem.confirm=0", votes=[3, 1, 1])
    old = cluster.config(1).read_bytes()
    obstacle = cluster.config(1).with_name("corosync.conf.new")
    obstacle.mkdir()  # the temporary file, which not even root can replace
    set_votes(cluster, "n1", 2)
    set_votes(cluster, "n1", 1)
    assert wait_until(lambda: problems(cluster, 2).get("config_unwritable"), "the problem")["node"] == 1
    assert cluster.ctl(1, "config", "rewrite")[0] == 1

    cluster.kill(1)
    cluster.cut("1", "2,3")
    cluster.start(1)
    cluster.wait_ring(1)
    assert cluster.config(1).read_bytes() == old
    assert not cluster.status(1)["quorum"]["quorate"]

    obstacle.rmdir()
    assert cluster.ctl(1, "config", "rewrite")[0] == 0  # needs no quorum
    assert cluster.config(1).read_bytes() == cluster.config(2).read_bytes()
    wait_until(lambda: not {"config_outdated", "config_unwritable"} & problems(cluster, 1).keys(), "the end of both")


def test_a_newer_file_is_used_at_the_next_start(lab: Lab) -> None:
    """That is how an administrator repairs an address."""
    cluster = lab(2)
    cluster.stop(1)
    text = cluster.config(1).read_text()
    cluster.config(1).write_text(text.replace("config_version: 1", "config_version: 2"))
    cluster.start(1)
    assert cluster.status(1)["cluster"]["config_version"] == 2
