"""Tests reordered, duplicated, lost and contradictory fragments, and their memory limit.

See docs/internals/link-protocol.md.
"""

from __future__ import annotations

import random
import struct

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from transport.errors import TooLarge
from transport.link.fragments import (
    MAX_FRAME,
    MAX_PARTIAL_BYTES,
    MAX_PARTIAL_FRAMES,
    TIMEOUT,
    Fragmenter,
    Reassembler,
    budget_of,
)

BUDGET = budget_of(1172)  # the smallest path: an IPv4 packet of 1200 bytes


def frame_of(size: int, seed: int = 1) -> bytes:
    return random.Random(seed).randbytes(size)


def test_a_frame_within_the_budget_goes_whole() -> None:
    """A frame within the budget is sent in one datagram, preceded by a single byte."""
    frame = frame_of(BUDGET)
    assert Fragmenter().split(frame, BUDGET) == [b"\0" + frame]
    assert Reassembler().receive(1, b"\0" + frame, 0.0) == frame


def test_golden_fragment_header() -> None:
    """A fragment has the header documented in docs/internals/link-protocol.md."""
    first, second = Fragmenter(0x01020304).split(frame_of(BUDGET + 1), BUDGET)
    assert first[:13].hex() == "01" + "01020304" + "0000" + "0002" + f"{BUDGET + 1:08x}"
    assert second[:13].hex() == "01" + "01020304" + "0001" + "0002" + f"{BUDGET + 1:08x}"


def test_an_oversized_frame_is_refused() -> None:
    """A frame above 256 KiB is refused."""
    assert len(Fragmenter().split(bytes(MAX_FRAME), BUDGET)) < 300
    with pytest.raises(TooLarge):
        Fragmenter().split(bytes(MAX_FRAME + 1), BUDGET)


@settings(max_examples=60, deadline=None)
@given(
    sizes=st.lists(st.integers(1, 40_000), min_size=1, max_size=6),
    budget=st.integers(BUDGET, budget_of(8972)),
    seed=st.integers(0, 2**32),
)
def test_any_order_with_duplicates_gives_each_frame_once(sizes: list[int], budget: int, seed: int) -> None:
    """Interleaved, duplicated and reordered fragments yield each frame once and unchanged."""
    rng = random.Random(seed)
    frames = [rng.randbytes(size) for size in sizes]
    cutter = Fragmenter(0xFFFFFFFE)  # the id wraps
    pieces = [piece for frame in frames for piece in cutter.split(frame, budget)]
    assert all(len(piece) <= budget + 1 for piece in pieces)
    doubled = pieces + [piece for piece in pieces if piece[0] == 1]
    rng.shuffle(doubled)
    joiner = Reassembler()
    rejoined = [frame for piece in doubled if (frame := joiner.receive(3, piece, 1.0)) is not None]
    assert sorted(rejoined) == sorted(frames)
    assert joiner.bytes_held(3) == 0


@pytest.mark.slow
@settings(max_examples=12, deadline=None)
@given(seed=st.integers(0, 2**32), loss=st.floats(0.0, 0.5))
def test_loss_never_gives_a_wrong_frame_nor_unbounded_memory(seed: int, loss: float) -> None:
    """With lost fragments, every completed frame is one that was sent, and memory stays within its limit."""
    rng = random.Random(seed)
    cutter, joiner = Fragmenter(), Reassembler()
    now, sent = 0.0, set()
    for _ in range(150):
        frame = rng.randbytes(rng.randint(1, 60_000))
        sent.add(frame)
        for piece in cutter.split(frame, BUDGET):
            now += 0.0001
            if rng.random() < loss:
                continue
            got = joiner.receive(1, piece, now)
            assert got is None or got in sent
            assert joiner.bytes_held(1) <= MAX_PARTIAL_BYTES


@settings(max_examples=12, deadline=None)
@given(seed=st.integers(0, 2**32), loss=st.floats(0.0, 0.3))
def test_fragments_of_different_senders_are_not_mixed(seed: int, loss: float) -> None:
    """Fragments of different senders with the same ids and sizes are never mixed (O2)."""
    rng = random.Random(seed)
    cutters, joiner = {sender: Fragmenter(7) for sender in (1, 2, 3)}, Reassembler()
    for size in rng.choices((3000, 5000, 9000), k=30):
        pieces = [
            (sender, piece) for sender in cutters for piece in cutters[sender].split(bytes([sender]) * size, BUDGET)
        ]
        rng.shuffle(pieces)
        for sender, piece in pieces:
            if rng.random() >= loss:
                assert joiner.receive(sender, piece, 1.0) in (None, bytes([sender]) * size)


@given(st.lists(st.binary(max_size=40) | st.binary(max_size=1200).map(lambda b: b"\x01" + b), max_size=20))
def test_any_bytes_are_harmless(plaintexts: list[bytes]) -> None:
    """Arbitrary bytes from an authentic sender raise nothing and cannot exceed the memory limit."""
    joiner = Reassembler()
    for plaintext in plaintexts:
        joiner.receive(1, plaintext, 0.0)
    assert joiner.bytes_held(1) <= MAX_PARTIAL_BYTES


