"""Tests that every member names the way out after a store was lost, and only while it is needed (S7)."""

from __future__ import annotations

from typing import Any, cast

import pytest

from cfs.log.disk_requests import StoreHealth, StoreImage
from clusterd.health.device_summary import REPORT_DELAY
from clusterd.server.handlers import cluster_problems
from clusterd.server.handlers.status import NodeViews
from tests.clusterd.arbitrated import ArbitratedCluster
from tests.clusterd.memory import FSYNC, MemoryCluster
from tests.clusterd.server.handlers.views import views_of

DAMAGED = StoreImage(existed=True, message="the store is missing", partial=True)


def fixes(views: NodeViews) -> dict[str, str | None]:
    return {one["code"]: one["fix"] for one in views.status()["problems"]}


def without_the_newest_writes(store: StoreImage) -> ArbitratedCluster:
    """Return two nodes after node 1 has continued alone, and has then started with this store."""
    cluster = ArbitratedCluster(2)
    cluster.run(2.0)
    cluster.cut = {(1, 2), (2, 1)}
    cluster.run(3.0)
    assert cluster.writable() == [1]
    cluster.kill(1)
    cluster.cut.clear()
    cluster.boot(1, ring_seq=1000, store=store)
    cluster.run(4.0)
    return cluster


@pytest.mark.full
def test_node_with_a_new_disk_names_the_node_to_recover() -> None:
    cluster = without_the_newest_writes(StoreImage())
    node = cluster.hosts[1].node
    assert fixes(views_of(cluster, node))["store_read_only"] == "on n2: clusterctl recover"
    survey = node.replica.survey()
    assert survey.objection.endswith("run the recovery on node 2") and not survey.loss


@pytest.mark.full
def test_arbiter_needs_no_setup_because_a_node_cannot_read_its_key(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = without_the_newest_writes(DAMAGED)
    refused = {"host": "pi", "port": 5403, "since": 0.0, "state": "refused", "reason": "no key", "witness": None}
    monkeypatch.setattr(cluster_problems, "device_status", lambda *_: refused)
    for n, is_problem in ((1, False), (2, True)):
        views = views_of(cluster, cluster.hosts[n].node)
        views.problems.update()
        assert ("arbiter_refuses" in fixes(views)) == is_problem


@pytest.mark.full
def test_removed_node_is_not_told_to_repair_its_connection_to_the_arbiter() -> None:
    cluster = ArbitratedCluster(2)
    cluster.stop_arbiter()
    cluster.run(REPORT_DELAY + 1.0)
    views = views_of(cluster, cluster.hosts[1].node)
    views.problems.update()
    status = views.status()
    assert "arbiter_unreachable" in fixes(views)
    status["cluster"]["removed"] = cast(Any, {"by": "n2", "time": 0.0})
    assert [one["code"] for one in views.problems.find(status)] == ["node_removed"]


def test_recovered_store_is_no_problem_even_before_the_next_update() -> None:
    cluster = MemoryCluster(1)
    cluster.kill(1)
    cluster.boot(1, ring_seq=1000, store=DAMAGED)
    cluster.run(0.5)
    node = cluster.hosts[1].node
    views = views_of(cluster, node)
    views.problems.update()
    assert fixes(views) == {"store_damaged": "on n1: clusterctl recover"}
    cluster.run_action(1, lambda: node.recover(cluster.now))
    cluster.run(1.0)
    assert views.store()["writable"] and not fixes(views)


def test_store_is_reported_as_writable_only_once_it_is_readable() -> None:
    """After a crash, the primary opens one write to the disk earlier. Programs wait for `writable`, and then read."""
    cluster = MemoryCluster(1)
    cluster.run(0.5)
    log = cluster.hosts[1].node.replica.log
    tail = tuple(log.slice(0, log.end.index))
    cluster.kill(1)
    cluster.boot(1, ring_seq=1000, store=StoreImage(StoreHealth.OK, lineage=log.lineage(0), tail=tail))
    node = cluster.hosts[1].node
    views = views_of(cluster, node)
    deadline = cluster.now + 1.0
    while not views.store()["writable"]:
        assert views.store()["reason"] and cluster.now < deadline
        cluster.run(FSYNC / 2)
    assert not node.replica.read_refusal()
