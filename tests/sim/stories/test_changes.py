"""Tests configuration changes, and nodes with different configurations, while the network is split."""

from __future__ import annotations

import pytest

from tests.sim.stories.story import Story


@pytest.mark.slow
def test_a_newcomer_joins_the_minority_first(story: Story) -> None:
    """A node that was added is not expected before it has joined (Q1).

    Until then 3 votes are expected, and afterwards 4. Here the new node joins a node that is cut off. Their 2 of 4
    votes do not suffice, so only the other two nodes are quorate, with 2 of 3.
    """
    s = story(3, administered=("add",))
    s.formed()
    s.add(4, at=1, joins=False)
    s.split([1], [2, 3], [4])
    s.settled([1], [2, 3], [4])
    s.run(1.0)
    s.split([1, 4], [2, 3])
    s.settled([1, 4], [2, 3])
    s.run(1.0)
    assert s.quorate() == {2, 3}
    s.heal()
    s.formed()
    s.split([1, 4], [2, 3])
    s.settled([1, 4], [2, 3])
    s.run(1.0)
    assert s.quorate() == set()


@pytest.mark.slow
def test_a_node_that_cannot_take_a_shorter_token(story: Story) -> None:
    """A node's verdict ends before others may exclude the node, even if they use a shorter token timeout (Q4).

    Nodes 1 and 2 exclude nodes after 0.15 s. Node 3 is in their ring but cannot accept that configuration; its own
    timeout is 0.6 s.
    """
    s = story(3, administered=("token",))
    s.miss_change(3, "token", "150")
    s.formed()
    s.run(0.5)
    s.split([1, 2], [3])
    s.until(lambda: s.ring(1) == {1, 2} and 1 in s.quorate(), "a quorate ring of 1 and 2")
    assert 3 not in s.quorate()
    s.give_address(3)
    s.heal()
    s.formed()


def test_a_longer_token_while_the_cluster_runs(story: Story) -> None:
    """A longer token timeout does not let verdicts expire in the current ring (Q4).

    Until the next ring a verdict must end as early as before, so the token must not rest longer either.
    """
    s = story(3, administered=("token",))
    s.formed()
    s.set_token(3000, at=1)
    s.run(5.0)
    assert s.lapses() == 0


@pytest.mark.slow
def test_a_node_dies_after_the_token_became_longer(story: Story) -> None:
    """The remaining nodes stay quorate while they wait for a dead one, although their timeout has just changed (Q4).

    Until the token counts as lost, only pings renew the verdicts. They must be as frequent as the verdicts require.
    """
    s = story(4, administered=("token",))
    s.formed()
    s.set_token(3000, at=1)
    s.run(0.1)
    s.kill(4)
    s.settled([1, 2, 3])
    s.ready(1, 2, 3)
    assert s.lapses() == 0


@pytest.mark.slow
def test_a_node_is_removed_after_the_token_became_longer(story: Story) -> None:
    """The remaining nodes stay quorate while they wait until a removed node's verdict has expired."""
    s = story(4, administered=("token", "remove"))
    s.formed()
    s.set_token(3000, at=1)
    s.run(0.1)
    s.remove(4, at=1)
    s.until(lambda: s.ring(1) == s.ring(2) == s.ring(3) == {1, 2, 3}, "the ring without node 4")
    s.ready(1, 2, 3)
    assert s.lapses(1, 2, 3) == 0


def test_a_longer_token_covers_longer_outages_at_once(story: Story) -> None:
    """Verdicts last as long as the new token timeout permits, without a membership change."""
    s = story(3, administered=("token",))
    s.formed()
    s.set_token(3000, at=1)
    s.run(0.1)
    ring = s.ring_id(1)
    s.split([1], [2], [3])
    s.run(1.5)
    s.heal()
    s.run(1.0)
    assert (s.lapses(), s.ring_id(1)) == (0, ring)


@pytest.mark.slow
def test_a_shorter_token_excludes_a_dead_node_sooner(story: Story) -> None:
    """Once verdicts expire sooner, a dead node is not waited for any longer than the new timeout requires."""
    s = story(4, administered=("token",))
    s.formed()
    s.set_token(3000, at=1)
    s.run(0.1)
    s.set_token(600, at=1)
    s.run(4.0)
    s.kill(4)
    s.run(0.9)
    assert s.rings() == [{1, 2, 3}]
    assert s.lapses() == 0


def test_all_others_restart_after_the_token_became_shorter(story: Story) -> None:
    """Restarted nodes wait for verdicts that depend on the previous, longer token timeout (Q4).

    Node 3 is cut off and still trusts its last verdict, while the others restart with the shorter timeout.
    """
    s = story(3, administered=("token",))
    s.formed()
    s.set_token(3000, at=1)
    s.run(5.0)
    s.set_token_unreported(600, at=1, by=3)
    s.split([1, 2], [3])
    s.power_off(1, 2)
    s.start(1, 2)
    s.until(lambda: s.quorate() == {1, 2}, "a quorate ring of 1 and 2")


