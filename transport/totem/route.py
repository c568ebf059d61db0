"""Chooses the *route* of a ring: the order in which the token and the commit token pass its members.

A rotation costs half a round trip for each crossing between sites, so the members of a site follow each other.

All members must use the same route, although their configurations may differ. So only the representative chooses it,
and writes it into the commit token. Everything else, such as the entries of the tokens, stays in the order of the ids.
"""

from __future__ import annotations

from transport.ids import NodeId


def choose_route(members: tuple[NodeId, ...], sites: dict[NodeId, str]) -> tuple[NodeId, ...]:
    """Return a route that begins with the first member, and enters each site only once.

    members: sorted by id. This order is kept if no other one is better.
    sites:   the site of each node that has one. The other nodes count as one further site.
    """
    places = [sites.get(node, "") for node in members]
    groups: dict[str, list[NodeId]] = {}
    for node, place in zip(members, places, strict=True):
        groups.setdefault(place, []).append(node)
    crossings = sum(1 for at, place in enumerate(places) if place != places[at - 1])
    return members if crossings <= len(groups) else tuple(node for group in groups.values() for node in group)
