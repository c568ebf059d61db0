"""Tests the check of quorum (Q2): nodes that follow votequorum's rules pass, and any that count or report differently
are caught."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from quorum import electorate, lease
from quorum.electorate import Electorate
from quorum.events import SavedState
from quorum.messages import NodeInfo, SetExpected, encode
from quorum.options import QuorumOptions
from quorum.votequorum import Votequorum
from tests.sim.checkers.verdicts import Follower, Verdicts
from tests.sim.history import Violation
from transport.core import SilentLog
from transport.events import ConfigurationChange
from transport.ids import NodeId, RingId


class Nodes:
    """Quorum services, each with a model, in rings that the test chooses. All members answer when a ring starts."""

    def __init__(self, count: int, **options: Any) -> None:
        self.now = 0.0
        self.judge = Verdicts(lambda: self.now, alike=True)
        chosen = QuorumOptions(votes=dict.fromkeys(range(1, count + 1), 1), **options)
        self.services: dict[NodeId, Votequorum] = {}
        self.followers: dict[NodeId, Follower] = {}
        for node in chosen.votes:
            service = Votequorum(node, chosen, SavedState(), lambda n: f"n{n}", SilentLog())
            self.followers[node] = self.judge.follow(node, service, chosen, SavedState())
            self.services[node] = service
        self._seq = 0

    def ring(self, *members: NodeId) -> None:
        self._seq += 4
        for node in members:
            self.services[node].on_configuration(
                ConfigurationChange(True, RingId(self._seq, members[0], 1), members, transitional_members=members),
                self.now,
            )
            for peer in members:
                self.services[node].beat((peer,), self.now, self.now)
        states = {node: self.services[node].sync_state() for node in members}
        for node in members:
            self.services[node].sync_activate(states, self.now)
            self.drain(node)

    def drain(self, node: NodeId) -> None:
        while self.services[node].next_event() is not None:
            pass


def violates(promise: str) -> Any:
    return pytest.raises(Violation, match=f"^{promise}: ")


def test_votequorums_rules_pass() -> None:
    """Nodes that follow votequorum's rules pass while rings form and split, expected votes change, and a lease ends and
    is renewed."""
    nodes = Nodes(4)
    nodes.ring(1, 2, 3, 4)
    nodes.ring(1, 2, 3)
    nodes.ring(4)
    nodes.services[1].set_expected(3)
    nodes.drain(1)
    for node in (1, 2, 3):
        nodes.services[node].receive(1, encode(SetExpected(3)), 0.1)
        nodes.drain(node)
    nodes.now = 0.6
    nodes.services[2].handle_timeout(0.6)
    nodes.drain(2)
    for peer in (1, 3):
        nodes.services[2].beat((peer,), 0.6, 0.6)
    nodes.drain(2)
    assert nodes.services[2].quorate(0.6)
    assert nodes.judge.judged > 20
    assert nodes.judge.barriers == 5


def test_a_member_that_abstains_passes() -> None:
    """During a shutdown, a node may give up its quorum before the next ring forms."""
    nodes = Nodes(3)
    nodes.ring(1, 2, 3)
    nodes.services[1].on_shutdown(0.0)
    nodes.ring(1, 2)
    assert [nodes.services[node].quorate(0.0) for node in (1, 2)] == [False, True]


def test_a_threshold_that_is_too_low_is_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    """The threshold is more than half of the expected votes."""
    nodes = Nodes(3)
    monkeypatch.setattr(electorate, "threshold", lambda *_, **__: 1)
    with violates("Q2"):
        nodes.ring(1)


def test_a_tie_that_is_not_broken_is_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    """A half that should win a tie but is not quorate is a violation too."""
    nodes = Nodes(4, auto_tie_breaker="lowest")
    nodes.ring(1, 2, 3, 4)
    monkeypatch.setattr(Electorate, "_is_tie", lambda _: False)
    with violates("Q2"):
        nodes.ring(1, 2)


def test_a_node_with_a_wrong_report_is_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    """A node that reports wrong votes is caught, because its report differs from that of its model."""
    nodes = Nodes(3)
    honest = Electorate.node_info

    def more_votes(self: Electorate, leaving: bool = False) -> NodeInfo:
        info = honest(self, leaving)
        return replace(info, votes=info.votes + 1)

    monkeypatch.setattr(Electorate, "node_info", more_votes)
    with violates("Q2"):
        nodes.ring(1, 2)


def test_a_verdict_beyond_its_lease_is_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    """A lease ends 0.8 of T_excl after the members answered, 0.48 s by default (Q4)."""
    nodes = Nodes(3)
    nodes.ring(1, 2, 3)
    monkeypatch.setattr(lease, "SHARE", 1.0)
    nodes.services[1].handle_timeout(0.45)
    with violates("Q4"):
        nodes.services[1].handle_timeout(0.5)


def test_the_old_verdict_beyond_its_lease_is_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    """The lease also limits the previous ring's verdict during the barrier (Q4)."""
    nodes = Nodes(3)
    nodes.ring(1, 2, 3)
    monkeypatch.setattr(lease, "SHARE", 1.0)
    nodes.services[1].on_configuration(
        ConfigurationChange(True, RingId(8, 1, 1), (1, 2), transitional_members=(1, 2)), 0.45
    )
    nodes.services[1].handle_timeout(0.47)
    with violates("Q4"):
        nodes.services[1].handle_timeout(0.5)


def test_members_with_different_reports_are_caught() -> None:
    """All members pass the barrier at the same place in the order, with the same reports (Q3)."""
    nodes = Nodes(2)
    ring = RingId(4, 1, 1)
    for node in (1, 2):
        nodes.services[node].on_configuration(ConfigurationChange(True, ring, (1, 2), transitional_members=(1, 2)), 0.0)
    states = {node: nodes.services[node].sync_state() for node in (1, 2)}
    nodes.services[1].sync_activate(states, 0.0)
    with violates("Q3"):
        nodes.services[2].sync_activate({1: states[1]}, 0.0)


def test_members_that_count_differently_are_caught() -> None:
    """Without options that depend on a node's history, all members have the same numbers (Q3)."""
    nodes = Nodes(3)
    nodes.judge.check_numbers(1, RingId(4, 1, 1), (3, 3, 2, 2, True))
    nodes.judge.check_numbers(2, RingId(4, 1, 1), (3, 3, 2, 2, True))
    with violates("Q3"):
        nodes.judge.check_numbers(3, RingId(4, 1, 1), (3, 3, 2, 2, False))


def test_a_missed_window_is_caught() -> None:
    """The last_man_standing window ends before later events are handled."""
    nodes = Nodes(5, last_man_standing=True, last_man_standing_window=1.0)
    nodes.ring(1, 2, 3, 4, 5)
    nodes.ring(1, 2, 3)
    with violates("Q2"):
        nodes.services[1].receive(2, encode(SetExpected(5)), 2.0)