@pytest.mark.slow
def test_all_others_restart_after_the_first_token_became_shorter(story: Story) -> None:
    """The same holds if the previous token timeout is that of the first configuration, to which no node had to agree
    (Q4)."""
    s = story(3, administered=("token",))
    s.formed()
    s.run(3.0)
    s.set_token_unreported(60, at=1, by=3)
    s.split([1, 2], [3])
    s.power_off(1, 2)
    s.start(1, 2)
    s.until(lambda: s.quorate() == {1, 2}, "a quorate ring of 1 and 2")


def test_a_node_that_was_off_when_the_token_became_longer(story: Story) -> None:
    """A node that returns with an older, shorter token timeout does not lose its verdict.

    In this ring the token rests no longer than that timeout allows.
    """
    s = story(3, administered=("token",))
    s.miss_change(3, "token", "3000")
    s.formed()
    before = s.lapses()
    s.acked(1, "x")  # an idle token rests at the last sender
    s.run(5.0)
    assert s.lapses() == before
    s.give_address(3)
    s.split([1, 2], [3])
    s.settled([1, 2], [3])
    s.heal()
    s.formed()


@pytest.mark.slow
def test_two_removed_at_once_and_a_cut_at_the_last_agreement(story: Story) -> None:
    """A removal of two nodes at once is refused, because a partition during the change could leave two quorate parts
    (Q1).

    Nodes 4 and 5 are absent. If 3 were cut off just before receiving the last agreement, {1,2} would have 2 of 3 votes
    and {3,4,5} 3 of 5. The refusal suggests removing one node at a time.
    """
    s = story(5, administered=("remove",))
    s.formed()
    s.split([1, 2, 3], [4, 5])
    s.settled([1, 2, 3], [4, 5])
    s.ready(1, 2, 3)
    refused = s.remove_unreported(4, 5, at=2, by=3)
    s.split([1, 2], [3, 4, 5])
    s.settled([1, 2], [3, 4, 5])
    s.run(1.0)
    assert s.quorate() == {3, 4, 5}
    assert "one node at a time" in refused
    s.split([1, 2, 3], [4, 5])
    s.settled([1, 2, 3], [4, 5])
    s.ready(1, 2, 3)
    s.remove(4, at=2)
    s.ready(1, 2, 3)
    assert s.remove_unreported(5, at=2, by=3) == ""
    s.split([1, 2], [3, 5], [4])
    s.settled([1, 2], [3, 5], [4])
    s.run(1.0)
    assert s.quorate() == {1, 2}


def test_a_removal_that_one_alone_heard(story: Story) -> None:
    """A removal that only one node has completed is completed by the others when they meet that node.

    Node 3 is absent and is removed, and the network splits when only node 2 has received the last agreement. After a
    power failure nodes 1 and 3 are quorate together. But node 1 had agreed, so it applies the change once it reaches
    node 2, which can be quorate only together with node 1.
    """
    s = story(3, administered=("remove",))
    s.formed()
    s.split([1, 2], [3])
    s.settled([1, 2], [3])
    s.ready(1, 2)
    assert s.remove_unreported(3, at=2, by=1) == ""
    s.split([2], [1, 3])
    s.run(0.1)
    s.power_off(1, 2, 3)
    s.start(1, 2, 3)
    s.settled([2], [1, 3])
    s.run(1.0)
    assert s.quorate() == {1, 3}
    s.heal()
    s.until(lambda: s.ring(2) == {1, 2} and s.quorate() == {1, 2}, "the ring without node 3")


@pytest.mark.slow
def test_all_others_restart_with_an_edited_shorter_token(story: Story) -> None:
    """Restarted nodes also know the previous token timeout if an administrator edited their files meanwhile (Q4)."""
    s = story(3, administered=("token",))
    s.formed()
    s.run(3.0)
    s.split([1, 2], [3])
    s.power_off(1, 2)
    s.miss_change(3, "token", "60")
    s.start(1, 2)
    s.until(lambda: s.quorate() == {1, 2}, "a quorate ring of 1 and 2")
    s.give_address(3)


def test_a_node_catches_up_in_a_ring_without_quorum(story: Story) -> None:
    """A node that receives a configuration with fewer votes keeps no number of its older one (L1).

    Node 3 receives it from node 2, and neither has a vote any more. Both are quorate once node 1 returns.
    """
    s = story(3, administered=("votes",))
    s.formed()
    for node in (3, 2):
        s.set_votes(node, 0, at=1)
        s.run(0.5)
        s.leave(node)
        s.settled(range(1, node))
        s.ready(1)
    s.leave(1)
    s.run(0.5)
    s.start(2, 3)
    s.settled([2, 3])
    s.run(0.5)
    s.formed(1)
