"""Tests that data avoids paths that lose many packets, and that only those are reported as lossy."""

from __future__ import annotations

import pytest

from tests.transport.link.net import Net, up_net
from transport.link.reasons import PathCode


def lose(net: Net, *shares: float) -> None:
    """Lose these shares of the packets on links 0, 1 and so on, in both directions."""
    net.lost = lambda sender, receiver, link: link < len(shares) and net.random.random() < shares[link]


def watch(net: Net, seconds: int) -> set[tuple[tuple[int, ...], PathCode | None]]:
    """Return all combinations that occur of the links that node 1 uses and the code of its link 0."""
    seen = set()
    for _ in range(4 * seconds):
        net.run(0.25)
        rows = net.links[1].path_rows()
        seen.add((tuple(row.link for row in rows if row.active), rows[0].code))
    return seen


@pytest.mark.parametrize(
    ("mode", "shares", "used"),
    [
        ("passive", (0.5, 0.0), {(1,)}),
        ("passive", (0.1, 0.0), {(1,)}),
        ("passive", (0.3, 0.06), {(1,)}),
        ("passive", (0.1, 0.1), {(0,)}),
        ("passive", (0.1,), {(0,)}),
        ("rr", (0.1, 0.0, 0.0), {(1, 2)}),
        ("active", (0.1, 0.0), {(0, 1)}),
    ],
)
def test_data_takes_the_paths_that_lose_least(mode: str, shares: tuple[float, ...], used: set[tuple[int, ...]]) -> None:
    """The choice is stable, and a lossy path is used if there is no better one."""
    net = up_net(links=len(shares), link_mode=mode, timing={"ping_timeout": 0.3 if shares[0] == 0.5 else 1.0})
    lose(net, *shares)
    net.run(20.0)
    assert watch(net, 30) == {(links, PathCode.LOSSY) for links in used}
    assert net.row(1, 2, 0).loss >= shares[0] / 2


def test_a_lossy_path_is_used_at_once_when_the_clean_one_fails() -> None:
    net = up_net(links=2)
    lose(net, 0.1, 0.0)
    net.run(15.0)
    lose(net, 0.0, 1.0)
    net.run(0.4)
    assert watch(net, 1) == {((0,), PathCode.LOSSY)}


def test_data_returns_about_30_seconds_after_the_repair() -> None:
    """Then nothing is left of what the losses looked like, such as a filter for trains."""
    net = up_net(links=2)
    lose(net, 0.5)
    net.run(10.0)
    net.links[1]._paths[2, 0].trains._finish(False, net.now + 60.0)
    lose(net)
    assert watch(net, 20) == {((1,), PathCode.LOSSY)}
    net.run(10.0)
    assert watch(net, 1) == {((0,), None)}


def test_a_lossy_path_that_fails_is_reported_as_down() -> None:
    net = up_net()
    lose(net, 0.5)
    net.run(10.0)
    lose(net, 1.0)
    net.run(3.5)
    assert watch(net, 1) == {((), PathCode.SILENT)}


def test_a_loss_of_one_percent_changes_nothing() -> None:
    net = up_net(links=2)
    lose(net, 0.01)
    assert watch(net, 60) == {((0,), None)}


@pytest.mark.parametrize("refused", [False, True])
def test_outages_are_no_losses(refused: bool) -> None:
    """The peer is gone for seconds, or its process keeps restarting."""
    net = up_net()
    for _ in range(12):
        lose(net, 1.0)
        net.run(0.5 if refused else 4.0)
        if refused:
            net.links[1].on_refused(2, 0, net.now)
        lose(net)
        net.run(0.5)
    assert watch(net, 1) == {((0,), None)}
