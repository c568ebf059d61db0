"""Checks when a sleeping node powers off (Z1), and when its vote returns (Z2)."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from tests.sim.history import Violation
from transport.ids import NodeId


@dataclass(frozen=True, slots=True)
class FellAsleep:
    """The moment at which a sleeping node has asked to be powered off.

    files: member -> the node's votes in the configuration on that member's disk.
    logs:  the same for the last voter set on that disk.
    """

    at: float
    node: NodeId
    confirmed: bool
    files: Mapping[NodeId, int]
    logs: Mapping[NodeId, int]


@dataclass(frozen=True, slots=True)
class Woke:
    """The moment at which a sleeping node has got a vote by its own proposal.

    asked:     its host has booted since it was marked, or an administrator has woken it.
    caught_up: its disk has the writes that were acknowledged while it was off.
    """

    at: float
    node: NodeId
    asked: bool
    caught_up: bool


def check(fell_asleep: Sequence[FellAsleep], woke: Sequence[Woke]) -> dict[str, int]:
    """Check all records, and return their numbers by guarantee. Raises Violation."""
    for one in fell_asleep:
        if not one.confirmed:
            raise Violation(one.at, "Z1", f"node {one.node} powered off before the change was confirmed")
        for what, votes in (("configuration", one.files), ("voter set", one.logs)):
            if stale := sorted(member for member, count in votes.items() if count):
                raise Violation(one.at, "Z1", f"node {one.node} powered off with a vote in the {what} on {stale}")
    for each in woke:
        if not each.asked:
            raise Violation(each.at, "Z2", f"node {each.node} took its vote back without a boot or `node wake`")
        if not each.caught_up:
            raise Violation(each.at, "Z2", f"node {each.node} took its vote back before it had caught up")
    return {"Z1": len(fell_asleep), "Z2": len(woke)}
