"""Tests when the token of an operational ring rests, and what makes it move."""

from __future__ import annotations

import dataclasses
from itertools import pairwise

import pytest

from tests.transport.totem.net import HOP, Net, arrivals, rest_token_at, ring_of
from tests.transport.totem.node import Node
from transport.config import TotemConfig
from transport.events import ConfigurationChange, Progress
from transport.totem.operational import CLAIM_DELAY, SHARE_DELAY


def test_a_single_sender_does_not_wait() -> None:
    """The holder of a resting token sends at once, so the latency is one hop."""
    net = ring_of(3)
    rest_token_at(net, 2)
    at = arrivals(net)
    for _ in range(20):
        start = net.now
        payload = net.send(2)
        assert payload is not None
        net.run(0.020)
        assert at[(2, payload)] == start
        assert at[(3, payload)] == pytest.approx(start + HOP)


def test_a_want_brings_the_token_at_once() -> None:
    """A want brings the resting token to a member that has something to send."""
    net = ring_of(3)
    rest_token_at(net, 2)
    at = arrivals(net)
    start = net.now
    payload = net.send(1)
    assert payload is not None
    net.run(0.010)
    assert at[(3, payload)] - start == pytest.approx(4 * HOP)  # want 1-2, token 2-3-1, message 1-3


def test_lost_wants_are_repeated() -> None:
    """A lost want is repeated."""
    net = ring_of(3)
    rest_token_at(net, 2)
    at = arrivals(net)
    lost: list[int] = []
    net.drop = lambda a, b, kind, frame: kind == "want" and len(lost) < 2 and not lost.append(b)  # type: ignore[func-returns-value]
    start = net.now
    payload = net.send(1)
    assert payload is not None
    net.run(0.1)
    assert len(lost) == 2
    assert at[(3, payload)] - start < 0.020


def test_an_idle_ring_beats_at_least_every_eighth_of_the_token_timeout() -> None:
    """On an idle ring, the token rests for at most an eighth of the token timeout and causes few messages."""
    net = ring_of(3)
    tokens: list[float] = []
    net.drop = lambda a, b, kind, frame: bool(kind == "token" and a == 1 and tokens.append(net.now))  # type: ignore[func-returns-value]
    net.run(5.0)
    gaps = [b - a for a, b in pairwise(tokens)]
    assert max(gaps) <= net.config.token / 8 + 4 * HOP
    assert len(tokens) <= 5.0 / (net.config.hold * 3 / 4)  # a node that is awake ends a rest that is nearly over


def test_safe_delivery_at_the_resting_holder_needs_no_rotation() -> None:
    """While the token rests, its holder can deliver a safe message after two hops thanks to progress reports."""
    net = ring_of(3)
    rest_token_at(net, 2)
    at = arrivals(net)
    start = net.now
    payload = net.send(2, safe=True)
    assert payload is not None
    net.run(0.050)
    assert at[(2, payload)] - start == pytest.approx(2 * HOP)
    assert max(at[(node, payload)] for node in net.ids) - start < 0.006  # after the next rotation


def test_claims_reach_everybody_soon() -> None:
    """The holder of the token receives a new claim after one hop, and the others soon after."""
    net = ring_of(3)
    rest_token_at(net, 2)
    seen: dict[int, tuple[float, dict[int, int]]] = {}

    def watch(node: Node, event: object) -> None:
        if isinstance(event, Progress):
            seen[node.id] = (net.now, event.values)

    net.watch = watch
    start = net.now
    for node in net.ids:
        net.nodes[node].srp.set_progress(5)
        net.pump(net.nodes[node])
    net.run(0.050)
    assert {node: values for node, (_, values) in seen.items()} == {node: {1: 5, 2: 5, 3: 5} for node in net.ids}
    assert seen[2][0] - start == pytest.approx(HOP)
    assert max(when for when, _ in seen.values()) - start < 0.010
    net.nodes[1].srp.set_progress(None)
    net.pump(net.nodes[1])
    net.run(0.050)
    assert seen[3][1] == {2: 5, 3: 5}


def test_claims_reach_everybody_soon_while_the_holder_keeps_sending() -> None:
    """Claims reach the other members quickly, even while the holder keeps sending."""
    net = ring_of(3)
    rest_token_at(net, 2)
    for _ in range(20):
        net.send(2)
        net.run(0.002)
    net.send(1)
    for _ in range(3):
        net.run(0.002)
        net.send(2)
    told: dict[int, float] = {}

    def watch(node: Node, event: object) -> None:
        if isinstance(event, Progress) and event.values == {1: 5, 3: 5}:
            told[node.id] = net.now

    net.watch = watch
    start = net.now
    for node in (1, 3):
        net.nodes[node].srp.set_progress(5)
        net.pump(net.nodes[node])
    for _ in range(20):
        net.send(2)
        net.run(0.002)
    assert max(told[node] for node in net.ids) - start < CLAIM_DELAY + 0.0025  # otherwise up to 20 ms


