"""Tests an operational ring: progress, safe delivery, flow control, lost messages and faulty members."""

from __future__ import annotations

import dataclasses
import random
from collections import deque
from copy import copy

import pytest

from tests.transport.totem.evs import check
from tests.transport.totem.net import HOP, Net, arrivals, rest_token_at, ring_of
from tests.transport.totem.node import Node
from transport.config import TotemConfig
from transport.errors import QueueFull, Refused, TooLarge
from transport.events import Beat, Delivery, Progress
from transport.ids import RingId
from transport.totem.messages import MCAST, TOKEN, Token, pack_mcast, pack_ring
from transport.totem.operational import REST_WINDOWS, SHARE_DELAY
from transport.totem.ring import Ring
from transport.totem.stats import Stats


def test_beats_contain_the_send_time() -> None:
    """A returning token causes a Beat for all other members, with the time at which it was sent."""
    net = ring_of(3)
    beats: list[tuple[float, Beat]] = []

    def watch(node: Node, event: object) -> None:
        if isinstance(event, Beat) and node.id == 2:
            beats.append((net.now, event))

    net.watch = watch
    net.run(2.0)
    assert {beat.peers for _, beat in beats} == {(1, 3)}
    assert all(0 < now - beat.sent_at <= net.config.token / 8 + 4 * HOP for now, beat in beats)


def test_a_token_lost_once_costs_a_retransmission() -> None:
    """A lost token is resent, and no member gathers."""
    net = ring_of(3)
    lost: list[int] = []
    net.drop = lambda a, b, kind, frame: kind == "token" and not lost and not lost.append(b)  # type: ignore[func-returns-value]
    before = net.nodes[1].srp.ring_id
    net.run(1.0)
    assert lost
    assert net.nodes[1].srp.ring_id == before
    assert 1 <= sum(node.srp.stats.tokens_resent for node in net.alive()) <= 3  # resent by up to three members
    assert sum(node.srp.stats.tokens for node in net.alive()) > 20


def test_safe_waits_until_every_member_has_it() -> None:
    """A safe message and all later ones are held until all members are known to have it (E13)."""
    net = ring_of(3)
    rest_token_at(net, 2)
    at = arrivals(net)
    net.drop = lambda a, b, kind, frame: kind == "mcast" and b == 3
    safe, agreed = net.send(2, safe=True), net.send(2)
    assert safe is not None and agreed is not None
    net.run(0.3)
    assert not at
    net.drop = None
    net.run(0.3)
    assert {(node, payload) for node, payload in at} == {(n, p) for n in net.ids for p in (safe, agreed)}


def test_claims_end_with_their_ring() -> None:
    """A new ring starts without claims."""
    net = ring_of(3)
    for node in net.ids:
        net.nodes[node].srp.set_progress(7)
        net.pump(net.nodes[node])
    net.run(0.1)
    net.leave(3)
    net.run_until(lambda: net.has_formed([1, 2]))
    seen: list[Progress] = []
    net.watch = lambda node, event: seen.append(event) if isinstance(event, Progress) else None
    net.run(0.3)
    assert seen == []


@pytest.mark.slow
def test_a_long_backlog_is_sent_behind_the_token() -> None:
    """With a long backlog, some multicasts follow the token, and none are requested needlessly."""
    net = ring_of(3)
    for _ in range(2000):
        for node in net.ids:
            net.send(node, 1200)
    net.run_until(net.all_delivered, 5.0)
    stats = [node.srp.stats for node in net.alive()]
    assert min(s.accelerated for s in stats) > 20  # 16 datagrams each
    assert sum(s.asked for s in stats) == 0
    check(net.traces)


@pytest.mark.parametrize(("nodes", "size"), [(3, 8000), (10, 20)], ids=["large", "many members"])
def test_multicasts_with_many_copies_are_sent_behind_the_token(nodes: int, size: int) -> None:
    """A multicast with many copies is sent after the token, so that the next member can send at the same time."""
    net = ring_of(nodes)
    for _ in range(10):
        for node in net.ids:
            net.send(node, size)
        net.run(0.001)
    assert all(node.srp.stats.accelerated for node in net.alive())


def large_messages_at_once(net: Net, count: int) -> list[bool]:
    """Send large messages from node 2, one at a time. Return for each whether its sender delivered it at once."""
    at, at_once = arrivals(net), []
    for _ in range(count):
        payload = net.send(2, 200_000)
        at_once.append((2, payload) in at)
        while not all((node, payload) in at for node in net.ids):
            net.run(HOP)
        net.run(3 * HOP)
    return at_once


