"""Hints are adapted to the state in which they are given."""

from __future__ import annotations

from typing import Any

import pytest

from clusterd.admin.processes import service
from clusterd.cli.hints import adapt_commands, hint_for
from clusterd.cli.terminal import Terminal
from clusterd.client import ClientError, NoDaemon, NoQuorum
from clusterd.health.quorum_hint import regain_quorum
from tests.clusterd.conftest import ServedNode
from tests.clusterd.fake import FakeBackend


@pytest.mark.parametrize(
    "hint, adapted",
    [
        ("on n3: clusterctl start", "clusterctl --lab x lab start n3"),
        ("on n3: clusterctl node restart", "clusterctl --lab x lab stop n3 && clusterctl --lab x lab start n3"),
        ("on n3: clusterctl restart", "clusterctl --lab x lab stop n3 && clusterctl --lab x lab start n3"),
        ("on n3: clusterctl doctor", "clusterctl --lab x --node n3 doctor"),
        ("run `clusterctl guest recover 1 --from n2`", "run `clusterctl --lab x --node 1 guest recover 1 --from n2`"),
        ("clusterctl leave", "clusterctl leave (on a real host; not in a lab)"),
        ("clusterctl --lab x lab resume 1", "clusterctl --lab x lab resume 1"),
        ("clusterctl cannot read it", "clusterctl cannot read it"),
    ],
)
def test_commands_reach_the_lab(hint: str, adapted: str):
    assert adapt_commands(Terminal(lab="x", node="1"), hint) == adapted
    assert adapt_commands(Terminal(), hint) == adapt_commands(Terminal(lab="x", node="1", json=True), hint) == hint


@pytest.mark.parametrize("systemd, command", [(True, "journalctl -u clusterd --grep x"), (False, "grep x /")])
def test_the_log_is_a_file_without_systemd(monkeypatch: pytest.MonkeyPatch, systemd: bool, command: str):
    monkeypatch.setattr(service, "has_systemd", lambda: systemd)
    assert adapt_commands(Terminal(), "on hp2: journalctl -u clusterd --grep x").startswith(f"on hp2: {command}")


@pytest.mark.parametrize(
    "members, quorate, removed, hint",
    [
        ([1], False, None, "bring back n2 and n3, or if they are permanently lost, run `clusterctl recover`"),
        ([1, 2, 3], False, None, "run `clusterctl status` to see why"),
        ([1, 2], True, None, "the node has quorum again, so try again"),
        ([1], False, {"by": "n2"}, "this node was removed from the cluster, so run the command on a member"),
    ],
)
def test_the_way_to_quorum(members: list[int], quorate: bool, removed: Any, hint: str):
    backend = FakeBackend()
    backend.members, backend.quorate = members, quorate
    status = backend.status()
    status["cluster"]["removed"] = removed
    assert regain_quorum(status) == hint


@pytest.mark.parametrize("kind", [NoDaemon, NoQuorum])
def test_a_hint_about_an_earlier_attempt_is_not_replaced(kind: type[ClientError], node: ServedNode, monkeypatch: Any):
    monkeypatch.delenv("CLUSTERD_SOCKET", raising=False)
    monkeypatch.setattr("clusterd.cli.terminal.DEFAULT_SOCKET", node.path)
    error = kind("failed", "an earlier attempt may have made the change", errno="EROFS", reason="exited")
    assert hint_for(Terminal(lab="none"), error) == error.hint


@pytest.mark.parametrize(
    "why, hint",
    [
        ("disk_failed", "free some space on this node, or repair the disk; `clusterctl status` shows more"),
        ("disk_recovering", "this node rejoins the cluster within a minute, so try again"),
    ],
)
def test_a_node_that_gives_way_does_not_miss_the_others(why: Any, hint: str):
    """They are running and writing. A recovery would split the cluster."""
    backend = FakeBackend()
    backend.members, backend.quorate = [1], False
    status = backend.status()
    status["nodes"][0]["gives_way"] = why
    assert regain_quorum(status) == hint
