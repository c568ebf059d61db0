"""Tests the detection of a restored memory snapshot (transport/link/restore_detector.py)."""

from __future__ import annotations

from copy import copy
from random import Random

from tests.transport.link.net import up_net
from transport.events import RestoreSuspected
from transport.link.packets import PING, Ping
from transport.link.restore_detector import RestoreDetector


def exchange_pings(one: RestoreDetector, other: RestoreDetector, turns: int, both: bool = True) -> bool:
    """Let two detectors ping each other in turn. Return True if `one` detects that it was restored.

    both: `other` also receives the pings of `one`.
    """
    told = False
    for _ in range(turns):
        ping = one.next_ping_id()
        if both:
            assert not other.receive_ping_id(ping)
        told |= one.receive_ping_id(other.next_ping_id())
    return told


def test_a_restored_node_detects_it() -> None:
    """A restored node detects that it was restored within four pings from its peer, even if the peer drops its
    packets."""
    one, other = RestoreDetector(7), RestoreDetector(8)
    exchange_pings(one, other, 100)
    past = copy(one)
    exchange_pings(one, other, 20)
    assert exchange_pings(past, other, 8, both=False)


def test_the_peer_of_a_restored_node_detects_nothing() -> None:
    """The peer of a restored node does not consider itself restored."""
    one, other = RestoreDetector(7), RestoreDetector(8)
    exchange_pings(one, other, 100)
    past = copy(one)
    exchange_pings(one, other, 20)
    assert not any(other.receive_ping_id(past.next_ping_id()) for _ in range(19))


def test_faulty_networks_cause_no_false_detection() -> None:
    """Loss, delay, duplicates, reordering and restarts never cause a false detection."""
    random = Random(5)
    ends = [RestoreDetector(random.getrandbits(64)), RestoreDetector(random.getrandbits(64))]
    flying: list[tuple[int, int]] = []
    for _ in range(20_000):
        number = random.randrange(2)
        if random.random() < 0.002:
            ends[number] = RestoreDetector(random.getrandbits(64))
            flying = [(to, ping) for to, ping in flying if to != number]  # a new process has new sessions
        flying.append((1 - number, ends[number].next_ping_id()))
        if random.random() < 0.7:
            to, ping = flying.pop(random.randrange(len(flying)))
            assert not ends[to].receive_ping_id(ping)
            if random.random() < 0.1:
                flying.append((to, ping))
        if len(flying) > 30:
            flying.pop(0)


def test_links_report_each_detection() -> None:
    """The links report each detection as an event."""
    net = up_net()
    net.run(5.0)
    assert not net.events_of(1, RestoreSuspected) and not net.events_of(2, RestoreSuspected)
    memory = net.links[1]._paths[2, 0].restore_detector
    memory.highest_sent -= 20
    net.lost = lambda sender, receiver, link: sender == 1  # its counters were used before, so its packets are dropped
    net.run(1.0)
    assert {event for _, event in net.events_of(1, RestoreSuspected)} == {RestoreSuspected(2)}
    assert not net.events_of(2, RestoreSuspected)


def test_pings_without_counters_are_ignored() -> None:
    """Without the flag, the id of a ping means nothing to the detection."""
    net = up_net()
    for number in range(64):
        ping = Ping((100 + number) << 32 | 0xFFFFFF, True)
        net.links[1].receive(2, 0, ("10.0.0.2", 5405), ping.encode(), 42, net.now)
    net.run(0.001)
    assert not net.events_of(1, RestoreSuspected)
    assert next(send.payload[1] & 2 for _, _, send in net.log if send.payload[0] == PING)
