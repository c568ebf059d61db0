"""Tests what `status` says may fail, on whole nodes in memory. The simulator makes these failures happen."""

from __future__ import annotations

from dataclasses import replace
from functools import partial

import pytest

from clusterd.admin.cluster.explain_quorum import QuorumReport
from clusterd.cli.cluster.explain import quorum_text
from clusterd.cli.render import to_text
from clusterd.control.responses.status import Status
from clusterd.node import arbiter_view
from clusterd.server.handlers.cluster_problems import SETTLING_TIME
from quorum.device import extension
from tests.clusterd.arbitrated import ArbitratedCluster, device_section
from tests.clusterd.memory import MemoryCluster, config_text
from tests.clusterd.server.handlers.views import views_of


def status_of(cluster: MemoryCluster, node: int = 1) -> Status:
    return views_of(cluster, cluster.hosts[node].node).status()


def outlook(cluster: MemoryCluster, node: int = 1) -> tuple[str, list[int], bool | None]:
    """Return the verdict after its first sentence, and `may_fail`."""
    status = status_of(cluster, node)
    return status["verdict"].partition(". ")[2], status["may_fail"]["nodes"], status["may_fail"]["arbiter"]


def plain(votes: tuple[int, ...], quorum: str = "") -> MemoryCluster:
    text = config_text(len(votes), extra=f"quorum {{\n {quorum}\n}}")
    for node, count in enumerate(votes, 1):
        text = text.replace(f"name: n{node}\n".encode(), f"name: n{node}\n  quorum_votes: {count}\n".encode())
    return MemoryCluster(len(votes), text)


@pytest.mark.parametrize(
    ("votes", "quorum", "sentence", "nodes"),
    [
        ((1,), "", "There is no other node.", []),
        ((1, 1), "", "No node may fail.", []),
        ((1, 1), "two_node: 1", "Any one node may fail.", [1, 2]),
        ((1, 1), "auto_tie_breaker: 1", "Only n2 may fail.", [2]),
        ((1, 1, 1), "", "Any one node may fail.", [1, 2, 3]),
        ((2, 1, 1), "", "Only n2 or n3 may fail.", [2, 3]),
        ((1, 1, 1, 1, 1), "", "Any two nodes may fail.", [1, 2, 3, 4, 5]),
    ],
)
def test_a_healthy_cluster(votes: tuple[int, ...], quorum: str, sentence: str, nodes: list[int]) -> None:
    cluster = plain(votes, quorum)
    cluster.run(2.0)
    assert outlook(cluster) == (sentence, nodes, None)


def at_sites(places: str) -> MemoryCluster:
    """Return a running cluster with a letter for each node's site, or `-` for none."""
    text = config_text(len(places))
    for node, site in enumerate(places, 1):
        text = text.replace(
            f"name: n{node}\n".encode(), f"name: n{node}\n".encode() + f"  site: {site}\n".encode() * (site != "-")
        )
    cluster = MemoryCluster(len(places), text)
    cluster.run(2.0)
    return cluster


@pytest.mark.parametrize(
    ("places", "sentences", "sites"),
    [
        ("AAA", "Any one node may fail.", []),
        ("ABC", "Any one node may fail. Any one site may fail.", ["A", "B", "C"]),
        ("ABA", "Any one node may fail. Site B may fail, but not A.", ["B"]),
        ("AB-", "Any one node may fail. No site may fail.", []),
    ],
)
def test_which_site_may_fail(places: str, sentences: str, sites: list[str]) -> None:
    status = status_of(at_sites(places))
    assert (status["verdict"].partition(". ")[2], status["may_fail"]["sites"]) == (sentences, sites)
    fixes = [one["fix"] for one in status["problems"] if one["code"] == "site_missing"]
    assert fixes == ["clusterctl node set n3 --site NAME"] * ("-" in places)


@pytest.mark.slow
def test_explain_quorum_has_a_row_for_each_site() -> None:
    cluster = at_sites("ABABA")
    report = QuorumReport(status_of(cluster), cluster.hosts[1].node.active_config.config.quorum)
    lines = [" ".join(line.split()) for line in to_text(quorum_text(report)).splitlines()]
    assert {"Site B may fail, but not A.", "site A 2 3 lose quorum", "site B 3 3 stay quorate"} <= set(lines)
    assert report.answer()["sites"] == [
        {"name": "A", "nodes": [1, 3, 5], "quorate_without": False},
        {"name": "B", "nodes": [2, 4], "quorate_without": True},
    ]


