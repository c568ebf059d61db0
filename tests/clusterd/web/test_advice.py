"""The overview suggests the next step: after a loss of quorum, and in clusters that cannot survive a failure."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from clusterd.web.advice import describe_arbiter, suggest_growth
from tests.clusterd.conftest import ServedNode
from tests.clusterd.fake import FakeBackend
from tests.clusterd.web.browser import Browser, FakeUsers


@pytest.fixture
def node(serve: Callable[..., ServedNode]) -> ServedNode:
    """A served fake node with users."""
    return serve(users=FakeUsers())


def status_of(nodes: int, **changes: Any) -> Any:
    status = FakeBackend().status()
    return {**status, "nodes": status["nodes"][:nodes], **changes}


@pytest.mark.parametrize(
    "nodes, spare, obstacle, suggested",
    [
        (1, [], "votes", "first"),
        (2, [], "votes", "second"),
        (2, [1, 2], "votes", ""),  # an arbiter or two_node
        (2, [], "arbiter_disk", ""),  # another vote would not help
        (3, [], "votes", ""),
    ],
)
def test_small_clusters_are_advised_to_grow(nodes: int, spare: list[int], obstacle: str, suggested: str):
    status = status_of(nodes, may_fail={"nodes": spare}, tolerance={"obstacle": obstacle})
    status["quorum"]["members"] = list(range(1, nodes + 1))
    assert suggest_growth(status) == suggested


def test_a_standalone_host_is_not_advised_to_grow():
    assert suggest_growth(status_of(1, cluster={"standalone": True})) == ""


@pytest.mark.slow
def test_three_ways_lead_out_of_a_loss_of_quorum(node: ServedNode):
    """The harmless one comes first. The dangerous ones need a promise, or a terminal."""
    node.run_in_loop(lambda: (node.backend.members.remove(2), node.backend.members.remove(3)))
    node.run_in_loop(lambda: node.backend.set_quorate(False))
    text = Browser(node.path).get("/").text
    ways = [text.index(one) for one in ("not responding since", 'href="/change/expected"', "clusterctl recover")]
    assert ways == sorted(ways) and 'href="/nodes/n2"' in text
    assert 'name="promised"' in Browser(node.path).get("/change/expected").text


def test_a_quorate_cluster_needs_no_way_out(node: ServedNode):
    node.run_in_loop(lambda: node.backend.members.remove(3))
    assert "clusterctl recover" not in Browser(node.path).get("/").text


DEVICE = {
    "host": "192.0.2.9",
    "address": None,
    "port": 5403,
    "algorithm": "ffsplit",
    "tie_breaker": "lowest",
    "state": "refused",
    "votes": 1,
    "casting": False,
    "since": 1.0,
    "reason": "it does not know this cluster",
    "arbiter": None,
    "witness": None,
    "heartbeat_s": 1.0,
    "round_trip_s": None,
}


def test_an_arbiter_that_refuses_the_node_is_shown_with_its_fix(node: ServedNode, monkeypatch: pytest.MonkeyPatch):
    status = node.backend.status
    monkeypatch.setattr(node.backend, "status", lambda: {**status(), "qdevice": DEVICE})
    text = Browser(node.path).get("/nodes").text
    assert "clusterctl arbiter setup 192.0.2.9" in text and "it does not know this cluster" in text
    assert 'votes <strong class="error">' in Browser(node.path).get("/").text


def test_the_disk_of_the_arbiter_is_shown(node: ServedNode, monkeypatch: pytest.MonkeyPatch):
    witness = {"holders": [], "reason": None, "wait_s": 0.0, "can_write": False, "has_record": True}
    status, device = node.backend.status, {**DEVICE, "state": "connected", "witness": witness}
    monkeypatch.setattr(node.backend, "status", lambda: {**status(), "qdevice": device})
    assert '<strong class="error">cannot be written; has a record' in Browser(node.path).get("/nodes").text


@pytest.mark.parametrize("page", ["/", "/nodes", "/nodes/n3"])
def test_a_node_that_gives_way_is_shown_with_the_reason(node: ServedNode, monkeypatch: pytest.MonkeyPatch, page: str):
    status = node.backend.status()
    status["nodes"][2] |= {"online": False, "gives_way": "disk_failed"}
    monkeypatch.setattr(node.backend, "status", lambda: status)
    assert ">offline: disk failed<" in Browser(node.path).get(page).text


def test_a_cluster_without_an_arbiter_has_none_to_describe():
    assert describe_arbiter(status_of(3)) is None


@pytest.mark.slow
def test_the_dialog_has_the_settings_of_the_present_arbiter(node: ServedNode, monkeypatch: pytest.MonkeyPatch):
    """An arbiter that was set up with lms is set up with lms again."""
    status = node.backend.status
    monkeypatch.setattr(node.backend, "status", lambda: {**status(), "qdevice": {**DEVICE, "algorithm": "lms"}})
    text = Browser(node.path).get("/change/arbiter").text
    assert "clusterctl arbiter setup 192.0.2.9 --algorithm lms<" in text


@pytest.mark.parametrize("page", ["/", "/nodes", "/nodes/n3"])
def test_a_sleeping_node_is_not_shown_as_a_failure(node: ServedNode, monkeypatch: pytest.MonkeyPatch, page: str):
    status = node.backend.status()
    status["nodes"][2] |= {"online": False, "votes": 0, "mode": "sleeping"}
    monkeypatch.setattr(node.backend, "status", lambda: status)
    assert 'class="state asleep">sleeping<' in Browser(node.path).get(page).text
