"""Ways out after the majority is lost: `expected N`, `recover`, removing the dead nodes, or their return."""

from __future__ import annotations

import re
import shutil
import time
from collections.abc import Callable

import pytest

from tests.harness.cluster import Cluster
from tests.harness.waiting import wait_until

pytestmark = pytest.mark.full
Lab = Callable[..., Cluster]
PROMPT = 5.0
"""Seconds that a command may take. None may wait for a dead node, or for a lock that a dead node holds."""


def without(text: str, *nodes: int) -> str:
    """Return the next version of a corosync.conf without these nodes."""
    for node in nodes:
        text, count = re.subn(rf"    node \{{\n        nodeid: {node}\n.*?\n    \}}\n", "", text, flags=re.DOTALL)
        assert count == 1, node
    return next_version(text)


def next_version(text: str) -> str:
    return re.sub(r"config_version: (\d+)", lambda found: f"config_version: {int(found[1]) + 1}", text)


def run_promptly(cluster: Cluster, *words: str, stdin: bytes = b"") -> None:
    """Run a command on node 1. It must succeed without delay."""
    started = time.monotonic()
    code, answer, stderr = cluster.ctl(1, *words, stdin=stdin)
    assert code == 0, (words, answer, stderr)
    assert time.monotonic() - started < PROMPT, words


def kill_majority(cluster: Cluster, *nodes: int) -> None:
    cluster.kill(*nodes)
    rest = tuple(node for node in cluster.lab.ids if node not in nodes)
    cluster.wait_ring(*rest)
    wait_until(lambda: not cluster.status(1)["quorum"]["quorate"], "no quorum")


def remove_nodes(cluster: Cluster, *nodes: int) -> None:
    """Edit the file and reload it, as an administrator does."""
    path = cluster.config(1)
    path.write_text(without(path.read_text(), *nodes))
    run_promptly(cluster, "reload")
    assert cluster.status(1)["store"]["writable"]


@pytest.mark.parametrize("one_by_one", [False, True])
def test_one_survivor_of_three_can_continue_alone(lab: Lab, one_by_one: bool) -> None:
    """After `expected 1`, the last of three nodes can change the configuration and remove the others."""
    cluster = lab(3)
    run_promptly(cluster, "fs", "put", "kept", stdin=b"before")
    kill_majority(cluster, 2, 3)
    text = cluster.config(1).read_text()
    assert cluster.ctl(1, "fs", "put", "corosync.conf", stdin=next_version(text).encode())[0] == 4
    run_promptly(cluster, "expected", "1")
    assert cluster.status(1)["store"]["kind"] == "narrow"

    run_promptly(cluster, "fs", "put", "corosync.conf.bak", stdin=next_version(next_version(text)).encode())
    run_promptly(
        cluster, "fs", "put", "corosync.conf", stdin=next_version(text.replace("secauth: on", "token: 900")).encode()
    )
    assert "token: 900" in cluster.config(1).read_text()
    run_promptly(cluster, "fs", "mv", "corosync.conf.bak", "corosync.conf")
    assert cluster.config(1).read_text() == next_version(next_version(text))

    for gone in [(3,), (2,)] if one_by_one else [(2, 3)]:
        remove_nodes(cluster, *gone)
    cluster.stop(1)
    cluster.start(1)
    cluster.wait_writable(1)
    assert cluster.status(1)["quorum"]["votes"] == {"expected": 1, "highest": 1, "total": 1, "quorum": 1}
    with cluster.client(1) as client:
        assert client.cat("kept")["data"] == b"before"


@pytest.mark.slow
@pytest.mark.any_user
def test_one_survivor_of_two_can_continue_alone(lab: Lab) -> None:
    """After `expected 1`, the last of two nodes can remove the other one."""
    cluster = lab(2)
    kill_majority(cluster, 2)
    run_promptly(cluster, "expected", "1")
    remove_nodes(cluster, 2)
    run_promptly(cluster, "fs", "put", "after", stdin=b"alone")


def test_two_survivors_of_five_can_remove_the_others(lab: Lab) -> None:
    """After `expected 2`, two survivors of five can remove the others one by one."""
    cluster = lab(5, links=1)
    kill_majority(cluster, 3, 4, 5)
    code, answer, _ = cluster.ctl(1, "expected", "1")
    assert code == 1 and "2 votes are present" in answer["error"]["message"]
    assert not cluster.status(2)["quorum"]["quorate"]
    run_promptly(cluster, "expected", "2")
    for gone in (5, 4, 3):
        remove_nodes(cluster, gone)
    assert cluster.status(2)["cluster"]["config_version"] == 4


