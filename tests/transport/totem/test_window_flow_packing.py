"""Tests the window, flow control and packing of a token visit."""

from __future__ import annotations

import random
from collections import deque

import pytest

from transport.config import TotemConfig
from transport.errors import QueueFull, TooLarge
from transport.ids import RingId
from transport.totem import flow
from transport.totem.messages import CONTINUES, CUT, RTR_MAX, SAFE, Token, pack_mcast
from transport.totem.packing import Backlog, Unpacker
from transport.totem.ring import Ring, merge_ranges
from transport.totem.stats import Stats
from transport.totem.window import SPAN, Window


def test_aru_stops_at_a_gap_and_goes_on_when_it_closes() -> None:
    """aru stops at a gap and advances when the gap is closed."""
    window = Window()
    assert [window.add(seq, b"x") for seq in (1, 3, 4)] == [True] * 3
    assert (window.aru, window.high) == (1, 4)
    assert window.gaps(6, 10) == [(2, 1), (5, 2)]
    assert window.add(2, b"x")
    assert window.aru == 4
    assert not window.add(3, b"x")


def test_window_is_bounded() -> None:
    """The window accepts at most SPAN messages above aru."""
    window = Window()
    assert not window.add(SPAN + 1, b"x")
    assert window.add(SPAN, b"x")
    assert len(window.gaps(1 << 40, 100)) <= 100


def test_release_takes_out_what_it_covers_and_never_beyond_aru() -> None:
    """release() deletes frames up to the given seq, but never beyond aru."""
    window = Window()
    for seq in (1, 2, 4):
        window.add(seq, b"ab")
    window.release(4)
    assert (window.released, window.get(2), window.get(4), window.bytes) == (2, None, b"ab", 2)
    assert not window.add(1, b"again")


def test_ranges_are_merged() -> None:
    """Overlapping requests are merged. Ranges too long for one request stay separate but do not overlap."""
    assert merge_ranges([(5, 2), (1, 1), (6, 3), (2, 1)]) == [(1, 2), (5, 4)]
    assert merge_ranges([(50_000, 60_000), (1, 60_000), (2, 9)]) == [(1, 60_000), (60_001, 49_999)]


def allowance(backlog: int = 10**9, others: int = 0, sent: int = 0, frames: int = 0, unstable: int = 0) -> int:
    config = TotemConfig(window_bytes=1000, max_visit_bytes=600)
    return flow.allowance(config, config.window_bytes, sent, others, backlog, frames, unstable, least=10)


def test_allowance_is_bytes_shared_by_backlog() -> None:
    """The allowance is in bytes and proportional to the backlog."""
    assert allowance() == 600  # the limit of one visit
    assert allowance(sent=700) == 300  # what is left of the rotation's window
    assert allowance(backlog=100, others=300) == 250  # a quarter of the window
    assert allowance(sent=5000) == 10  # at least one frame, so that no member starves
    assert allowance(frames=flow.UNSTABLE_FRAMES) == 0  # wait for a slow member
    assert allowance(unstable=4000) == 0


def next_body(backlog: Backlog, room: int) -> tuple[int, bytes] | None:
    """Return the flags and the whole body of the next multicast."""
    item = backlog.next_body(room)
    return None if item is None else (item[0], b"".join(item[1]))


def test_small_messages_share_a_frame() -> None:
    """Small messages are packed in order into one frame."""
    backlog = Backlog(10000, 5000)
    for i in range(5):
        backlog.push(bytes([i]) * 30, safe=False)
    flags, body = next_body(backlog, 100) or (0, b"")
    assert (flags, len(body)) == (0, 96)
    assert Unpacker().unpack(1, flags, body, 0) == [bytes([i]) * 30 for i in range(3)]


def test_safe_and_agreed_do_not_share_a_frame() -> None:
    """Safe and agreed messages are not packed together, because the flag applies to the whole frame."""
    backlog = Backlog(10000, 5000)
    backlog.push(b"a", safe=True)
    backlog.push(b"b", safe=False)
    assert [(backlog.next_body(100) or (9, b""))[0] for _ in range(2)] == [SAFE, 0]


def test_a_cut_message_is_sent_again_whole_after_rewind() -> None:
    """After rewind(), a partly sent message is sent again from its beginning."""
    backlog, unpacker = Backlog(10000, 5000), Unpacker()
    backlog.push(b"x" * 250, safe=False)
    flags, _ = backlog.next_body(100) or (0, b"")
    assert flags == CUT
    backlog.rewind()
    pieces = [next_body(backlog, 100) for _ in range(3)]
    got = [m for piece in pieces if piece for m in unpacker.unpack(1, piece[0], piece[1], 0)]
    assert got == [b"x" * 250]
    assert backlog.next_body(100) is None
    assert backlog.waiting == 0


def test_the_end_of_a_message_without_its_beginning_is_dropped() -> None:
    """The end of a message is dropped if its beginning was not received."""
    assert Unpacker().unpack(1, CONTINUES, b"\0\2xx\0\1y", 0) == [b"y"]