@pytest.mark.parametrize("claimant", [2, 3], ids=["holder", "other member"])
def test_a_claim_reaches_a_waiting_member_in_one_hop(claimant: int) -> None:
    """A member that waits for a claim needs no token for it, wherever the token rests."""
    net = ring_of(3)
    rest_token_at(net, 2)
    told: dict[int, float] = {}

    def watch(node: Node, event: object) -> None:
        if isinstance(event, Progress):
            told.setdefault(node.id, net.now)

    net.watch = watch
    start = net.now
    net.nodes[claimant].srp.set_progress(5, (1,))
    net.pump(net.nodes[claimant])
    net.run(0.1)
    assert told[1] == pytest.approx(start + HOP) and set(told) == {1, 2, 3}


def test_a_claim_for_many_members_travels_with_the_token() -> None:
    """Only the holder gets a report."""
    net = ring_of(6)
    rest_token_at(net, 2)
    srp = net.nodes[6].srp
    before = srp.stats.progress_sent
    srp.set_progress(5, (1, 3, 4, 5))
    net.pump(net.nodes[6])
    net.run(0.1)
    assert srp.stats.progress_sent - before <= 1


def test_the_token_rests_at_a_single_repeated_writer() -> None:
    """If only one member writes repeatedly, the token keeps resting at that member, because the others need no quick
    report."""
    net = ring_of(3)
    rest_token_at(net, 2)
    net.run(0.1)
    before, wants = net.sent["token"], net.nodes[2].srp.stats.wants_sent
    for number in range(200):
        net.send(2)
        net.run(0.001)
        for node in net.ids:
            net.nodes[node].srp.set_progress(number)
            net.pump(net.nodes[node])
        net.run(0.001)
    assert net.sent["token"] - before <= 3 * (0.4 / SHARE_DELAY + 2)
    assert net.nodes[2].srp.stats.wants_sent == wants


def test_after_a_burst_the_token_comes_to_rest() -> None:
    """After a burst, the token returns to its idle interval once all messages are stable."""
    net = ring_of(5)
    for _ in range(50):
        net.send(net.rng.choice(net.ids), 500, safe=True)
        net.run(0.0007)
    net.run(0.3)
    before = net.sent["token"]
    net.run(1.0)
    assert net.sent["token"] - before <= 5 * (1.0 / net.config.hold + 2)


def test_a_hung_disk_does_not_make_the_token_spin() -> None:
    """Even while one member's claim lags behind, the token's rests grow to `hold`."""
    net = ring_of(3)
    for node, value in ((1, 9), (2, 9), (3, 4)):
        net.nodes[node].srp.set_progress(value)
        net.pump(net.nodes[node])
    net.run(1.0)
    before = net.sent["token"]
    net.run(1.0)
    assert net.sent["token"] - before <= 3 * (1.0 / net.config.hold + 2)


def test_no_wants_in_the_first_round() -> None:
    """No wants are sent in the first round of a ring, in which the token does not rest."""
    net = Net(5, 1, delay=(0.002, 0.002))

    def watch(node: Node, event: object) -> None:
        if isinstance(event, ConfigurationChange):
            node.srp.submit(b"state")

    net.watch = watch
    net.start()
    net.run_until(lambda: net.has_formed(net.ids), 5.0)
    net.run(0.015)
    assert [node.srp.stats.wants_sent for node in net.alive()] == [0] * 5


def test_the_token_does_not_rest_while_others_have_a_backlog() -> None:
    """The token does not rest while other members have a backlog."""
    net = Net(5, 1, delay=(0.002, 0.002), config=dataclasses.replace(TotemConfig(), max_visit_bytes=1500))
    net.start()
    net.run_until(lambda: net.has_formed(net.ids), 5.0)
    net.run(0.5)
    rest_token_at(net, 2)
    before = sum(node.srp.stats.rests for node in net.alive())
    for _ in range(5):
        for node in net.ids:
            net.send(node, 1300)
    net.run_until(lambda: not any(node.srp.backlog_bytes for node in net.alive()))
    assert sum(node.srp.stats.rests for node in net.alive()) - before <= 1


def test_an_answer_needs_no_want() -> None:
    """The token keeps circulating for a while after a message, so that an answer needs no want."""
    net = ring_of(3)
    for number in range(60):
        net.send(net.ids[number % 3], 20)
        net.run(0.001)
    assert sum(node.srp.stats.wants_sent for node in net.alive()) <= 5


def test_the_token_waits_for_a_repeated_sender() -> None:
    """The token waits for the next message of a member that sends every few milliseconds.

    The others report that they have all messages, so the token circulates as rarely as on an idle ring.
    """
    net = ring_of(3)
    rest_token_at(net, 2)
    for _ in range(20):
        net.send(2)
        net.run(0.004)
    before, wants = net.sent["token"], net.nodes[2].srp.stats.wants_sent
    for _ in range(250):
        net.send(2)
        net.run(0.004)
    assert 3 * 1.0 / 0.080 * 0.8 <= net.sent["token"] - before <= 3 * 1.0 / 0.075 + 3
    assert net.nodes[2].srp.stats.wants_sent == wants


def test_one_message_causes_one_rotation() -> None:
    """A single message causes one rotation of the token."""
    net = ring_of(3)
    rest_token_at(net, 2)
    net.run(1.0)
    before = net.sent["token"]
    for _ in range(10):
        net.send(2)
        net.run(0.060)
    assert net.sent["token"] - before <= 3 * 11