def test_nodes_given_up_for_dead_can_return(lab: Lab) -> None:
    """Nodes that return get the configuration that was changed without them, and expected votes rise again."""
    cluster = lab(3)
    kill_majority(cluster, 2, 3)
    run_promptly(cluster, "expected", "1")
    run_promptly(cluster, "fs", "put", "meanwhile", stdin=b"alone")
    path = cluster.config(1)
    path.write_text(next_version(path.read_text().replace("secauth: on", "token: 900")))
    run_promptly(cluster, "reload")
    cluster.start(2, 3)
    cluster.wait_complete()
    for node in (1, 2, 3):
        wait_until(lambda node=node: cluster.status(node)["quorum"]["votes"]["expected"] == 3, "three votes")
        wait_until(lambda node=node: cluster.status(node)["cluster"]["config_version"] == 2, "version 2")
        assert cluster.status(node)["store"]["kind"] == "majority"
    cluster.wait_equal()
    with cluster.client(3) as client:
        assert client.cat("meanwhile")["data"] == b"alone"


def recover(cluster: Cluster, node: int) -> dict[str, object]:
    """Run `recover` as a script does: first --dry-run, then confirm the revision shown."""
    code, seen, _ = cluster.ctl(node, "recover", "--dry-run")
    assert code == 0 and seen["needed"], seen
    code, answer, stderr = cluster.ctl(node, "recover", "--yes", str(seen["revision"]))
    assert code == 0, (answer, stderr)
    return answer


def test_recover_makes_the_survivors_the_cluster(lab: Lab) -> None:
    """After `recover`, the survivors are a complete cluster, and a removed node that returns stays outside."""
    cluster = lab(5, links=1)
    run_promptly(cluster, "fs", "put", "kept", stdin=b"before")
    kill_majority(cluster, 3, 4, 5)
    answer = recover(cluster, 2)
    assert [done["what"] for done in answer["done"]] == ["expected", "store", "nodes"]  # type: ignore[attr-defined]
    for node in (1, 2):
        status = cluster.status(node)
        assert [listed["id"] for listed in status["nodes"]] == [1, 2]
        assert (status["store"]["kind"], status["store"]["writable"]) == ("majority", True)
    assert "recovery with the files of n2" in cluster.ctl(1, "log", "--kind", "admin")[1]["entries"][0]["text"]
    assert cluster.ctl(1, "recover", "--dry-run")[1]["needed"] is False
    run_promptly(cluster, "fs", "put", "after", stdin=b"two")
    cluster.start(3)
    wait_until(lambda: "was removed from the cluster" in cluster.log(3), "the notice of its removal")
    assert cluster.members(1) == [1, 2]
    cluster.stop(1, 2)
    cluster.start(1, 2)
    cluster.wait_writable(1, 2)
    with cluster.client(1) as client:
        assert (client.cat("kept")["data"], client.cat("after")["data"]) == (b"before", b"two")


def test_a_disconnected_majority_survives_a_recovery_without_it(lab: Lab) -> None:
    """A majority that was only disconnected continues although the others have been recovered without it."""
    cluster = lab(5, links=1)
    cluster.cut("1,2", "3,4,5")
    cluster.wait_ring(1, 2)
    wait_until(lambda: not cluster.status(1)["quorum"]["quorate"], "no quorum")
    recover(cluster, 1)
    cluster.heal()
    wait_until(lambda: "was removed from the cluster" in cluster.log(3), "the notice of its removal")
    status = cluster.status(3)
    assert (status["cluster"]["removed"], status["store"]["writable"], status["ring"]["members"]) == (
        None,
        True,
        [3, 4, 5],
    )
    cluster.stop(4, 5)
    wait_until(lambda: cluster.status(3)["cluster"]["removed"], "alone")


def test_recover_can_choose_the_last_good_copy(lab: Lab) -> None:
    """If three of five disks are lost, `recover` makes the last good copy authoritative, and refuses a damaged one."""
    cluster = lab(5, links=1)
    run_promptly(cluster, "fs", "put", "kept", stdin=b"before")
    cluster.stop(2, 3, 4, 5)
    for node in (2, 3):
        shutil.rmtree(cluster.state_dir(node) / "store")
    cluster.start(2, 3)
    cluster.wait_ring(1, 2, 3)
    wait_until(lambda: "too few usable stores" in (cluster.status(1)["store"]["reason"] or ""), "too few")
    code, answer, _ = cluster.ctl(2, "recover", "--yes", "0")
    assert code == 1 and "node 1 has a better copy" in answer["error"]["message"]
    seen = cluster.ctl(1, "recover", "--dry-run")[1]
    assert (seen["gone"], seen["may_be_lost"]) == ([2, 3, 4, 5], True)
    answer = recover(cluster, 1)
    assert [done["text"] for done in answer["done"]] == [  # type: ignore[attr-defined]
        "this node's copy of /etc/pve is authoritative (era 1)",
        "n4 removed from the configuration",
        "n5 removed from the configuration",
    ]
    cluster.wait_writable(1, 2, 3)
    cluster.wait_equal(1, 2, 3)
    with cluster.client(3) as client:
        assert client.cat("kept")["data"] == b"before"
