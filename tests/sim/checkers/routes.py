"""Checks that the token of a ring crosses between sites as seldom as possible (O7)."""

from __future__ import annotations

from collections.abc import Mapping

from tests.sim.history import Violation
from transport.ids import NodeId

NAME = "O7"


def check(at: float, route: tuple[NodeId, ...], sites: Mapping[NodeId, str]) -> int:
    """Check the route of a ring, and return 1 if the order of the ids would be wrong. Raises Violation.

    sites: those that the ring's lowest member uses.
    """

    def enters_each_once(order: tuple[NodeId, ...]) -> bool:
        entered = [sites.get(node) for at, node in enumerate(order) if sites.get(node) != sites.get(order[at - 1])]
        return len(entered) == len(set(entered))

    if not enters_each_once(route):
        raise Violation(at, NAME, f"the token enters a site twice on the route {route}; the sites are {dict(sites)}")
    return int(not enters_each_once(tuple(sorted(route))))
