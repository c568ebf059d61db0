"""Runs stories once for every step in them, with that step failing (tests/sim/stories/branches.py).

The number of tried steps is printed. `make stories` tries all of them.
"""

from __future__ import annotations

import pytest

from tests.sim.stories.story import Story

pytestmark = pytest.mark.timeout(600)  # enough for a busy machine; each takes ten seconds of CPU time


@pytest.mark.full
def test_a_message_lost_at_every_step_of_losing_a_node(story: Story) -> None:
    """After the loss of a node a ring forms in time, and no write is lost or repeated, whichever message gets lost.

    This covers each message of gather, commit, recovery and barrier, and of the first token visits. Node 3 dies with a
    message that node 2 is missing, so there is something to recover.
    """
    s = story(3)
    s.formed()
    kept = s.acked(1, "x")
    lost = s.lose(lambda m: m.kind == "multicast" and m.author == 3 and m.receiver == 2, times=None)
    last = s.write(3, "z")
    s.until(lambda: 1 in s.on_disk(last), "the message at node 1")
    with s.each_loss(sample=25, pairs=2):
        s.kill(3)
        lost.left = 0
        s.write(1, "y")
        s.settled([1, 2])
        s.ready(1, 2)
        s.acked(2, "y")
    s.formed()
    s.run(0.1)
    assert s.visible(kept) == {1, 2, 3}
    assert s.retry(last, 2).outcome == "acked"


@pytest.mark.slow
def test_a_message_lost_at_every_step_of_a_merge(story: Story) -> None:
    """When two parts of a cluster merge and one receives the other's state, no acknowledged write is lost, whichever
    message gets lost."""
    s = story(3)
    s.formed()
    s.split([1], [2, 3])
    s.settled([1], [2, 3])
    s.ready(2, 3)
    kept = s.acked(2, "x")
    with s.each_loss(sample=15, pairs=2):
        s.heal()
        s.write(3, "y")
        s.settled([1, 2, 3])
        s.ready(1, 2, 3)
        s.acked(1, "y")
    s.formed()
    s.run(0.1)
    assert s.visible(kept) == {1, 2, 3}


@pytest.mark.full
def test_a_crash_at_every_step_of_recovery_and_of_opening_a_primary(story: Story) -> None:
    """Acknowledged writes survive a crash at any step while a ring recovers messages and a primary opens.

    A node crashes just before or after each message and each answer of a disk, by SIGKILL or power failure. All nodes
    form one cluster again once the crashed node is back.
    """
    s = story(3)
    s.formed()
    kept = s.acked(1, "x")
    lost = s.lose(lambda m: m.kind == "multicast" and m.author == 3 and m.receiver == 2, times=None)
    last = s.write(3, "z")
    s.until(lambda: 1 in s.on_disk(last), "the message at node 1")
    with s.each_crash(sample=10):
        s.kill(3)
        lost.left = 0
        s.settled([1, 2])
        s.ready(1, 2)
        s.acked(2, "y")
    s.formed()
    s.run(0.1)
    assert s.visible(kept) == {1, 2, 3}
    assert s.retry(last, 2).outcome == "acked"


@pytest.mark.slow
def test_a_crash_at_every_step_of_a_return(story: Story) -> None:
    """Acknowledged writes survive a crash at any step while a node returns from a power failure and fetches what it is
    missing."""
    s = story(3)
    s.formed()
    s.power_off(3)
    s.settled([1, 2])
    s.ready(1, 2)
    kept = s.acked(2, "x")
    with s.each_crash(sample=10):
        s.start(3)
        s.write(1, "y")
        s.settled([1, 2, 3])
        s.ready(1, 2, 3)
        s.acked(3, "z")
    s.formed()
    s.run(0.1)
    assert s.visible(kept) == {1, 2, 3}


@pytest.mark.full
def test_a_crash_at_every_step_of_a_restart_of_all(story: Story) -> None:
    """Acknowledged writes survive a crash at any step while all nodes return from a power failure during a write, with
    logs that end differently."""
    s = story(3)
    s.formed()
    kept = s.acked(1, "x")
    s.run(0.1)
    s.write(2, "y")
    s.run(0.003)
    s.power_off(1, 2, 3)
    with s.each_crash(sample=10):
        s.start(1, 2, 3)
        s.settled([1, 2, 3])
        s.ready(1, 2, 3)
        s.acked(3, "z")
    s.formed()
    s.run(0.1)
    assert s.visible(kept) == {1, 2, 3}
