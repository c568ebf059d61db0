"""Tests that at most one component is quorate (Q1) while nodes come and go, under partitions, restarts, stopped
processes and old configurations."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace
from random import Random

import pytest

from quorum.options import QuorumOptions
from tests.harness.tiers import first_are_fast
from tests.quorum.world import World, options_of, with_nodes
from transport.ids import NodeId

MOST = 8
DOWN, STOPPED = 0, -1  # places without a ring; a stopped process continues later with the state it had


class Growth:
    """A world in which each node has the configuration it applied last.

    versions: node id -> number of that configuration.
    """

    def __init__(self, nodes: int) -> None:
        self.configs = [options_of(nodes)]
        self.world = World(self.configs[0])
        self.versions: dict[NodeId, int] = dict.fromkeys(self.world.nodes, 0)
        self.running = set(self.world.nodes)
        self.acting: set[NodeId] = set()
        self.rings: list[tuple[NodeId, ...]] = []
        self.place(dict.fromkeys(self.world.nodes, 1))

    def options(self, node: NodeId) -> QuorumOptions:
        return self.configs[self.versions[node]]

    def place(self, where: dict[NodeId, int]) -> None:
        """Put each node into the ring with the given number, shut it down, or suspend its process."""
        self.acting -= {node for node, place in where.items() if place in (DOWN, STOPPED)}
        self.running -= {node for node, place in where.items() if place == DOWN}
        self.rings = []
        for number in sorted(set(where.values()) - {DOWN, STOPPED}):
            ring: list[NodeId] = []
            for node in sorted(node for node, place in where.items() if place == number):
                if node not in self.running:
                    self.world.start(node, self.options(node))
                    self.running.add(node)
                listed = all(node in self.options(other).votes and other in self.options(node).votes for other in ring)
                if listed:
                    ring.append(node)
                else:
                    self.join(node)
            self.join(*ring)
        self.acting = {node for ring in self.rings for node in ring if self.counts(node)}

    def join(self, *ring: NodeId) -> None:
        """Form a ring. Its barrier compares versions, and nodes with an older one apply the active configuration right
        after."""
        in_force = max(self.versions[node] for node in ([n for n in ring if n in self.acting] or ring))
        self.world.form(*ring)
        newest = [node for node in ring if self.versions[node] == in_force]
        self.world.activate(*ring, newest=newest, ahead=[node for node in ring if self.versions[node] > in_force])
        for node in ring:
            if self.versions[node] < in_force:
                self.versions[node] = in_force
                self.world.nodes[node].reconfigure(self.configs[in_force], self.world.now, late=True)
        self.world.deliver()
        self.rings.append(ring)

    def counts(self, node: NodeId) -> bool:
        """Return True if the node is quorate by votes, regardless of its lease."""
        return self.world.nodes[node]._electorate.quorate

    def quorate(self) -> list[tuple[NodeId, ...]]:
        return [ring for ring in self.rings if any(self.counts(node) for node in ring)]

    def reconfigure(self, options: QuorumOptions, unheard: Collection[NodeId] = ()) -> None:
        """Change the configuration on a quorate ring, unless one of its members objects.

        unheard: members cut off just before the last agreement. They keep the old configuration, as removed nodes do.
        """
        (ring,) = self.quorate()
        version = self.versions[ring[0]]
        newest = version == len(self.configs) - 1 and {self.versions[node] for node in ring} == {version}
        if not newest or any(self.world.nodes[node].reason_against(options) for node in ring):
            return
        reached = tuple(node for node in ring if node not in unheard and node in options.votes)
        self.configs.append(options)
        self.versions |= dict.fromkeys(reached, version + 1)
        for node in options.votes:
            self.versions.setdefault(node, version + 1)
        for node in reached:
            self.world.rings[node] = reached
        self.world.reconfigure(options, *reached)


def changed(random: Random, growth: Growth) -> QuorumOptions:
    """Return another list of nodes: some added, some removed, some with other votes, all in one step."""
    votes = dict(growth.configs[-1].votes)
    for _ in range(random.choice((1, 1, 2, 3))):
        node = random.choice(sorted(votes))
        match random.choice(("add", "remove", "votes")):
            case "add" if max(growth.versions) < MOST:
                votes[max(*growth.versions, *votes) + 1] = 1
            case "remove" if len(votes) > 1 and (node not in growth.quorate()[0] or random.random() < 0.3):
                del votes[node]
            case _:
                votes[node] = random.choice((1, 1, 2, 3))
    return replace(growth.configs[-1], votes=votes)


def live_cut_off(seed: int) -> int:
    """Run a history of arbitrary changes, some of them interrupted by a partition. Return the number of changes
    made."""
    random = Random(seed)
    growth = Growth(random.randint(2, 5))
    for _ in range(random.randint(4, 20)):
        quorate = growth.quorate()
        if random.random() < 0.5 and len(quorate) == 1:
            (ring,) = quorate
            unheard = {node for node in ring if random.random() < 0.4} if random.random() < 0.6 else set()
            before = len(growth.configs)
            growth.reconfigure(changed(random, growth), unheard if len(unheard) < len(ring) else ())
            unheard |= set(ring) - growth.configs[-1].votes.keys()
            if len(growth.configs) == before or not unheard:
                continue
            where = {node: random.choice((1, 1, 2, DOWN)) for node in sorted(growth.versions)}
            away = dict.fromkeys(unheard, 3)
            growth.place(where | away | {node: 3 for node in where if node not in ring and random.random() < 0.6})
        else:
            growth.place({node: random.choice((1, 1, 1, 2, 2, DOWN, STOPPED)) for node in sorted(growth.versions)})
        assert len(growth.quorate()) <= 1, (seed, growth.quorate())
    return len(growth.configs) - 1


def live(seed: int) -> None:
    random = Random(seed)
    growth = Growth(random.randint(2, 4))
    for _ in range(random.randint(3, 14)):
        last = growth.configs[-1]
        if random.random() < 0.45 and len(growth.quorate()) == 1 and max(growth.versions) < MOST:
            options = with_nodes(last, max(growth.versions) + 1)
            absent = sorted(options.votes.keys() - set(growth.quorate()[0]))
            if random.random() < 0.25 and len(options.votes) > 2:
                removed = random.choice(absent)
                options = replace(options, votes={n: v for n, v in options.votes.items() if n != removed})
            growth.reconfigure(options)
        else:
            growth.place({node: random.choice((1, 1, 1, 2, 2, DOWN, STOPPED)) for node in sorted(growth.versions)})
        assert len(growth.quorate()) <= 1, (seed, growth.quorate())


@pytest.mark.slow
@pytest.mark.parametrize("first", first_are_fast(1, range(0, 400, 100)))
def test_at_most_one_part_is_quorate(first: int) -> None:
    """At most one component is quorate while nodes are added and replaced one after another and some are absent
    (Q1)."""
    for seed in range(first, first + 100):
        live(seed)


@pytest.mark.slow
@pytest.mark.parametrize("first", first_are_fast(1, range(0, 400, 100)))
def test_at_most_one_part_is_quorate_when_a_change_is_cut_in_the_middle(first: int) -> None:
    """At most one component is quorate if members are cut off just before a change is agreed and then join absent nodes
    (Q1)."""
    assert sum(live_cut_off(seed) for seed in range(first, first + 100)) > 20


def test_a_node_that_replaces_another_counts_at_once() -> None:
    """Node 5, which replaces node 2, counts even before it joins. Otherwise, nodes 1 and 5 would be a majority."""
    growth = Growth(4)
    growth.place({1: 1, 2: DOWN, 3: 1, 4: 1})
    growth.reconfigure(options_of(4, votes={1: 1, 3: 1, 4: 1, 5: 1}))
    assert growth.world.numbers(1) == (4, 3, 3, True)
    growth.place({1: 1, 5: 1, 3: 2, 4: 2, 2: DOWN})
    assert growth.quorate() == []


def test_the_newcomer_is_adopted_together_with_expected_votes() -> None:
    """A node that adopts expected votes also adopts the newcomer that they leave out. Otherwise, nodes 3 and 4 could
    become quorate at the same time as nodes 1 and 2."""
    growth = Growth(3)
    growth.reconfigure(options_of(4))
    growth.place({1: 1, 2: 1, 3: 2, 4: 2})
    assert growth.quorate() == [(1, 2)]
    growth.place({1: 1, 2: 2, 3: 2, 4: 3})
    assert growth.quorate() == [(2, 3)]
    growth.place({1: 1, 2: 1, 3: 2, 4: 2})
    assert growth.quorate() == [(1, 2)]


def test_a_node_that_alone_received_a_change_uses_it() -> None:
    """Node 3 alone received the change that added node 4, and keeps using it after it has rejoined nodes 1 and 2. If it
    adopted their expected votes, nodes 3 and 4 would be a majority of three."""
    growth = Growth(3)
    growth.reconfigure(options_of(4), unheard=(1, 2))
    growth.place({1: 1, 2: 1, 3: 2, 4: DOWN})
    growth.place({1: 1, 2: 1, 3: 1, 4: DOWN})
    assert growth.versions[1] == 0
    growth.place({1: 1, 2: 1, 3: 2, 4: 2})
    assert growth.quorate() == [(1, 2)]


def test_votes_that_only_one_node_received_do_not_count_for_others() -> None:
    """If only node 4 has received the change that gives it two votes, nodes 2 and 4 are not quorate, but nodes 1, 3 and
    5 are."""
    growth = Growth(5)
    growth.reconfigure(replace(options_of(5), votes={1: 1, 2: 1, 3: 1, 4: 2, 5: 1}), unheard=(1, 2, 3, 5))
    growth.place({1: 1, 2: 1, 3: 1, 4: DOWN, 5: 1})
    growth.place({1: 2, 2: 1, 3: 2, 4: 1, 5: 2})
    assert growth.quorate() == [(1, 3, 5)]


def test_a_newcomer_counts_under_an_older_list() -> None:
    """Newcomer 3 counts although its list is older. Otherwise, it and node 2 would have three of five votes."""
    growth = Growth(2)
    growth.reconfigure(replace(options_of(2), votes={1: 3, 2: 1}))
    growth.reconfigure(replace(options_of(3), votes={1: 3, 2: 1, 3: 1}))
    growth.reconfigure(replace(options_of(3), votes={1: 3, 2: 2, 3: 1}))
    growth.versions[3] = 2
    growth.place({1: 1, 2: 2, 3: 2})
    assert growth.quorate() == [(1,)]


def test_a_node_that_was_absent_counts_a_newcomer_that_has_joined() -> None:
    """Node 4 joined while node 3 was absent, so nodes 2 and 3 have only two of four votes. Under the next list, which
    only node 1 received, nodes 1 and 4 have three of five."""
    growth = Growth(3)
    growth.reconfigure(options_of(4))
    growth.place({1: 1, 2: 1, 3: DOWN, 4: 1})
    growth.reconfigure(replace(options_of(4), votes={1: 1, 2: 1, 3: 1, 4: 2}), unheard=(2, 4))
    growth.place({1: 2, 2: 3, 3: DOWN, 4: 3})
    growth.place({1: 2, 2: 1, 3: 1, 4: 2})
    assert growth.quorate() == [(1, 4)]
