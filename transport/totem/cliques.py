"""Determines which nodes form a ring, based on the reachability reports of all nodes.

A clique is a set of nodes that all reach each other in both directions. The best clique forms a ring, then the best one
among the remaining nodes, and so on. The best clique is the one with the most votes. Ties go to the clique with the
most members of the store's last primary partition, then the most nodes, then the lowest node ids.

The search treats nodes with the same neighbors as one group, which leaves only a few groups even in a split network. It
therefore finds the best clique in any realistic network. After STEPS steps, it stops and returns the best clique found
so far. The search order is fixed, so nodes with the same reports always compute the same result.
"""

from __future__ import annotations

from collections.abc import Mapping

from transport.ids import NodeId

STEPS = 1000

Edges = Mapping[NodeId, set[NodeId]]
Weight = tuple[int, int]  # votes; 1 for a member of the last primary, else 0
_Rank = int
"""Votes, last-primary members and number of nodes, packed into one integer for fast sums and comparisons."""
_BITS = 40


def find_clique(me: NodeId, edges: Edges, weights: Mapping[NodeId, Weight]) -> tuple[NodeId, ...]:
    """Return the sorted node ids of the clique that contains `me`. Only nodes connected to `me` are considered.

    edges:   the neighbors of each node. The relation must be symmetric, and no node may be its own neighbor.
    weights: for every node, its votes, and 1 if it belonged to the store's last primary partition (otherwise 0).
    """
    component = {me}
    todo = [me]
    while todo:
        found = edges.get(todo.pop(), set()) - component
        component |= found
        todo += found
    left = component
    while True:
        best = _find_best_clique(sorted(left), edges, weights)
        if me in best:
            return tuple(sorted(best))
        left -= best


def _find_best_clique(nodes: list[NodeId], edges: Edges, weights: Mapping[NodeId, Weight]) -> set[NodeId]:
    inside = set(nodes)
    closed = {node: frozenset((edges.get(node, set()) & inside) | {node}) for node in nodes}
    if all(len(near) == len(nodes) for near in closed.values()):
        return inside
    # Nodes with the same neighbors, themselves included, are either all in a best clique or all outside it.
    groups: dict[frozenset[NodeId], list[NodeId]] = {}
    for node in nodes:
        groups.setdefault(closed[node], []).append(node)
    classes = list(groups.values())
    rank: list[_Rank] = [
        (sum(weights[n][0] for n in group) << 2 * _BITS) + (sum(weights[n][1] for n in group) << _BITS) + len(group)
        for group in classes
    ]
    order = sorted(range(len(classes)), key=lambda i: (-rank[i], classes[i][0]))
    classes = [classes[i] for i in order]
    rank = [rank[i] for i in order]
    index_of = {group[0]: i for i, group in enumerate(classes)}
    near = [
        sum(1 << j for first, j in index_of.items() if j != i and first in closed[group[0]])
        for i, group in enumerate(classes)
    ]
    return _CliqueSearch(classes, rank, near).run()


class _CliqueSearch:
    """A branch-and-bound search over groups of equivalent nodes, in a fixed order and limited to STEPS steps."""

    def __init__(self, classes: list[list[NodeId]], rank: list[_Rank], near: list[int]) -> None:
        self._classes, self._rank, self._neighbors = classes, rank, near
        self._steps = 0
        self._best_rank: _Rank = -1
        self._best_ids: tuple[NodeId, ...] = ()

    def run(self) -> set[NodeId]:
        self._extend((1 << len(self._classes)) - 1, [], 0)
        return set(self._best_ids)

    def _extend(self, candidates: int, chosen: list[int], rank: _Rank) -> None:
        if not candidates:
            ids = tuple(sorted(node for i in chosen for node in self._classes[i]))
            if rank > self._best_rank or (rank == self._best_rank and ids < self._best_ids):
                self._best_rank, self._best_ids = rank, ids
            return
        bound = rank  # the rank with all candidates: an upper bound for this branch
        rest = candidates
        while rest:
            low = rest & -rest
            bound += self._rank[low.bit_length() - 1]
            rest ^= low
        while candidates:
            self._steps += 1
            if bound < self._best_rank or (self._steps > STEPS and self._best_ids):
                return
            low = candidates & -candidates
            i = low.bit_length() - 1
            candidates ^= low
            bound -= self._rank[i]
            chosen.append(i)
            self._extend(candidates & self._neighbors[i], chosen, rank + self._rank[i])
            chosen.pop()
            # A maximal clique without class i must contain a class that is not a neighbor of i.
            if not candidates & ~self._neighbors[i]:
                return
