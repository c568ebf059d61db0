"""Tests that no number of an older configuration outlives the arrival of a newer one."""

from __future__ import annotations

from dataclasses import replace
from random import Random
from typing import Any

import pytest

from quorum.options import QuorumOptions
from tests.quorum.world import World, options_of
from transport.ids import NodeId


class Cluster:
    """Nodes that each keep their own version of the configuration, and receive the newest one of their ring."""

    def __init__(self, options: QuorumOptions) -> None:
        self.world = World(options)
        self.versions = [options]
        self.has = dict.fromkeys(options.votes, 0)

    def restart(self, *nodes: NodeId) -> None:
        for node in nodes:
            self.world.start(node, self.versions[self.has[node]])

    def ring(self, *members: NodeId) -> None:
        newest = max(self.has[node] for node in members)
        behind = [node for node in members if self.has[node] < newest]
        self.world.form(*members)
        self.world.activate(*members, newest=set(members) - set(behind))
        self.world.reconfigure(self.versions[newest], *behind, late=True)
        self.has.update(dict.fromkeys(behind, newest))

    def set_votes(self, node: NodeId, votes: int, members: tuple[NodeId, ...]) -> None:
        """Change the votes of a node, unless a member objects."""
        options = replace(self.versions[-1], votes={**self.versions[-1].votes, node: votes})
        if not any(self.world.nodes[member].reason_against(options) for member in members):
            self.versions.append(options)
            self.world.reconfigure(options, *members)
            self.has.update(dict.fromkeys(members, len(self.versions) - 1))

    def wrong_numbers(self, members: tuple[NodeId, ...]) -> dict[NodeId, object]:
        """Return the numbers of the members that do not follow from their configuration."""
        votes = self.versions[self.has[members[0]]].votes
        expected, total = sum(votes.values()), sum(votes[node] for node in members)
        right = expected, total, expected // 2 + 1, total > expected // 2
        return {node: self.world.numbers(node) for node in members if self.world.numbers(node) != right}


def test_a_node_that_caught_up_without_quorum_is_quorate_with_the_others() -> None:
    """Node 3 receives the newest configuration from node 2, which has no vote either. Then node 1 returns."""
    cluster = Cluster(options_of(3))
    cluster.ring(1, 2, 3)
    cluster.set_votes(3, 0, (1, 2, 3))
    cluster.ring(1, 2)
    cluster.set_votes(2, 0, (1, 2))
    cluster.restart(1, 2, 3)
    cluster.ring(2, 3)
    cluster.ring(1, 2, 3)
    assert cluster.wrong_numbers((1, 2, 3)) == {}


def test_the_floor_of_allow_downscale_follows_a_configuration_that_arrives_late() -> None:
    """Node 4 was away while expected_votes was raised to 4. After a clean leave, it expects as many as the others."""
    world = World(options_of(5, allow_downscale=True, expected_votes=2))
    world.ring(1, 2, 3, 4, 5)
    world.ring(1, 2, 3, 5)
    world.reconfigure(replace(world.options, expected_votes=4), 1, 2, 3, 5)
    world.form(1, 2, 3, 4)
    world.activate(1, 2, 3, 4, newest=(1, 2, 3))
    world.reconfigure(world.options, 4, late=True)
    world.nodes[1].prepare_leave()
    world.deliver()
    assert world.numbers(4) == world.numbers(2) == (4, 3, 3, True)


def test_a_node_with_an_older_configuration_does_not_adopt_its_own_report() -> None:
    """With expected_votes_tracking, node 1 expects the vote that node 2 received while node 1 was away (Q1)."""
    cluster = Cluster(options_of(4, expected_votes_tracking=True))
    cluster.ring(2, 3, 4)
    cluster.set_votes(2, 2, (2, 3, 4))
    cluster.restart(2)
    cluster.ring(1, 2, 4)
    assert cluster.wrong_numbers((1, 2, 4)) == {}


@pytest.mark.slow
@pytest.mark.parametrize("options", [{}, {"expected_votes_tracking": True}], ids=["plain", "tracking"])
def test_the_numbers_of_a_ring_follow_from_its_newest_configuration(options: dict[str, Any]) -> None:
    """This holds after any sequence of changed votes, restarts and splits."""
    for seed in range(40):
        random = Random(seed)
        nodes = range(1, random.choice((3, 4)) + 1)
        cluster = Cluster(options_of(len(nodes), **options))
        for step in range(12):
            members = tuple(sorted(random.sample(nodes, random.randint(1, len(nodes)))))
            cluster.restart(*(node for node in members if random.random() < 0.3))
            cluster.ring(*members)
            assert cluster.wrong_numbers(members) == {}, (seed, step)
            node = random.choice(nodes)
            votes = cluster.versions[-1].votes
            wanted = abs(votes[node] + random.choice((-1, -1, 1)))
            if cluster.world.quorate(members[0]) and (wanted or sum(votes.values()) > 1):
                cluster.set_votes(node, wanted, members)
                assert cluster.wrong_numbers(members) == {}, (seed, step)
