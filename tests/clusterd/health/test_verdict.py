"""Tests of the sentence that summarizes the state of the cluster."""

from __future__ import annotations

from itertools import product
from typing import Any

import pytest

from clusterd.health import verdict
from clusterd.health.verdict import VerdictSummary
from quorum.options import QuorumOptions
from quorum.what_if import ClusterState
from tests.clusterd.fake import FakeBackend


def options_of(*votes: int, **more: Any) -> QuorumOptions:
    return QuorumOptions(votes=dict(enumerate(votes, 1)), **more)


def summary(members: list[int], quorate: bool = True, options: QuorumOptions | None = None, **cluster: Any) -> str:
    backend = FakeBackend()
    backend.members, backend.quorate = members, quorate
    status = backend.status()
    status["cluster"].update(cluster)
    return VerdictSummary().text(status, options or options_of(1, 1, 1))


def test_not_quorate():
    """The sentence names the nodes that must return, or another cause."""
    assert summary([1], False) == "Not quorate: 1 of 3 votes, 2 needed. One of n2 and n3 must return."
    assert summary([1, 2, 3], False) == "Not quorate: 3 of 3 votes, 2 needed."
    assert summary([], False) == "Not quorate: 0 of 3 votes, 2 needed."


def test_other_modes():
    assert summary([1], removed={"time": 1.0, "by": "n2"}).startswith("n2 removed this node from the cluster")
    assert summary([1], standalone=True) == "This host is not in a cluster."


def test_short_cut_agrees_with_simulation(monkeypatch: pytest.MonkeyPatch):
    """Without special options, votes are only counted, because a simulation would block the event loop."""
    for votes in [(1, 1, 1, 1), *product((0, 1, 3), repeat=3)]:
        options, expected = options_of(*votes), sum(votes)
        for count in range(1, len(votes) + 1):
            members = {node: options.votes[node] for node in range(1, count + 1)}
            if not expected or 2 * sum(members.values()) > expected:
                continue
            standing = ClusterState(members, expected, expected // 2 + 1, False)
            counted = verdict._describe_return(standing, options, str)
            with monkeypatch.context() as patch:
                patch.setattr(verdict, "_is_plain", lambda _: False)
                assert counted == verdict._describe_return(standing, options, str)
