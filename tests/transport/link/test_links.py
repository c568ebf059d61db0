"""Tests the evidence that brings paths up and takes them down, and that forged evidence has no effect."""

from __future__ import annotations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.transport.link.net import RING, Net, address, changes, up_net
from transport.events import Beat, PathChange
from transport.ids import NO_RING
from transport.link.events import ReachabilityChange
from transport.link.packets import Ping, Pong
from transport.link.reasons import REFUSED, PathCode, PathReason

INTERVAL, TIMEOUT = 0.100, 0.300  # LinkConfig's defaults


# ---- up


def test_a_path_comes_up_after_pong_count_pongs() -> None:
    """A path comes up after pong_count pongs in a row, within a few ping intervals."""
    net = Net()
    net.run(INTERVAL * 2.5)
    assert net.links[1].reachable() == {2} and net.links[2].reachable() == {1}
    pongs = [when for when, node, send in net.log if node == 2 and send.payload[0] == 2]
    assert len([when for when in pongs if when < net.events_of(1, PathChange)[0][0]]) == 2
    ((_, change),) = net.events_of(1, ReachabilityChange)
    assert change == ReachabilityChange(2, True, "answered", False, frozenset({2}))


def test_nothing_is_up_without_answers() -> None:
    """Without pongs there is no route, but pings continue."""
    net = Net(links=2)
    net.lost = lambda sender, receiver, link: True
    net.run(30.0)
    assert net.links[1].route(2, False) == net.links[1].route(2, True) == []
    last = [when for when, node, _ in net.log if node == 1][-1]
    assert net.now - last <= 0.25 + 1e-6
    assert {row.state for row in net.links[1].path_rows()} == {"down"}


def test_unexpected_and_repeated_pongs_are_ignored() -> None:
    """A pong that matches no ping in flight is counted and ignored."""
    net = Net()
    links = net.links[1]
    net.start(1)
    ping = Ping(int.from_bytes(net.log[0][2].payload[2:10], "big"), False)
    for number in (ping.id + 99, ping.id, ping.id):
        links.receive(2, 0, address(2, 0), Pong(number, RING).encode(), 56, net.now + 0.001)
    assert links.stats.pongs_ignored == 2
    assert isinstance(links.next_event(), Beat) and links.next_event() is None


def test_a_late_pong_proves_nothing() -> None:
    """A pong that is read more than ping_timeout after its ping is ignored."""
    net = Net()
    links = net.links[1]
    net.start(1)
    number = int.from_bytes(net.log[0][2].payload[2:10], "big")
    links.receive(2, 0, address(2, 0), Pong(number, RING, awake=25.0).encode(), 56, net.now + TIMEOUT + 0.01)
    assert links.stats.pongs_ignored == 1 and links.next_event() is None
    assert net.row(1, 2, 0).latency_s is None


def test_a_pong_gives_a_beat() -> None:
    """A pong creates a Beat with the send time of its ping, unless the peer supports no ring (Q4)."""
    net = up_net()
    (when, beat) = net.events_of(1, Beat)[-1]
    assert isinstance(beat, Beat) and beat.ring_id == RING and 0 < when - beat.sent_at < 0.001
    net.links[2].pong_ring_id = lambda peer, now: NO_RING
    count = len(net.events_of(1, Beat))
    net.run(1.0)
    assert len(net.events_of(1, Beat)) <= count + 1


@settings(max_examples=25, deadline=None)
@given(seed=st.integers(0, 2**32), forth=st.floats(0, 1), back=st.floats(0, 1))
def test_random_loss_never_brings_a_path_up_without_pongs_both_ways(seed: int, forth: float, back: float) -> None:
    """Under random loss, a path is up only if pings in both directions were answered recently."""
    net = Net(seed=seed)
    net.lost = lambda sender, receiver, link: net.random.random() < (forth if sender == 1 else back)
    for _ in range(60):
        net.run(0.05)
        for node in (1, 2):
            path = net.links[node]._paths[3 - node, 0]
            if path.up:
                assert net.now - path.answered_ping_at <= TIMEOUT + 2 * INTERVAL and path.peer_receives
    if forth == 1.0 or back == 1.0:
        assert not net.events_of(1, PathChange) and not net.events_of(2, PathChange)


def test_a_new_session_is_pinged_at_once() -> None:
    """A requested ping is sent at once instead of at the next interval."""
    net = up_net()
    net.run(0.05)
    before = net.sent
    net.links[1].ping_now(2, net.now)
    net.run(0.001)
    assert net.sent > before


# ---- down


@pytest.mark.parametrize("link", [0, 1])
def test_a_silent_path_is_down_within_timeout_and_interval(link: int) -> None:
    """A path without answers goes down after ping_timeout, whether it is active (0) or in reserve (1)."""
    for phase in range(7):
        net = up_net(links=2)
        net.run(phase * 0.031)
        cut = net.now
        net.lost = lambda sender, receiver, k: k == link
        net.run(1.0)
        for node in (1, 2):
            ((when, change),) = [(w, e) for w, e in net.events_of(node, PathChange) if w > cut]
            assert (change.link, change.up) == (link, False)  # type: ignore[union-attr]
            assert when - cut <= TIMEOUT + INTERVAL + 0.001
            assert net.links[node].route(3 - node, False)[0][0] == 1 - link
        assert net.links[1].reachable() == {2}


def test_a_single_lost_ping_takes_no_path_down() -> None:
    """A single lost ping takes down neither the active path nor the one in reserve."""
    net = up_net(links=2)
    for _ in range(20):
        dropped: set[tuple[int, int, int]] = set()

        def once(sender: int, receiver: int, link: int, dropped: set[tuple[int, int, int]] = dropped) -> bool:
            key = (sender, receiver, link)
            return key not in dropped and not dropped.add(key)

        net.lost = once
        net.run(0.5)
    assert all(up for _, _, up in changes(net, 1))


