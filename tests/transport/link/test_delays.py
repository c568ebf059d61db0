"""Tests what late and missing answers say about the network: round trips and stalls."""

from __future__ import annotations

import pytest

from tests.transport.link.net import RING, Net, up_net
from transport.link.packets import Pong, decode
from transport.link.reasons import PathCode


def test_late_answers_are_no_loss() -> None:
    """The path is down, but its row has the reason and the latency."""
    net = Net()
    net.delay = 0.25
    net.run(5.0)
    row = net.row(1, 2, 0)
    assert (row.state, row.code, row.loss) == ("down", PathCode.SLOW, 0.0)
    assert row.latency_s == pytest.approx(0.52, abs=0.03)
    assert net.links[1].round_trips(net.now) == {2: pytest.approx(0.51, abs=0.02)}
    net.lost = lambda sender, receiver, link: True
    net.run(6.0)
    assert (net.row(1, 2, 0).code, net.links[1].round_trips(net.now)) == (PathCode.SILENT, {})


@pytest.mark.parametrize("paused", [1, 2])
def test_a_pause_of_either_process_is_neither_distance_nor_a_stall(paused: int) -> None:
    net = up_net()
    net.run(2.0)
    net.paused = {paused}
    net.run(1.5)
    net.paused = set()
    for _ in range(20):
        net.run(0.1)
        assert net.links[1].round_trips(net.now)[2] < 0.001
    assert net.links[1].take_stalls() == []


def test_a_stall_counts_once_it_is_over_and_only_on_all_links() -> None:
    net = up_net(links=2)
    net.run(2.0)
    net.lost = lambda sender, receiver, link: link == 0
    net.run(1.0)
    net.lost = lambda sender, receiver, link: False
    net.run(1.0)
    net.lost = lambda sender, receiver, link: True
    net.run(1.0)
    assert net.links[1].take_stalls() == []
    net.lost = lambda sender, receiver, link: False
    net.run(1.0)
    assert [(stall.peer, stall.seconds) for stall in net.links[1].take_stalls()] == [(2, pytest.approx(1.1, abs=0.12))]


@pytest.mark.parametrize("awake, byte, read", [(0.0, 1, 0.0), (1.29, 13, 1.2), (1e9, 255, 25.4)])
def test_a_pong_never_overstates_how_long_its_sender_has_run(awake: float, byte: int, read: float) -> None:
    data = Pong(1, RING, awake).encode()
    assert (data[1], decode(data)) == (byte, Pong(1, RING, read))
