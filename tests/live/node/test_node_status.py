"""Status values and the cluster log on three real daemons, through the command line."""

from __future__ import annotations

import json
from typing import Any

import pytest

from tests.harness.cluster import Cluster
from tests.harness.waiting import wait_until

pytestmark = pytest.mark.full


def run_successfully(cluster: Cluster, node: int, *words: str) -> Any:
    """Run clusterctl on a node and return the object that it prints."""
    status, found, stderr = cluster.ctl(node, *words)
    assert status == 0, (words, stderr)
    return found


def log_texts(cluster: Cluster, node: int) -> list[str]:
    """Return the entries of programs, without those of the daemons."""
    return [entry["text"] for entry in run_successfully(cluster, node, "log", "--kind", "program")["entries"]]


def read_special_file(cluster: Cluster, node: int, name: str) -> Any:
    with cluster.client(node) as client:
        return json.loads(client.special(name)["text"])


def test_values_end_with_a_daemon_but_the_log_returns(three: Cluster) -> None:
    """After a daemon crashes, its status values disappear, but it gets the cluster log back from the others."""
    run_successfully(three, 1, "value", "set", "kv/a", "of 1")
    run_successfully(three, 2, "value", "set", "kv/a", "of 2")
    run_successfully(three, 2, "log", "--write", "before the crash", "--tag", "test")
    wait_until(lambda: three.ctl(3, "value", "get", "kv/a", "--of", "n2")[1].get("data") == "of 2", "both values")
    assert run_successfully(three, 2, "value", "get", "kv/a", "--of", "n1")["data"] == "of 1"
    assert log_texts(three, 1) == ["before the crash"]
    assert read_special_file(three, 3, ".version")["kvstore"].keys() >= {"n1", "n2"}

    three.kill(2)
    wait_until(lambda: read_special_file(three, 1, ".members")["nodelist"]["n2"]["online"] == 0, "node 2 is offline")
    assert run_successfully(three, 1, "value", "get", "kv/a", "--of", "n2")["data"] == "of 2"
    run_successfully(three, 3, "log", "--write", "meanwhile", "--tag", "test")
    three.start(2)
    three.wait_complete()
    wait_until(lambda: log_texts(three, 2) == ["meanwhile", "before the crash"], "its log is back")
    wait_until(lambda: three.ctl(1, "value", "get", "kv/a", "--of", "n2")[0] == 7, "the old value is deleted")
    assert run_successfully(three, 2, "value", "get", "kv/a", "--of", "n1")["data"] == "of 1"
    members = read_special_file(three, 2, ".members")
    assert [node["online"] for node in members["nodelist"].values()] == [1, 1, 1]
    assert members["nodelist"]["n3"]["ip"] == run_successfully(three, 1, "nodes")["nodes"][2]["addresses"][0]

    def usage() -> Any:
        return run_successfully(three, 3, "nodes", "--usage")["nodes"][0]["usage"]

    used = wait_until(usage, "what node 1 uses")
    assert 0 <= used["cpu"] <= 1 and 0 < used["memory_used"] < used["memory"]


def test_the_history_survives_a_power_cut_of_all_nodes(three: Cluster) -> None:
    """It includes what happened without quorum, and is the same on all nodes afterward."""

    def history(node: int) -> list[str]:
        entries = run_successfully(three, node, "log")["entries"]
        return [f"{entry['node']} {entry['kind']}: {entry['text']}" for entry in entries]

    three.kill(2, 3)
    lost = "n1 quorum: not quorate: 1 of 3 votes, 2 needed"
    wait_until(lambda: lost in history(1), "the loss of quorum")
    file = three.state_dir(1) / "clusterlog"
    wait_until(lambda: file.exists() and b"not quorate" in file.read_bytes(), "it is on disk")
    before = history(1)
    three.kill(1)
    three.start(1, 2, 3)
    three.wait_complete()
    wait_until(lambda: history(1) == history(2) == history(3), "the whole history on all nodes")
    assert history(3)[-len(before) :] == before
