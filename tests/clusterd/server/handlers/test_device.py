"""Tests the response about the quorum device."""

from __future__ import annotations

from typing import Any

import pytest

from clusterd.health.device_summary import connection_problem, describe_disk, join_connection_problems
from clusterd.server.handlers.device import device_column, device_status
from quorum.device import disk
from tests.clusterd.arbitrated import ArbitratedCluster
from tests.clusterd.memory import MemoryCluster, config_text
from tests.clusterd.server.handlers.views import views_of


def test_a_connected_device() -> None:
    cluster = ArbitratedCluster(2)
    cluster.run(5.0)
    node = cluster.hosts[1].node
    shown = device_status(node, lambda then: then)
    assert shown is not None
    assert (shown["host"], shown["port"], shown["algorithm"], shown["tie_breaker"]) == (
        "arbiter",
        5403,
        "ffsplit",
        "lowest",
    )
    assert (shown["state"], shown["arbiter"], shown["votes"], shown["casting"]) == ("connected", "clusterd", 1, True)
    ring = str(node.configuration and node.configuration.ring_id)
    assert shown["witness"] == {
        "holders": [],
        "reason": None,
        "wait_s": 0.0,
        "can_write": True,
        "has_record": True,
        "record": {"origin": ring, "era": 0, "ring": ring},
    }
    assert device_column(node) == {1: "A,V,NMW", 2: "A,V,NMW"}


def test_nodes_with_the_same_reason_share_a_problem() -> None:
    """A stopped arbiter is one problem, not one for each node. Other reasons stay separate."""
    names = {1: "n1", 2: "n2", 3: "n3"}.__getitem__
    device: Any = {"host": "pi", "port": 5403, "since": 0.0, "state": "connecting", "reason": "connection refused"}
    refused = {**device, "port": 5404, "state": "refused", "reason": "its certificate is not valid"}
    found = [connection_problem(device, node, names, 9.0) for node in (1, 2)]
    found.append(connection_problem(refused, 3, names, 9.0))
    reset, joined = join_connection_problems([one for one in found if one], names)
    assert joined["text"] == "n1 and n2 have no connection to the arbiter pi: connection refused"
    assert (reset["node"], reset["fix"]) == (3, "clusterctl arbiter setup pi --port 5404")


def test_failed_heuristics_are_a_problem() -> None:
    """They have no effect before a split, so nobody would notice them."""
    cluster = ArbitratedCluster(2)
    cluster.run(5.0)
    client = cluster.hosts[1].node.device.client
    assert client is not None
    views = views_of(cluster, cluster.hosts[1].node)
    for passed, count in ((False, 1), (True, 0)):
        client.on_heuristics(passed, cluster.now)
        views.problems.update()
        found = [one["text"] for one in views.status()["problems"]]
        assert sum("n1 failed its last heuristics" in text for text in found) == count


def test_the_vote_without_a_connection() -> None:
    """The member without a connection is shown without a vote, although it counts that of the other one."""
    cluster = ArbitratedCluster(2)
    cluster.unreachable = {2}
    cluster.run(10.0)
    node = cluster.hosts[2].node
    shown = device_status(node, lambda then: then)
    assert shown is not None and shown["state"] == "connecting" and shown["casting"] and shown["reason"]
    assert device_column(node) == {1: "A,V,NMW", 2: "A,NV,NMW"}


def test_a_device_without_an_arbiter() -> None:
    """Without net.host, nobody casts the votes, and no node has registered the device."""
    cluster = MemoryCluster(2, config_text(2, extra="quorum {\n device {\n  model: net\n }\n}"))
    cluster.run(3.0)
    shown = device_status(cluster.hosts[1].node, lambda then: then)
    assert shown is not None and shown["state"] == "off" and shown["votes"] == 1 and not shown["casting"]
    assert device_column(cluster.hosts[1].node) == {1: "NR", 2: "NR"}


def test_no_device() -> None:
    cluster = MemoryCluster(2)
    cluster.run(3.0)
    assert device_status(cluster.hosts[1].node, lambda then: then) is None
    assert device_column(cluster.hosts[1].node) == {}


def test_an_arbiter_that_cannot_write_is_a_problem(monkeypatch: pytest.MonkeyPatch) -> None:
    """Like failed heuristics, it has no effect until a node fails."""
    for name in ("PROBE_INTERVAL", "PROBE_AGAIN"):
        monkeypatch.setattr(disk, name, 0.5)
    cluster = ArbitratedCluster(2)
    cluster.run(3.0)
    views = views_of(cluster, cluster.hosts[2].node)
    for error, fixes, shown in (
        ("Read-only file system", ["on arbiter: clusterd-qnetd status"], "cannot be written"),
        (None, [], "works"),
    ):
        cluster.arbiter_disk_error = error
        cluster.run(0.6)
        views.problems.update()
        status = views.status()
        assert [one["fix"] for one in status["problems"] if one["code"] == "arbiter_cannot_write"] == fixes
        assert status["qdevice"] and describe_disk(status["qdevice"]) == f"{shown}; has a record of this cluster"
