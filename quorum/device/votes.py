"""Calculates how many votes the quorum device should have. The tools write the number to corosync.conf."""

from __future__ import annotations

from collections.abc import Iterable

from quorum.device.types import Algorithm


def balanced_votes(algorithm: Algorithm, nodes: Iterable[int]) -> int:
    """Return the number of votes that the quorum device should have. `nodes` contains the votes of each node.

    With ffsplit, the device gets one vote if the nodes' total is even, because they could split equally. If the total
    is odd, the device gets none, because its failure would then count like a node's. With the other algorithms, it gets
    one vote less than all nodes together, so that one node can continue alone.
    """
    total = sum(nodes)
    return (total + 1) % 2 if algorithm is Algorithm.FFSPLIT else max(total - 1, 0)