def test_one_way_loss_takes_both_ends_down() -> None:
    """If one direction fails, both ends take the path down, and the reason names only that direction."""
    net = up_net()
    net.lost = lambda sender, receiver, link: sender == 1
    net.run(2.0)
    assert net.row(1, 2, 0).reason == "n2 does not receive this node's packets on link 0"
    assert not net.up(1, 2, 0) and not net.up(2, 1, 0)
    assert "n1" not in (net.row(2, 1, 0).reason or "")


def test_a_peer_is_unreachable_when_its_last_path_is_down() -> None:
    """A peer is reported as unreachable when its last path goes down."""
    net = up_net(nodes=3, links=2)
    net.lost = lambda sender, receiver, link: 3 in (sender, receiver)
    net.run(1.0)
    (_, change) = net.events_of(1, ReachabilityChange)[-1]
    assert change == ReachabilityChange(3, False, "no response", False, frozenset({2}))
    assert net.links[1].reachable() == {2}


def test_a_refusal_confirmed_by_a_ping_is_down_soon() -> None:
    """After a refusal, the path goes down as soon as the ping sent to check it is refused too."""
    net = up_net()
    links = net.links[1]
    net.paused = {2}
    start = net.now
    links.on_refused(2, 0, net.now, REFUSED)
    assert net.up(1, 2, 0)
    net.run(0.001)
    links.on_refused(2, 0, net.now, REFUSED)
    net.run(0.05)
    (when, change) = net.events_of(1, ReachabilityChange)[-1]
    assert not net.up(1, 2, 0) and when - start < 0.03
    assert change == ReachabilityChange(2, False, "refused: no process is listening on that port", True, frozenset())


def test_an_outdated_reason_is_replaced() -> None:
    """A path that is down is no longer reported as refused once refusals stop."""
    net = up_net()
    net.paused = {2}
    refused = "refused: no process is listening on that port"
    for _ in range(8):
        net.links[1].on_refused(2, 0, net.now, REFUSED)
        net.run(1.0)
    assert net.links[1].path_rows()[0].reason == refused
    net.run(5.0)
    assert net.links[1].path_rows()[0].reason == "no response"


def test_a_refusal_on_one_path_pings_the_others() -> None:
    """A refusal on one path makes the node ping the peer's other paths at once."""
    net = up_net(links=2)
    net.run(0.01)
    before = net.sent
    net.links[1].on_refused(2, 0, net.now)
    net.run(0.0001)
    asked = [send.link for when, node, send in net.log[before:] if node == 1 and send.payload[0] == 1]
    assert asked == [0, 1]


def test_forged_refusals_do_not_take_a_path_down() -> None:
    """Refusals do not take a path down while its pings are answered."""
    net = up_net()
    for _ in range(100):
        net.links[1].on_refused(2, 0, net.now)
        net.run(0.01)
    assert all(up for _, _, up in changes(net, 1))


def test_a_flood_of_forged_refusals_cuts_no_path_and_costs_few_pings() -> None:
    """A flood of forged ICMP refusals neither takes a path down nor keeps one down, and causes few pings (X1)."""
    net = Net()
    before = net.sent
    for _ in range(20_000):
        net.links[1].on_refused(2, 0, net.now)
        net.run(0.0001)
    assert [up for _, _, up in changes(net, 1)] == [True]
    assert net.sent - before < 600


def test_a_missing_route_takes_the_path_down_at_once() -> None:
    """A path goes down at once if the local kernel has no route."""
    net = up_net()
    net.links[1].on_refused(
        2, 0, net.now, PathReason(PathCode.UNREACHABLE, "unreachable: network is unreachable"), sure=True
    )
    assert net.row(1, 2, 0).reason == "unreachable: network is unreachable"
    assert net.links[1].route(2, True) == []


def test_paths_survive_a_pause_of_this_process() -> None:
    """After this process has been paused, only new pings count as evidence."""
    net = up_net()
    net.paused = {1}
    net.run(0.4)
    net.paused = set()
    net.run(0.01)
    assert changes(net, 1) == [(2, 0, True)]
    assert net.links[1].reachable() == {2}
    net.run(0.2)
    assert net.up(2, 1, 0), "the other side gets its answers in a row from the pings that waited"
    net.paused = {1}
    net.run(5.0)
    net.lost = lambda sender, receiver, link: True
    net.paused = set()
    net.run(TIMEOUT + INTERVAL)
    assert not net.up(1, 2, 0), "datagrams that waited in the socket do not keep a path up"


# ---- messages from peers


@given(st.binary(max_size=50))
def test_hostile_payloads_are_counted(payload: bytes) -> None:
    """Invalid link messages are counted and raise nothing."""
    net = Net()
    links = net.links[1]
    links.receive(2, 0, address(2, 0), payload, len(payload) + 32, net.now)
    links.receive(9, 5, address(2, 0), payload, len(payload) + 32, net.now)
    assert links.stats.strays == 1


def test_a_flood_of_pings_is_bounded() -> None:
    """The queue of answers is bounded."""
    net = Net()
    for number in range(5000):
        net.links[1].receive(2, 0, address(2, 0), Ping(number, True).encode(), 42, net.now)
    answers = 0
    while net.links[1].poll_transmit(net.now) is not None:
        answers += 1
    assert answers <= 1024 and net.links[1].stats.overflow >= 5000 - 1024
