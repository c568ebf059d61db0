"""Tests the choice of the token's route, and its place in the commit token."""

from __future__ import annotations

from dataclasses import replace

import pytest

from tests.transport.totem import evs
from tests.transport.totem.net import Net
from transport.errors import WireError
from transport.ids import RingId
from transport.totem.joins import CommitToken, Entry
from transport.totem.messages import COMMIT
from transport.totem.route import choose_route

TOKEN = CommitToken(RingId(7, 1, 1), 0, [Entry(node, node) for node in (1, 2, 3, 4)])
SITES = {1: "A", 2: "B", 3: "A", 4: "B"}


@pytest.mark.parametrize(
    ("places", "route"),
    [
        ("----", "1234"),
        ("AABB", "1234"),
        ("ABBA", "1234"),
        ("ABAB", "1324"),
        ("BABA", "1324"),
        ("ABCABC", "142536"),
        ("A-A-B", "13245"),
    ],
)
def test_each_site_is_entered_once_and_by_id_if_possible(places: str, route: str) -> None:
    sites = {node: site for node, site in enumerate(places, 1) if site != "-"}
    assert choose_route(tuple(range(1, len(places) + 1)), sites) == tuple(map(int, route))


def test_the_route_follows_the_entries() -> None:
    routed = replace(TOKEN, by_site=(1, 3, 2, 4))
    assert routed.encode() == TOKEN.encode() + bytes.fromhex("0001000300020004")
    assert CommitToken.decode(routed.encode()) == routed


@pytest.mark.parametrize("route", [(3, 1, 2, 4), (1, 3, 3, 4), (1, 3, 2, 5), (1, 3, 2), (1, 3, 2, 4, 5)])
def test_a_route_that_is_no_order_of_the_members_is_malformed(route: tuple[int, ...]) -> None:
    with pytest.raises(WireError):
        CommitToken.decode(replace(TOKEN, by_site=route).encode())


def started() -> Net:
    """Return four nodes that have just started. Only the lowest one knows the sites."""
    net = Net(4, 1)
    net.start()
    net.nodes[1].srp.set_sites(SITES, net.now)
    return net


def test_both_tokens_take_the_route() -> None:
    net, hops = started(), set[tuple[int, int]]()
    net.run_until(lambda: net.has_formed(net.ids))
    net.drop = lambda source, to, kind, _: kind in ("token", "commit") and bool(hops.add((source, to)))  # type: ignore[func-returns-value]
    net.nodes[2].srp.reform_ring("a test", net.now)
    net.pump(net.nodes[2])
    for node in net.ids:
        net.send(node, safe=True)
    net.run(0.5)
    assert net.has_formed(net.ids) and net.all_delivered()
    assert hops == {(1, 3), (3, 2), (2, 4), (4, 1)}
    evs.check(net.traces)


def test_a_second_round_with_another_route_is_ignored() -> None:
    """Otherwise, two members could disagree about whose turn it is."""
    net, held = started(), list[CommitToken]()

    def hold_second_round(_source: int, to: int, _kind: str, frame: bytes) -> bool:
        if (
            to == 3
            and frame[:1] == bytes((COMMIT,))
            and (token := CommitToken.decode(frame)).by_site
            and token.hop == 5
        ):
            held.append(token)
        return bool(held)

    net.drop = hold_second_round
    net.run_until(lambda: bool(held))
    srp = net.nodes[3].srp
    srp.receive(1, replace(held[0], by_site=(1, 3, 4, 2)).encode(), net.now)
    assert srp.phase == "commit"
    srp.receive(1, held[0].encode(), net.now)
    assert srp.phase == "recovery"


def test_sites_that_change_while_a_ring_forms_are_used() -> None:
    net = started()
    srp = net.nodes[1].srp
    net.run_until(lambda: srp.phase == "recovery" and len(srp._membership._entries()) == 4)
    srp.set_sites({}, net.now)
    net.pump(net.nodes[1])
    net.run_until(lambda: net.has_formed(net.ids))
    assert srp.route == (1, 2, 3, 4)
