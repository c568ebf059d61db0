"""The limits for the output of a terminal."""

from __future__ import annotations

from clusterd.web.terminal.flow import BURST, RATE, WINDOW, OutputFlow


def test_a_browser_that_shows_nothing_receives_one_window():
    flow = OutputFlow()
    flow.on_sent(WINDOW, 0.0)
    assert flow.delay(1e6) is None
    flow.on_shown(1)
    assert flow.delay(1e6) == 0.0


def test_a_browser_cannot_enlarge_the_window():
    """It can only confirm what it has received."""
    flow = OutputFlow()
    flow.on_shown(10 * WINDOW)
    flow.on_sent(WINDOW, 0.0)
    assert flow.delay(1e6) is None


def test_endless_output_is_sent_at_a_limited_rate():
    flow, now, sent = OutputFlow(), 0.0, 0
    while now < 10.0:
        delay = flow.delay(now)
        assert delay is not None
        now += delay
        flow.on_sent(1000, now)
        sent += 1000
        flow.on_shown(sent)
    assert abs(sent - (10 * RATE + BURST)) <= 2000


def test_single_keys_are_not_delayed():
    flow = OutputFlow()
    for now in range(100):
        assert flow.delay(now) == 0.0
        flow.on_sent(100, now)
        flow.on_shown(100 * (now + 1))
