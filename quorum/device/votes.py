"""Calculates how many votes the quorum device should have. The tools write the number to corosync.conf."""

from __future__ import annotations

from collections.abc import Iterable

from quorum.device.types import Algorithm


def balanced_votes(algorithm: Algorithm, nodes: Iterable[int]) -> int:
    """Return the number of votes that the quorum device should have. `nodes` contains the votes of each node.

    With ffsplit, the device gets one vote if the nodes' votes add up to an even number, because an even split is then
    possible. If the sum is odd, the device gets no vote, because losing the device would otherwise be as harmful as
    losing a node. With the other algorithms, the device gets the sum minus one, so that one node can continue alone.
    """
    total = sum(nodes)
    return (total + 1) % 2 if algorithm is Algorithm.FFSPLIT else max(total - 1, 0)
