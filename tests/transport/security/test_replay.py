"""Tests the replay window against a plain set of all counters."""

from __future__ import annotations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from transport.security.replay import DUPLICATE, FRESH, OLD, WIDTH, ReplayWindow


def model(seen: set[int], floor: int, width: int, counter: int) -> int:
    """Return the expected result according to RFC 6479."""
    top = max(seen, default=floor - 1)
    if counter < floor or counter <= top - width:
        return OLD
    return DUPLICATE if counter in seen else FRESH


@pytest.mark.slow
@settings(max_examples=300, deadline=None)
@given(
    floor=st.sampled_from([0, 1, 7, 8, 63, 1000, 2**63]),
    width=st.sampled_from([8, 16, 64, 1024]),
    moves=st.lists(
        st.one_of(
            st.integers(-40, 40),
            st.integers(-1100, 1100),
            st.sampled_from([8, 16, 31, 32, 33, 63, 64, 65, 127, 128, 129, 255, 256, 2048, 5000]),
        ),
        max_size=120,
    ),
)
def test_the_window_matches_a_set(floor: int, width: int, moves: list[int]) -> None:
    """Whatever the order, each counter is fresh once and then a duplicate, and counters below the window are old (RFC
    6479, section 2)."""
    window, seen, counter = ReplayWindow(floor, width), set[int](), floor
    for move in moves:
        counter = max(0, counter + move)
        verdict = window.check(counter)
        assert verdict == model(seen, floor, width, counter)
        if verdict == FRESH:
            window.mark(counter)
            seen.add(counter)
    assert window.top == max(seen, default=floor - 1)


def test_edges_of_the_full_width() -> None:
    """The window covers exactly 65,536 counters."""
    window = ReplayWindow()
    window.mark(WIDTH + 99)
    assert window.check(100) == FRESH
    assert window.check(99) == OLD
    window.mark(100)
    assert window.check(100) == DUPLICATE
    window.mark(WIDTH + 100)
    assert window.check(100) == OLD


def test_counters_below_the_floor_are_refused() -> None:
    """A key received with floor 5 accepts counter 5 and nothing below."""
    window = ReplayWindow(floor=5)
    assert window.check(4) == OLD
    assert window.check(5) == FRESH


def test_checking_changes_nothing() -> None:
    """Looking up a huge forged counter does not move the window."""
    window = ReplayWindow()
    window.mark(3)
    assert window.check(2**64 - 1) == FRESH
    assert window.check(2) == FRESH
    assert window.top == 3