def test_limits_of_the_backlog() -> None:
    """push() raises QueueFull or TooLarge and queues nothing."""
    backlog = Backlog(limit=300, max_message=200)
    with pytest.raises(TooLarge, match="200"):
        backlog.push(b"x" * 201, safe=False)
    backlog.push(b"x" * 200, safe=False)
    with pytest.raises(QueueFull):
        backlog.push(b"x", safe=False)
    assert len(backlog) == 1


def test_any_messages_are_restored_unchanged() -> None:
    """Messages of any size are restored unchanged."""
    rng = random.Random(3)
    for _ in range(200):
        backlog, unpacker = Backlog(1 << 30, 1 << 20), Unpacker()
        sent = [rng.randbytes(rng.choice([0, 1, 30, 200, 1500, 70000])) for _ in range(rng.randint(1, 12))]
        for message in sent:
            border = rng.choice([len(message), rng.randint(0, len(message))])
            backlog.push(message[:border], rng.random() < 0.3, memoryview(message)[border:])
        got: list[bytes] = []
        while (item := next_body(backlog, room := rng.choice([10, 60, 1300, 66000]))) is not None:
            assert len(item[1]) <= room
            if (completed := backlog.take_completed()) is not None:
                assert b"".join(completed) == sent[len(got)]
            got += unpacker.unpack(7, item[0], item[1], 0)
        assert got == sent


def test_a_malformed_body_gives_the_messages_before_the_damage() -> None:
    """A malformed body yields the messages before the damage."""
    unpacker = Unpacker()
    assert unpacker.unpack(1, 0, b"\0\1a\0\\9b", 0) == [b"a"]
    assert unpacker.malformed == 1


def test_requests_never_exceed_the_limit_of_a_token() -> None:
    """The merged requests of several members never exceed the limit of a token.

    Otherwise, all members would reject the token until it counted as lost.
    """
    ring = Ring(2, RingId(5, 1, 7), (1, 2, 3), TotemConfig(), 1400, deque(), Stats(), 1.0)
    for seq in range(2, 800, 2):
        assert ring.receive_mcast(seq, pack_mcast(ring.wire_id, seq, 1, 0, b"x"))

    def visit(token_seq: int, rtr: list[tuple[int, int]], now: float) -> Token:
        token = Token(ring.ring_id, token_seq, 799, 0, 0, 0, 0, 0, 0, 0, [0, 0, 0], [None] * 3, rtr)
        assert ring.accept_token(token, now)
        ring.start_visit(now)
        ring.forward_token(0, now)
        return Token.decode(ring.resend_frame)

    assert len(visit(2, [], 1.001).rtr) == RTR_MAX  # what this member lacks
    assert len(visit(5, [(1, 799)], 1.002).rtr) == RTR_MAX  # requested a moment ago, so not repeated


def test_large_multicasts_until_a_loss() -> None:
    """A long backlog is sent in large multicasts, but in small ones after a loss."""
    ring = Ring(1, RingId(9, 1, 1), (1, 2, 3), TotemConfig(), 1000, deque(), Stats(), 0.0)
    backlog = Backlog(1 << 30, 1 << 20)
    for _ in range(5000):
        backlog.push(bytes(400), False)

    def visit(rtr: list[tuple[int, int]]) -> int:
        """Return the size in bytes of the first multicast in a visit whose token contains these requests."""
        token = ring.first_token()
        token.token_seq, token.seq, token.arus = ring.token_seq + 3, ring.seq, [ring.seq] * 3
        token.rtr = rtr
        ring.arrived = token
        ring.start_visit(0.0)
        ring.multicast(backlog)
        size = len(ring.fresh[0])
        ring.flush()
        return size

    sizes = [visit([]) for _ in range(6)]
    assert sizes[-1] > 15_000
    assert sizes == sorted(sizes)
    assert visit([(ring.seq, 1)]) <= 1000


def test_a_slow_rotation_reduces_the_window() -> None:
    """A slow rotation reduces the window, so that the token of a large ring does not count as lost."""
    config = TotemConfig(token=0.6, window_bytes=1_000_000)
    assert flow.next_window(config, 2, 1_000_000, 1_000_000, 0.05) == 1_000_000
    assert flow.next_window(config, 2, 1_000_000, 1_000_000, 0.4) == 250_000  # the amount that takes 0.1 s
    assert flow.next_window(config, 2, 250_000, 250_000, 0.02) == 500_000  # the network became faster
    assert flow.next_window(config, 2, 1_000_000, 0, 0.3) == 15_625  # a member was delayed
    assert flow.next_window(config, 2, 15_625, 0, 0.001) == 262_144  # after one fast rotation, the window grows again
    assert flow.next_window(config, 63, 15_625, 0, 0.001) == 15_625  # a large ring starts with less
    smaller = TotemConfig(token=0.6, window_bytes=100_000)
    assert flow.next_window(smaller, 2, 1_000_000, 0, 0.001) == 100_000
