"""Tests the cost of idle paths and their statistics: latency, jitter, loss and counters."""

from __future__ import annotations

from itertools import pairwise

import pytest

from tests.transport.link.net import Net, up_net
from transport.config import LinkConfig
from transport.link.events import format_address
from transport.link.packets import PING

TIMEOUT, INTERVAL = LinkConfig(0, 0).ping_timeout, LinkConfig(0, 0).ping_interval


def test_latency_jitter_and_loss() -> None:
    """Latency is smoothed, jitter follows RFC 3550, and loss and p99 cover the last 100 pings."""
    net = Net()
    net.delay = 0.010
    net.run(2.0)
    row = net.row(1, 2, 0)
    assert row.latency_s == pytest.approx(0.021, abs=0.001) and row.latency_p99_s <= 0.0221
    assert 0 < row.jitter_s < 0.002 and row.loss == 0.0
    net.lost = lambda sender, receiver, link: sender == 1 and net.random.random() < 0.2
    net.run(12.0)
    assert 0.1 < net.row(2, 1, 0).loss < 0.6
    net.lost = lambda sender, receiver, link: False
    net.run(21.0)
    assert net.row(1, 2, 0).loss == 0.0


def test_loss_is_counted_from_when_the_path_came_up() -> None:
    """Pings to a stopped node do not count as loss."""
    net = Net()
    net.paused = {2}
    net.run(3.05)
    assert net.row(1, 2, 0).loss == 1.0, "down, and nothing is answered"
    net.paused = set()
    net._flying.clear()  # packets sent before the peer started
    for _ in range(100):
        net.run(0.02)
        assert net.row(1, 2, 0).state == "down" or net.row(1, 2, 0).loss == 0.0
    assert net.up(1, 2, 0)
    net.lost = lambda sender, receiver, link: True
    net.run(15.0)
    assert net.row(1, 2, 0).loss > 0.9, "a path that went down keeps counting"


def test_idle_paths_cost_few_messages() -> None:
    """An idle path with no loss carries one ping every two intervals and no probes."""
    net = up_net(nodes=3, links=2)
    net.run(5.0)
    before = net.sent
    net.run(10.0)
    assert (net.sent - before) / 10 / 3 <= 4 * 2 / (2 * INTERVAL) * 1.02
    assert {send.payload[0] for when, _, send in net.log if when > net.now - 10} == {1, 2}


def test_all_paths_of_a_small_cluster_tick_together() -> None:
    """The nodes of a small cluster align their pings, so that each wakes once for all paths."""
    net = up_net(nodes=4, links=2)
    net.run(2.0)
    start = net.now
    net.run(2.0)
    pings = [when for when, _, send in net.log if when > start and send.payload[0] == 1]
    bursts = 1 + sum(later - earlier > 0.002 for earlier, later in pairwise(pings))
    assert len(pings) >= 4 * 6 * 13 and bursts <= 2.0 / (2 * INTERVAL) + 1


@pytest.mark.slow
def test_nodes_of_a_large_cluster_ping_in_parts() -> None:
    """The nodes of a large cluster ping in groups, so that messages do not queue behind all pings."""
    net = up_net(nodes=12)
    net.run(2.0)
    start = net.now
    net.run(2 * INTERVAL)
    pings = [(when, node) for when, node, send in net.log if when > start and send.payload[0] == 1]
    cuts = [0, *(n for n in range(1, len(pings)) if pings[n][0] - pings[n - 1][0] > 0.002), len(pings)]
    parts = [{node for _, node in pings[first:last]} for first, last in pairwise(cuts)]
    assert sorted(map(sorted, parts)) == [[1, 3, 5, 7, 9, 11], [2, 4, 6, 8, 10, 12]]


def test_no_ping_is_skipped_after_a_loss() -> None:
    """After a lost ping, no further ping is skipped, so two losses in a row cannot take the path down."""
    net = up_net()
    net.run(1.0)
    start = net.now
    net.lost = lambda sender, receiver, link: sender == 2
    net.run(TIMEOUT + INTERVAL)
    pings = [when for when, node, send in net.log if when > start and node == 1 and send.payload[0] == 1]
    assert not net.up(1, 2, 0) and pings[3] - pings[0] <= 3.1 * INTERVAL < TIMEOUT


def test_rows_show_addresses_and_counters() -> None:
    """The rows of the paths are sorted and contain addresses and traffic counters, as `clusterctl link list`
    shows them.
    """
    net = up_net(nodes=3, links=2)
    rows = net.links[2].path_rows()
    assert [(r.peer, r.link) for r in rows] == [(1, 0), (1, 1), (3, 0), (3, 1)]
    assert (rows[1].local, rows[1].remote, rows[1].name) == ("10.1.0.2:5406", "10.1.0.1:5406", "n1")
    assert rows[0].active and not rows[1].active
    assert rows[0].tx_packets > 20 and rows[0].rx_bytes > 20 * 42
    assert format_address(("fd00::1", 5405)) == "[fd00::1]:5405"


@pytest.mark.parametrize("trouble", ["none", "one way", "small MTU"])
def test_steady_pings_keep_their_interval(trouble: str) -> None:
    """Trouble causes no additional pings in a large cluster, where they would add to an overload.

    No ping is skipped either, because the quorum lease needs each one."""
    net = Net(3, timing={"ping_interval": 0.12, "steady": True})
    net.lost = lambda sender, receiver, link: trouble == "one way" and (sender, receiver) == (1, 2)
    net.mtu = lambda sender, receiver, link: 1300 if trouble == "small MTU" else 65535
    net.run(2.4)
    pings = [send for _, node, send in net.log if (node, send.peer, send.payload[0]) == (1, 2, PING)]
    assert 19 <= len(pings) <= 22


@pytest.mark.parametrize("trouble", ["one way", "small MTU"])
def test_trouble_at_most_doubles_the_pings_of_a_large_cluster_with_a_long_token(trouble: str) -> None:
    """With four pings a second on each path, 56 daemons on two cores never recovered from their start."""
    net = Net(3, timing={"ping_interval": 4.0, "ping_timeout": 10.0, "steady": True})
    net.lost = lambda sender, receiver, link: trouble == "one way" and (sender, receiver) == (1, 2)
    net.mtu = lambda sender, receiver, link: 1300 if trouble == "small MTU" else 65535
    net.run(40.0)
    pings = [send for _, node, send in net.log if (node, send.peer, send.payload[0]) == (1, 2, PING)]
    assert 10 <= len(pings) <= 22
