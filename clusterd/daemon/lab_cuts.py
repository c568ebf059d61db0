"""Determines which simulated network failures of a test cluster affect one node."""

from __future__ import annotations

from collections.abc import Iterable

from clusterd.control.codes import ARBITER
from clusterd.control.responses.status import Cut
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