def test_reported_messages_make_room_for_more_in_the_same_rest() -> None:
    """A visit has room for only one of these messages, but the sender need not wait for a round of the token."""
    net = ring_of(3)
    rest_token_at(net, 2)
    assert all(large_messages_at_once(net, 10))
    check(net.traces)


def test_a_sender_of_large_messages_lets_the_others_release_them() -> None:
    """The token still makes a round after REST_WINDOWS, although the holder knows that all members have everything."""
    net = ring_of(3)
    rest_token_at(net, 2)
    stats, config = net.nodes[1].srp.stats, net.config
    before, start = stats.tokens, net.now
    large_messages_at_once(net, 3 * REST_WINDOWS * config.window_bytes // 200_000)
    assert net.now - start < config.hold
    assert stats.tokens - before >= 2


def test_large_messages_arrive_if_all_reports_are_lost() -> None:
    """The sender then waits for the token."""
    net = ring_of(3)
    rest_token_at(net, 2)
    net.drop = lambda a, b, kind, frame: kind == "progress"
    assert not all(large_messages_at_once(net, 10))
    check(net.traces)


def test_a_lost_message_is_resent_although_others_follow_it() -> None:
    """A lost message is resent quickly, even if other messages follow it."""
    net = ring_of(3)
    rest_token_at(net, 2)
    for _ in range(20):
        net.send(2)
        net.run(0.002)
    net.loss = 1.0
    net.send(2)
    net.run(HOP / 2)
    net.loss, lost_at = 0.0, net.now
    at = arrivals(net)
    for _ in range(30):
        net.send(2)
        net.run(0.002)
    assert len({node for node, _ in at}) == 3
    assert min(when for (node, _), when in at.items() if node == 1) - lost_at < SHARE_DELAY + 0.004


def test_a_short_backlog_is_sent_before_the_token() -> None:
    """A short backlog is sent before the token, because sending it later would only delay stability."""
    net = ring_of(3)
    for _ in range(100):
        net.send(net.rng.choice(net.ids), 600)
        net.run(0.001)
    assert sum(node.srp.stats.accelerated for node in net.alive()) == 0


def test_loss_is_repaired_without_storms() -> None:
    """With 10% loss every message arrives, and the number of requests stays close to the number of losses."""
    net = ring_of(3, loss=0.0)
    net.loss = 0.10
    for _ in range(300):
        net.send(net.rng.choice(net.ids), 1200)
        net.run(0.002)
    net.loss = 0.0
    net.run_until(net.all_delivered, 5.0)
    stats = [node.srp.stats for node in net.alive()]
    sent = sum(s.mcasts_sent for s in stats)
    assert sum(s.answered for s in stats) < 0.8 * sent
    check(net.traces)


def test_members_share_the_window_by_backlog() -> None:
    """Three senders with the same backlog progress at the same rate."""
    config = dataclasses.replace(TotemConfig(), window_bytes=60_000, max_visit_bytes=50_000)
    net = ring_of(3, config=config)
    for _ in range(400):
        for node in net.ids:
            net.send(node, 1200)
    net.run(0.008)
    sent = [node.srp.stats.bytes_sent for node in net.alive()]
    assert min(sent) > 0.6 * max(sent) > 0
    net.run_until(net.all_delivered, 5.0)


@pytest.mark.slow
def test_a_slow_member_is_reported_and_limits_the_senders() -> None:
    """A slow member's lag is reported, and the memory that the others use because of it is limited."""
    config = dataclasses.replace(TotemConfig(), window_bytes=100_000, max_visit_bytes=50_000)
    net = ring_of(3, config=config)
    net.drop = lambda a, b, kind, frame: kind == "mcast" and b == 3
    for _ in range(2000):
        net.send(1, 1200)
    net.run(0.5)
    srp = net.nodes[1].srp
    assert srp.lag(3) > 100
    assert srp.lag(2) <= srp.lag(3)
    installed = srp._membership.installed
    assert installed is not None and installed.ring.window.bytes <= 6 * config.window_bytes
    net.drop = None
    net.run_until(net.all_delivered, 5.0)
    check(net.traces)


def test_errors_of_submit() -> None:
    """submit raises QueueFull, TooLarge, or Refused after leave()."""
    config = dataclasses.replace(TotemConfig(), queue_bytes=10_000, max_message=6_000)
    net = Net(2, 1, config=config)
    net.start([1])
    srp = net.nodes[1].srp
    with pytest.raises(TooLarge):
        srp.submit(b"x" * 6001)
    srp.submit(b"x" * 6000)
    with pytest.raises(QueueFull):
        srp.submit(b"x" * 6000)
    srp.leave(net.now)
    with pytest.raises(Refused):
        srp.submit(b"x")


def test_large_messages_arrive_whole() -> None:
    """Messages of any size up to max_message arrive whole."""
    net = ring_of(3)
    payload = net.send(1, 900_000)
    net.run_until(net.all_delivered, 5.0)
    assert all([e.payload for e in node.trace.events if isinstance(e, Delivery)] == [payload] for node in net.alive())


def test_a_ring_of_one_delivers_to_itself() -> None:
    """A ring with a single member delivers its messages."""
    net = Net(1, 1)
    net.start()
    net.run_until(lambda: net.has_formed([1]), 2.0)
    sent = [net.send(1, size, safe=True) for size in (10, 5000, 300_000) for _ in range(5)]
    net.run(0.1)
    assert [e.payload for e in net.nodes[1].trace.events if isinstance(e, Delivery)] == sent
    check(net.traces)


def test_arbitrary_frames_raise_nothing() -> None:
    """Random, truncated, changed and repeated frames never raise an exception."""
    net = ring_of(3)
    rng = random.Random(5)
    seen: list[bytes] = []
    net.drop = lambda a, b, kind, frame: bool(frame and seen.append(frame))  # type: ignore[func-returns-value]
    for _ in range(100):
        net.send(rng.choice(net.ids), rng.choice([10, 3000]))
        net.run(0.001)
    net.crash(3)
    net.boot(3)
    net.run(1.5)
    net.drop = None
    victim = net.nodes[1]
    for _ in range(4000):
        frame = bytearray(rng.choice(seen))
        for _ in range(rng.choice([0, 1, 1, 3])):
            frame[rng.randrange(len(frame))] = rng.randrange(256)
        data = bytes(frame[: rng.choice([len(frame), len(frame), rng.randrange(len(frame) + 1)])])
        victim.srp.receive(rng.choice([2, 3, 9]), data, net.now)
        victim.srp.receive_progress(2, data[1:], net.now)
        net.pump(victim)
        net.run(0.0001)
    assert victim.srp.stats.malformed > 100


def test_tokens_and_multicasts_of_another_ring_are_counted_and_dropped() -> None:
    """Tokens and multicasts of another ring are counted and dropped."""
    net = ring_of(2)
    srp = net.nodes[1].srp
    old = srp.ring_id._replace(incarnation=1)
    before = dataclasses.replace(srp.stats)
    token = Token(old, 10**6, 10**6, 0, 0, 0, 0, 0, 0, 0, [0, 0], [None, None])
    assert token.encode()[0] == TOKEN
    srp.receive(2, token.encode(), net.now)
    frame = pack_mcast(pack_ring(old), 1, 2, 0, b"\0\1x")
    assert frame[0] == MCAST
    srp.receive(2, frame, net.now)
    assert srp.stats.tokens_ignored == before.tokens_ignored + 1
    assert srp.stats.foreign == before.foreign + 1
    assert srp.phase == "operational"


def test_a_token_copied_to_another_member_is_ignored() -> None:
    """A token copied to the wrong member is ignored, so that there is never a second token (O1, X1)."""
    net = Net(5, 1)

    def copy(source: int, to: int, kind: str, frame: bytes) -> bool:
        for other in net.ids if kind in ("token", "commit") else ():
            if other not in (source, to):
                net.at(net.now + HOP, lambda other=other: net._deliver(other, "frame", source, frame))
        return False

    net.drop = copy
    net.start()
    net.run_until(lambda: net.has_formed(net.ids), 5.0)
    rings = net.nodes[1].srp.stats.rings
    for i in range(100):
        net.send(1 + i % 5)
        net.run(0.003)
    net.run(1.0)
    assert net.has_formed(net.ids) and net.all_delivered() and net.nodes[1].srp.stats.rings == rings
    assert check(net.traces) >= 500


def test_a_token_that_skipped_this_member_is_ignored() -> None:
    """A token that has skipped this member for a whole round is ignored.

    A machine restored from a memory snapshot receives such tokens.
    """
    rings = [Ring(me, RingId(4, 1), (1, 2), TotemConfig(), 1400, deque(), Stats(), 0.0) for me in (1, 2)]
    first, second = rings
    past = copy(second)
    assert first.accept_token(first.first_token(), 0.1)
    first.start_visit(0.1)
    first.forward_token(0, 0.1)
    for now in (0.2, 0.3):
        assert second.accept_token(Token.decode(first.resend_frame), now)
        second.start_visit(now)
        second.forward_token(0, now)
        assert first.accept_token(Token.decode(second.resend_frame), now)
        first.start_visit(now)
        first.forward_token(0, now)
    assert second.accept_token(Token.decode(first.resend_frame), 0.4)
    assert not past.accept_token(Token.decode(first.resend_frame), 0.4)
