"""Tests clusters at several sites: the route of the token (O7), and the loss of a site (T1)."""

from __future__ import annotations

import pytest

from tests.sim import promised_failure
from tests.sim.build import CONFIG
from tests.sim.checkers import predictions
from tests.sim.config_text import Draft
from tests.sim.history import ACKED
from tests.sim.sites import Sites
from tests.sim.stories.language import StoryCluster
from tests.sim.stories.story import Story
from tests.sim.stories.test_arbiter import with_arbiter
from transport.ids import NodeId

FAR = Sites("ABABABAB", 0.16)
"""By id, a rotation would take 640 ms, which is longer than the token timeout."""


def ends_by_site(s: StoryCluster) -> None:
    """Check the route of FAR, and end the story."""
    assert s.routes() == {(1, 3, 5, 7, 2, 4, 6, 8)}
    s.converges()
    s.run(1.0)  # the other site learns a rotation later that the last write is committed


def survives(s: StoryCluster, *failed: NodeId, may_fail: str) -> bool:
    """Cut the power, and return True if the writes go on. All must have predicted that, and named these sites."""
    predicted = promised_failure.predict(s.stage, s.stage.plan.nodes)
    experiment = promised_failure.fail(s.stage, predicted, failed)
    predictions.check(experiment)
    assert {each.sites for each in predicted.values()} == {tuple(may_fail)}
    return experiment.went_on


@pytest.mark.full
@pytest.mark.timeout(1200)
def test_64_nodes_added_in_turn_form_a_ring_within_five_seconds(story: Story) -> None:
    s = story(64, sites=Sites("AB" * 32, 0.03))
    s.start(*range(1, 65))
    s.until(lambda: len(s.quorate()) == 64 and s.rings() == [set(range(1, 65))], "one ring", within=5.0)
    ring = s.ring_id(1)
    s.formed()
    s.acked(64, "x")
    assert s.ring_id(1) == ring


@pytest.mark.slow
def test_a_changed_site_changes_the_route_without_a_loss(story: Story) -> None:
    s = story(4, sites=Sites("abab", 0.03), administered=("site",), confirm=6)
    s.formed()
    calls = [s.write(node, f"before{node}") for node in (1, 2, 3, 4)]
    s.set_sites("ABAB", at=2)
    calls += [s.write(node, f"after{node}") for node in (1, 2, 3, 4)]
    s.until(lambda: not s.unconfirmed(), "the confirmation")
    assert s.routes() == {(1, 3, 2, 4)}
    assert {s.ended(call).outcome for call in calls} == {ACKED}
    assert (s.lapses(), s.version(1)) == (0, 2)


@pytest.mark.full
def test_sites_that_break_the_ring_are_rolled_back(story: Story) -> None:
    s = story(8, sites=FAR, administered=("site",), confirm=6)
    s.formed()
    s.stage.administrator.set_sites(s.stage.hosts[2], "AAAABBBB")
    s.until(lambda: s.version(8) == 3, "the rollback", within=30.0)
    s.formed()
    ends_by_site(s)


@pytest.mark.full
def test_the_lowest_node_has_missed_the_sites(story: Story) -> None:
    """Its route is too long for a ring, so it must get the configuration outside of one."""
    s = story(8, sites=FAR, administered=("site",))
    draft = Draft(s.stage.administrator.text(), 1)
    draft.version = 0
    for section in draft.nodes.values():
        section.set("site", None)
    for node in draft.nodes:
        s.stage.hosts[node].storage.files[CONFIG] = draft.text() if node == 1 else s.stage.recipe.text
    s.formed()
    ends_by_site(s)


@pytest.mark.slow
def test_nodes_that_disagree_follow_the_lowest(story: Story) -> None:
    s = story(4, sites=Sites("ABAB", mistaken=(2, 3, 4)))
    s.formed()
    rings = s.rings_formed(1)
    s.set_sites("BABA", at=3)
    s.run(1.0)
    assert (s.routes(), s.rings_formed(1)) == ({(1, 3, 2, 4)}, rings)


@pytest.mark.slow
@pytest.mark.parametrize("room", [(1, 3), pytest.param((2, 4), marks=pytest.mark.full)])
def test_two_rooms_and_an_arbiter_lose_either_room(story: Story, room: tuple[NodeId, ...]) -> None:
    s = with_arbiter(story, 4, sites=Sites("ABAB", 0.03))
    s.acked(room[0], "x")
    assert survives(s, *room, may_fail="AB")


@pytest.mark.full
def test_a_room_may_not_fail_if_only_it_reaches_the_arbiter(story: Story) -> None:
    s = with_arbiter(story, 4, sites=Sites("ABAB", 0.03))
    s.arbiter.cut(2)
    s.arbiter.cut(4)
    s.run(3.0)
    assert not survives(s, 1, 3, may_fail="B")


@pytest.mark.full
def test_a_node_without_a_site_may_be_in_either_room(story: Story) -> None:
    s = story(5, sites=Sites("AABBb"))
    s.formed()
    s.run(1.0)
    assert not survives(s, 3, 4, 5, may_fail="")