def test_nothing_is_promised_without_quorum() -> None:
    cluster = plain((1, 1, 1))
    cluster.run(2.0)
    cluster.kill(3)
    cluster.run(2.0)
    assert outlook(cluster) == ("No node may fail.", [], None)
    cluster.kill(2)
    cluster.run(2.0)
    assert outlook(cluster) == ("One of n2 and n3 must return.", [], None)


@pytest.mark.parametrize(("nodes", "sentence"), [(2, "Any one of them may fail."), (4, "Any two of them may fail.")])
def test_the_arbiter_is_one_of_them(nodes: int, sentence: str) -> None:
    cluster = ArbitratedCluster(nodes)
    cluster.run(3.0)
    assert outlook(cluster) == (sentence, list(range(1, nodes + 1)), True)


def test_a_node_that_cannot_reach_the_arbiter_predicts_the_same_as_the_other() -> None:
    """It learns the state of the arbiter from the other node."""
    cluster = ArbitratedCluster(2)
    cluster.run(3.0)
    cluster.unreachable = {2}
    cluster.run(3.0)
    sentence = "Only n2 or the arbiter may fail: the arbiter does not vote for n2."
    assert outlook(cluster, 1) == outlook(cluster, 2) == (sentence, [2], True)


@pytest.mark.slow
def test_an_arbiter_that_cannot_write_is_of_no_use() -> None:
    cluster = ArbitratedCluster(2)
    cluster.run(3.0)
    cluster.arbiter_disk_error = "Read-only file system"
    cluster.run(31.0)
    status = status_of(cluster)
    assert status["verdict"] == "Quorate: 2 of 2 nodes. None of them may fail: the arbiter cannot write to its disk."
    assert status["may_fail"] == {"nodes": [], "arbiter": True, "sites": []}


def test_an_empty_arbiter_that_only_one_node_reaches_has_no_record() -> None:
    cluster = ArbitratedCluster(2)
    cluster.unreachable = {2}
    cluster.run(3.0)
    views = views_of(cluster, cluster.hosts[1].node)
    assert views.status()["may_fail"]["nodes"] == []
    cluster.unreachable = set()
    cluster.run(12.0)
    assert views.status()["may_fail"]["nodes"] == [1, 2]


def test_an_arbiter_that_does_not_report_its_disk_is_not_relied_on(monkeypatch: pytest.MonkeyPatch) -> None:
    """The warning appears once that has lasted for a while."""
    monkeypatch.setattr(
        arbiter_view, "write_answer", lambda to, answer: extension.write_answer(to, replace(answer, has_record=None))
    )
    cluster = ArbitratedCluster(2)
    cluster.run(3.0)
    views = views_of(cluster, cluster.hosts[1].node)
    assert (views.status()["may_fail"]["nodes"], views.status()["problems"]) == ([], [])
    cluster.run(SETTLING_TIME + 0.1)
    assert [one["code"] for one in views.status()["problems"]] == ["fewer_may_fail"]


def test_the_arbiter_is_useless_until_all_nodes_support_it() -> None:
    cluster = ArbitratedCluster(2)
    for host in cluster.hosts.values():
        host.node.replica._wanted_level = host.node.replica._session.wanted_level = 1
    cluster.run(3.0)
    assert outlook(cluster) == (
        "None of them may fail: the cluster file system does not use the arbiter yet.",
        [],
        True,
    )


@pytest.mark.full
def test_the_removal_of_a_dead_node_leaves_no_problem() -> None:
    """The ring is still the one that the arbiter has recorded for half of the data. That half is now all of it."""
    cluster = ArbitratedCluster(2)
    cluster.run(3.0)
    cluster.kill(2)
    cluster.run(2.0)
    assert status_of(cluster)["store"]["held_only_by"] == [1]
    for version, votes in ((2, 1), (3, 0)):
        text = config_text(1, version=version, extra=device_section(votes))
        cluster.run_action(1, partial(cluster.hosts[1].node.change_config, text, cluster.now))
        cluster.run(1.0)
    status = status_of(cluster)
    assert (status["problems"], status["store"]["kind"], status["store"]["held_only_by"]) == ([], "majority", [])


@pytest.mark.full
def test_a_node_that_returns_without_its_files_leaves_no_problem() -> None:
    cluster = ArbitratedCluster(2)
    cluster.run(3.0)
    cluster.kill(2)
    cluster.run(2.0)
    cluster.boot(2, ring_seq=10_000)
    cluster.run(5.0)
    status = status_of(cluster)
    assert (status["problems"], status["store"]["kind"], status["may_fail"]["nodes"]) == ([], "majority", [1, 2])


@pytest.mark.parametrize("data", [b"", b"\xff" * 17, b"\x00" * 17 + b"\x01\x02"])
def test_an_invalid_view_is_unknown(data: bytes) -> None:
    assert arbiter_view.decode_view(data) is None