def test_contradicting_headers_are_counted() -> None:
    """Two fragments with the same id but a different count or total are counted as malformed."""
    joiner = Reassembler()
    a = Fragmenter(7).split(frame_of(5000), BUDGET)
    b = Fragmenter(7).split(frame_of(9000), BUDGET)
    joiner.receive(1, a[0], 0.0)
    assert joiner.receive(1, b[1], 0.0) is None
    assert joiner.stats.malformed == 1
    assert [joiner.receive(1, piece, 0.0) for piece in a[1:]][-1] == frame_of(5000)


@pytest.mark.parametrize(
    ("index", "count", "total", "length"),
    [
        (0, 0, 5000, 1000),  # no pieces
        (0, 1, 1000, 1000),  # a whole frame is not a fragment
        (5, 5, 5000, 1000),  # index beyond
        (0, 5, 5000, 999),  # a piece of the wrong size
        (0, 600, 5000, 9),  # pieces too small
        (0, 3, MAX_FRAME + 1, 87382),  # too large
        (0, 65535, 4294967295, 65538),
    ],
)
def test_inconsistent_fragments_are_counted(index: int, count: int, total: int, length: int) -> None:
    """A fragment with an inconsistent header is counted and not stored."""
    joiner = Reassembler()
    assert joiner.receive(1, struct.pack("!BIHHI", 1, 9, index, count, total) + bytes(length), 0.0) is None
    assert joiner.stats.malformed == 1 and joiner.bytes_held(1) == 0


def test_the_oldest_frame_makes_room() -> None:
    """At most 64 incomplete frames are kept for each sender, and one sender cannot push out another's frames."""
    joiner = Reassembler()
    cuts = [Fragmenter(i).split(frame_of(3000, i), BUDGET) for i in range(MAX_PARTIAL_FRAMES + 1)]
    joiner.receive(2, cuts[0][0], 0.0)
    for cut in cuts:
        joiner.receive(1, cut[0], 0.0)
    assert joiner.stats.dropped == 1
    assert [joiner.receive(1, piece, 0.0) for piece in cuts[-1][1:]][-1] == frame_of(3000, MAX_PARTIAL_FRAMES)
    assert [joiner.receive(1, piece, 0.0) for piece in cuts[0][1:]] == [None, None]
    assert [joiner.receive(2, piece, 0.0) for piece in cuts[0][1:]][-1] == frame_of(3000, 0)


def test_a_resent_frame_completes_earlier_fragments() -> None:
    """If only some fragments of a frame arrive, the fragments of the resent frame complete it."""
    frame, cutter, joiner = frame_of(20_000), Fragmenter(), Reassembler()
    first, again = (cutter.split(frame, BUDGET, b"ring 5, number 7") for _ in range(2))
    other = cutter.split(frame, BUDGET, b"ring 5, number 8")
    assert first == again != other
    assert [joiner.receive(1, piece, 0.0) for piece in first[::2]] == [None] * len(first[::2])
    assert [joiner.receive(1, piece, 0.1) for piece in again[1::2]][-1] == frame


def test_a_completed_frame_can_be_received_again() -> None:
    """A completed frame that the ring had no room for can be received again when it is resent."""
    frame, cutter, joiner = frame_of(20_000), Fragmenter(), Reassembler()
    came = 0
    for _ in range(9):
        came += sum(
            joiner.receive(1, piece, 0.0) == frame for piece in cutter.split(frame, BUDGET, b"ring 5, number 7")
        )
    assert came == 3


def test_an_incomplete_frame_is_dropped_after_its_time() -> None:
    """An incomplete frame is dropped after two seconds, even if nothing else arrives."""
    joiner = Reassembler()
    pieces = Fragmenter().split(frame_of(3000), BUDGET)
    joiner.receive(1, pieces[0], 5.0)
    due = joiner.next_timeout()
    assert due == 5.0 + TIMEOUT
    joiner.handle_timeout(due)
    assert joiner.bytes_held(1) == 0 and joiner.stats.dropped == 1 and joiner.next_timeout() is None


def test_handling_a_timeout_clears_it() -> None:
    """Once handle_timeout has handled a deadline, that deadline is no longer due, despite rounding."""
    rng = random.Random(1)
    for _ in range(200):
        since = 1000 * rng.random()
        joiner = Reassembler()
        joiner.receive(1, Fragmenter().split(frame_of(3000), BUDGET)[0], since)
        due = joiner.next_timeout()
        assert due is not None
        joiner.handle_timeout(due)
        assert joiner.next_timeout() is None, since


def test_a_late_fragment_of_a_completed_frame_is_a_duplicate() -> None:
    """A late fragment of a completed frame counts as a duplicate."""
    joiner = Reassembler()
    pieces = Fragmenter().split(frame_of(3000), BUDGET)
    for piece in pieces:
        joiner.receive(1, piece, 0.0)
    assert joiner.receive(1, pieces[0], 0.0) is None
    assert joiner.bytes_held(1) == 0 and joiner.stats.duplicates == 1


def test_the_smallest_fragments_are_valid() -> None:
    """They pass a filter that drops packets of 900 bytes."""
    for size in (*range(1140, 1700), 8340, 63_000, 200_000, 256 << 10):
        frame, reassembler = bytes([size % 251]) * size, Reassembler()
        pieces = Fragmenter().split(frame, 1139, small=True)
        assert max(map(len, pieces)) < 800
        assert [reassembler.receive(1, piece, 0.0) for piece in pieces][-1] == frame
