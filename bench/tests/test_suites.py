"""The suites compute their figures correctly from the agents' records."""

from array import array

import pytest

from bench.place import Trouble
from bench.subjects import Flood, Times
from bench.suites.jitter import count_until_caught_up
from bench.suites.latency import latencies
from bench.suites.links import longest_pause, timeline
from bench.suites.throughput import check_same, cost, rate


def test_latencies_of_the_sender_and_of_the_last() -> None:
    """The warm-up is excluded, and each latency is measured from the time at which the sender submitted the message."""
    told = {
        1: _times(due={0: 1000, 2: 9000}, got={0: 1500, 1: 7000, 2: 10_000}),
        2: _times(due={1: 5000}, got={0: 2000, 1: 5500, 2: 13_000}),
    }
    assert latencies(told, [1, 2], warm_up=1) == ([500, 1000], [2000, 4000])


def test_a_message_sent_late_counts_from_when_it_was_due() -> None:
    """The latency of a message sent late is measured from its planned time, so that a delayed sender cannot hide the
    delay (coordinated omission)."""
    times = _times(due={0: 1000}, got={0: 9500}, late=8000)
    assert latencies({1: times}, [1], warm_up=0) == ([8500], [8500])


@pytest.mark.parametrize(("caught_up_at", "count"), [(0, 4700), (1299, 1500), (4900, 4700)])
def test_messages_after_a_catch_up_do_not_count(caught_up_at: int, count: int) -> None:
    """They would hide the slow ones. The warm-up has 300 messages, and 500 count after the end."""
    assert count_until_caught_up(_times({seq: seq for seq in range(5000)}, {}), caught_up_at) == count


def test_longest_pause_counts_from_the_fault_on() -> None:
    """The pause is the longest time between two successive deliveries at the worst node, where the second delivery is
    after the fault."""
    told = {1: _times({0: 1305}, dict(enumerate([0, 900, 1000, 1005, 1300, 1305]))), 2: _times({}, {0: 1100, 1: 1310})}
    assert longest_pause(told, since=1002) == pytest.approx(295e-9)


def test_a_pause_that_did_not_end_counts_until_the_last_message() -> None:
    """A pause that never ended is measured until the last message was due."""
    told = {1: _times({0: 100, 1: 5000}, {0: 110, 1: 5010}), 2: _times({}, {0: 120})}
    assert longest_pause(told, since=100) == pytest.approx(4900e-9)


def test_timeline_has_the_node_with_fewest_deliveries() -> None:
    """The timeline shows messages per second in bins of 50 ms around the fault; the first and last bins may be
    incomplete."""
    steady = _times({}, {n: n * 10_000_000 for n in range(30)})
    paused = _times({}, {n: n * 10_000_000 for n in range(30) if not 10 <= n < 15})
    points = timeline({1: steady, 2: paused}, fault=100_000_000)
    assert [rate for _, rate in points] == [100.0, 0.0, 100.0, 100.0]
    assert points[1][0] == 0.0


def test_the_slowest_node_is_the_rate() -> None:
    """The rate counts messages between the marks, and the cost divides processor time by all messages sent."""
    floods = {1: _flood(delivered_at_end=3000), 2: _flood(delivered_at_end=2000)}
    assert rate(floods) == 950.0
    assert cost(floods) == pytest.approx(1e6 * 0.5 / 6000)


def test_different_deliveries_are_refused() -> None:
    """All nodes must have delivered all messages in the same order."""
    check_same("x", {1: _flood(sent=1500), 2: _flood(sent=1500)})
    for other in (_flood(sent=1500, order="b"), _flood(sent=1501)):
        with pytest.raises(Trouble, match="delivered different messages"):
            check_same("x", {1: _flood(sent=1500), 2: other})


def _flood(delivered_at_end: int = 3000, sent: int = 3000, order: str = "a") -> Flood:
    marks = ((0, 100, 6400), (2_000_000_000, delivered_at_end, 64 * delivered_at_end))
    return Flood(marks, sent=sent, delivered=3000, hash=order, cpu_s=0.5)


def _times(due: dict[int, int], got: dict[int, int], late: int = 0) -> Times:
    numbers = (due.keys(), due.values(), [at + late for at in due.values()], got.keys(), got.values())
    return Times(*(array("q", each) for each in numbers))
