"""Tests clusters that are large enough for short reports, paced joins and steady pings."""

from __future__ import annotations

import pytest

from tests.sim.stories.story import Story
from transport.config import LONGEST_PING_INTERVAL, MANY_NODES


@pytest.mark.full
def test_a_large_cluster_loses_a_node_and_splits(story: Story) -> None:
    """The remaining nodes stay quorate (L2), and no write is lost when the parts merge."""
    count = MANY_NODES + 1
    s = story(count)
    s.formed()
    first = s.acked(2, "x")
    s.kill(1)
    for _ in range(30):
        s.run(0.05)
        assert s.quorate() == set(range(2, count + 1))
    s.start(1)
    s.formed()
    s.split([1, 2, 3], list(range(4, count + 1)))
    s.run(2.0)
    s.refused(1, "x")
    second = s.acked(count, "y")
    s.heal()
    s.converges()
    assert s.visible(first) == s.visible(second) == set(range(1, count + 1))


@pytest.mark.full
def test_a_large_cluster_with_a_long_token_takes_a_node_back_in_time(story: Story) -> None:
    """Its pings are rare even while a path comes up, but L1 allows for three ping intervals."""
    count = MANY_NODES + 1
    token = 20.0
    within = 3.0 + 3 * LONGEST_PING_INTERVAL * token
    everyone = set(range(1, count + 1))
    s = story(count, token=token)
    s.start(*sorted(everyone))
    s.until(lambda: s.rings() == [everyone] and s.writable(1), "one ring", within=within + token)
    s.split([1], sorted(everyone - {1}))
    s.until(lambda: s.ring(2) == everyone - {1} and s.writable(2), "a ring without node 1", within=2 * token)
    written = s.acked(2, "x")
    s.heal()
    s.until(lambda: s.rings() == [everyone] and s.visible(written) == everyone, "node 1", within=within)
