"""Determines which simulated failures and delays of a test cluster affect one node."""

from __future__ import annotations

from collections.abc import Iterable

from clusterd.control.codes import ARBITER
from clusterd.control.responses.status import Cut, Delay
from transport.ids import LinkId, NodeId
from transport.io.udp import Cut as Way
from transport.link.links import Resolve


def cut_paths(cuts: Iterable[Cut], me: NodeId, resolve: Resolve) -> dict[tuple[str, LinkId], Way]:
    """Return this node's blocked paths to other nodes, as a map from (address, link) to the blocked direction."""
    ways: dict[tuple[str, LinkId], set[Way]] = {}
    for cut in cuts:
        outgoing = cut["from"] == me
        peer = cut["to"] if outgoing else cut["from"]
        address = resolve.get((peer, cut["link"]))
        if address is not None and me in (cut["from"], cut["to"]):
            ways.setdefault((address[0], cut["link"]), set()).add("out" if outgoing else "in")
    return {path: "both" if len(way) == 2 else next(iter(way)) for path, way in ways.items()}


def cut_from_arbiter(cuts: Iterable[Cut], me: NodeId) -> tuple[bool, bool]:
    """Return two flags: whether sending to the arbiter is cut, and whether receiving is."""
    between = {(cut["from"], cut["to"]) for cut in cuts}
    return (me, ARBITER) in between, (ARBITER, me) in between


def round_trips(delays: Iterable[Delay], me: NodeId) -> dict[NodeId, float]:
    """Return the seconds that are added to a round trip from this node to each peer, or to ARBITER."""
    return {peer: one["round_trip_s"] for one in delays if me in one["nodes"] for peer in one["nodes"] if peer != me}


def delayed_paths(trips: dict[NodeId, float], resolve: Resolve) -> dict[tuple[str, LinkId], float]:
    """Return the seconds by which datagrams from each (address, link) arrive later: half of the round trip."""
    return {(address[0], link): trips[peer] / 2 for (peer, link), address in resolve.items() if peer in trips}
