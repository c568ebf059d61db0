"""Tests that a cluster without events is quiet."""

from __future__ import annotations

import pytest

from tests.sim.stories.story import Story


@pytest.mark.full
@pytest.mark.timeout(1200)
def test_a_healthy_cluster_logs_nothing(story: Story) -> None:
    """Three nodes without clients log nothing and report no change in five minutes (in an hour with `make stories`)."""
    s = story(3, links=2)
    s.formed()
    s.run(5.0)
    hosts = s.stage.hosts.values()

    def news() -> list[tuple[int, int]]:
        return [(host.log.lines, len(host.process.events)) for host in hosts if host.log and host.process]

    before = news()
    s.run(3600.0 if story.exhaustive else 300.0)
    assert len(before) == 3 and news() == before
