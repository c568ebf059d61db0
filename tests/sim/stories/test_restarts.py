"""Tests that the other nodes do not notice a planned restart (L9), and that carrying their verdicts is safe (Q4)."""

from __future__ import annotations

import pytest

from clusterd.node.lame_duck import LONGEST
from clusterd.node.leave import GOODBYE_WAIT
from tests.sim.arbiter.setup import COROSYNC, ArbiterSetup
from tests.sim.build import CONFIG
from tests.sim.config_text import Draft
from tests.sim.restarts import may_fail
from tests.sim.stories.language import StoryCluster
from tests.sim.stories.story import Story
from tests.sim.stories.test_arbiter import with_arbiter
from tests.sim.stories.wire import LAME_DUCK

full = pytest.mark.full
SLOW_RECORD = 1.5  # seconds: three leases


def delay_record(s: StoryCluster, seconds: float = SLOW_RECORD) -> None:
    """Let the arbiter's disk hang from now on, for that long."""
    s.arbiter.hung = True
    s.stage.clock.after(seconds, s.arbiter.repair_disk)


def restart_in_turn(s: StoryCluster, down: float = 0.5) -> None:
    nodes = s.stage.plan.nodes
    for node in nodes:
        with s.unnoticed_by(*(other for other in nodes if other != node)):
            s.restarted(node, down)


def is_running(s: StoryCluster, node: int) -> bool:
    return s.stage.hosts[node].up


def test_two_nodes_with_an_arbiter_restart_in_turn(story: Story) -> None:
    restart_in_turn(with_arbiter(story))


@full
def test_three_nodes_restart_in_turn(story: Story) -> None:
    s = story(3)
    s.formed()
    restart_in_turn(s)


@full
def test_four_nodes_with_an_arbiter_restart_in_turn(story: Story) -> None:
    restart_in_turn(with_arbiter(story, 4))


@full
def test_the_third_of_four_nodes_restarts(story: Story) -> None:
    """Both nodes that stay need the promises of the third one, and the answers of each other."""
    s = with_arbiter(story, 4)
    s.power_off(4)
    s.formed(1, 2, 3)
    with s.unnoticed_by(1, 2):
        delay_record(s)
        s.restarted(3)


@full
def test_a_restart_in_a_large_ring_that_needs_the_arbiter(story: Story) -> None:
    """The barrier waits for the vote, so the stores must not wait for the barrier before they report."""
    s = story(11, device=True, device_votes=10, arbiter=ArbiterSetup(algorithm="lms"))
    s.formed()
    with s.unnoticed_by(*range(1, 11)):
        s.stopped(11)
        s.until(lambda: s.writable(1), "writes", within=0.5)
        s.formed(11)


@full
def test_a_restart_beside_a_distant_corosync_qnetd(story: Story) -> None:
    """It votes as soon as the lame duck has disconnected."""
    s = with_arbiter(story, arbiter=ArbiterSetup(kind=COROSYNC, delay=0.1))
    restart_in_turn(s)
    s.until(lambda: may_fail(s.stage.hosts[1]), "node 1 to be spared")
    s.leave(1)
    s.until(lambda: s.held_only_by(2) == {2}, "writes without node 1", within=0.5)


def test_writes_and_leases_wait_for_a_slow_record(story: Story) -> None:
    """The node that leaves is a lame duck without a verdict. Nothing is written before the arbiter has its record."""
    s = with_arbiter(story)
    with s.unnoticed_by(1):
        delay_record(s)
        s.leave(2)
        s.run(0.1)
        revision, lease = s.revision(1), s.stage.lock_load.keep(1, "late")
        s.run(SLOW_RECORD - 0.2)
        assert (s.quorate(), s.revision(1), is_running(s, 2), lease.over) == ({1}, revision, True, False)
        s.until(lambda: bool(lease.token) and not is_running(s, 2), "the lease, and the exit", within=0.3)


@full
def test_writes_wait_for_a_returning_node_with_a_slow_disk(story: Story) -> None:
    """Both of two nodes must have the new epoch on disk."""
    s = with_arbiter(story)
    with s.unnoticed_by(1):
        s.stopped(2)
        s.start(2)
        s.until(lambda: s.ring(1) == {1, 2}, "the ring of both")
        s.hang_disk(2)
        s.run(1.0)
        assert not s.writable(1)
        s.hang_disk(2, hung=False)
        s.formed()


@full
def test_the_announcement_of_the_leave_is_lost(story: Story) -> None:
    """It is repeated, so that the other node need not wait for a timeout."""
    s = with_arbiter(story)
    with s.unnoticed_by(1):
        lost = s.lose(lambda m: (m.kind, m.sender) == ("join", 2), times=3)
        s.leave(2)
        s.until(lambda: s.held_only_by(1) == {1}, "writes without node 2", within=0.3)
        assert lost.left == 0


@full
def test_a_node_that_is_no_lame_duck(story: Story) -> None:
    """Its messages are lost. The rest of the lease suffices for an arbiter with an ordinary disk."""
    s = with_arbiter(story)
    s.lose(lambda m: m.kind == LAME_DUCK, times=None)
    with s.unnoticed_by(1):
        s.leave(2)
        s.run(0.7)
        assert not is_running(s, 2)  # nor does it wait long for an answer
        s.formed(2)


def test_the_verdict_ends_if_the_arbiter_takes_too_long(story: Story) -> None:
    s = with_arbiter(story)
    delay_record(s, 4.5)
    s.leave(2)
    s.run(LONGEST - 0.1)
    assert (s.quorate(), is_running(s, 2)) == ({1}, True)
    s.run(0.7)
    assert (s.quorate(), is_running(s, 2)) == (set(), False)
    s.ready(1)


def test_a_second_request_to_leave_does_not_prolong_the_lame_duck_period(story: Story) -> None:
    s = with_arbiter(story)
    delay_record(s, 4.5)
    s.leave(2)
    s.run(LONGEST - 0.1)
    s.leave(2)
    s.run(0.7)
    assert not is_running(s, 2)


@full
def test_nothing_is_carried_while_the_arbiter_is_away(story: Story) -> None:
    s = with_arbiter(story)
    s.arbiter.kill()
    s.run(0.1)
    s.leave(2)
    s.run(0.15)
    assert (s.quorate(), is_running(s, 2)) == (set(), False)


@full
def test_nothing_is_carried_once_the_arbiter_has_refused(story: Story) -> None:
    s = with_arbiter(story)
    s.arbiter.full = True
    s.leave(2)
    s.run(0.15)
    assert (s.quorate(), is_running(s, 2)) == (set(), False)


@full
def test_nothing_is_carried_after_silence(story: Story) -> None:
    """Node 4 leaves while the ring waits for node 3, which has given up nothing. The old lease would still last."""
    s = with_arbiter(story, 4)
    delay_record(s, 2.0)
    s.power_off(3)
    s.run(0.5)
    s.leave(4)
    assert s.quorate() == {1, 2}
    s.until(lambda: s.ring(1) == {1, 2}, "a ring without both")
    s.run(0.05)
    assert s.quorate() == set()


@full
def test_both_nodes_leave_together(story: Story) -> None:
    s = with_arbiter(story)
    s.leave(1, 2)
    s.run(0.1)
    assert not is_running(s, 1) and not is_running(s, 2)


@full
def test_the_node_that_left_returns_at_once_and_reaches_only_the_arbiter(story: Story) -> None:
    """It wins the tie, because node 2 is cut off from the arbiter. By then, the last promise has run out."""
    s = with_arbiter(story)
    s.arbiter.cut(2)
    s.leave(1)
    s.run(0.3)
    assert s.quorate() == {2}
    s.kill(1)
    s.split([1], [2])
    s.start(1)
    s.until(lambda: 1 in s.quorate(), "a vote for node 1")


@full
def test_a_returning_node_with_a_shorter_token_timeout_is_cut_off(story: Story) -> None:
    """It forms its own ring sooner than the lease of node 1 would last by the timeout of node 1."""
    s = with_arbiter(story)
    s.stopped(2)
    files, text = s.stage.hosts[2].storage.files, s.stage.administrator.text()
    draft = Draft(text, 1)
    draft.version += 1
    draft.totem.set("token", "100")
    files[CONFIG] = draft.text()
    s.split([1], [2])
    s.start(2)
    s.run(1.5)  # at first, it still waits as long as its predecessor
    s.lose(lambda m: (m.kind, m.sender) == ("multicast", 2), times=None)
    s.heal()
    s.until(lambda: s.ring(1) == {1, 2}, "the ring of both")
    s.split([1], [2])
    s.run(1.0)
    s.kill(2)
    files[CONFIG] = text


@full
def test_the_other_node_keeps_its_lease_when_one_gives_way(story: Story) -> None:
    """The node with the failed disk forms its own ring only after its last promise has run out."""
    s = with_arbiter(story)
    lease = s.stage.lock_load.keep(2, "job")
    s.until(lambda: bool(lease.token), "the lease")
    s.fill_disk(1)
    s.write(2, "x")
    s.until(lambda: s.quorate() == {2}, "node 1 to give way")
    delay_record(s, 2.5)
    s.ready(2)
    assert (s.lapses(2), lease.over) == (0, False)


@full
def test_a_node_leaves_soon_after_another_one_was_stopped_and_removed(story: Story) -> None:
    """The removed node has given up its verdict, so the next ring need not wait for its lease."""
    s = story(4, administered=("remove", "token"))
    s.formed()
    s.set_token(3000, at=1)
    s.stopped(4)
    s.formed(1, 2, 3)
    s.remove(4, at=1)
    s.leave(3)
    s.until(lambda: s.ring(1) == {1, 2}, "a ring without node 3", within=0.3)


@full
def test_a_message_lost_at_every_step_of_a_restart(story: Story) -> None:
    s = with_arbiter(story)
    with s.unnoticed_by(1):
        delay_record(s, 0.7)
        with s.each_loss(sample=30, pairs=3):
            s.restarted(2, down=0.0)
        s.formed(2)


@full
def test_a_crash_at_every_step_of_a_restart(story: Story) -> None:
    """No two nodes are quorate apart, and no acknowledged write is lost."""
    s = with_arbiter(story)
    kept = s.acked(2, "x")
    with s.each_crash(sample=30, pairs=3):
        delay_record(s, 0.2)
        s.write(1, "y")
        s.restarted(2, down=0.0)
        s.acked(1, "z")
    s.run(1.5)
    s.formed()
    assert s.visible(kept) == {1, 2}


@pytest.mark.slow
def test_steady_writes_do_not_delay_a_goodbye_under_allow_downscale(story: Story) -> None:
    s = story(3, allow_downscale=True)
    s.set_round_trip(0.008)
    s.formed()

    def write() -> None:
        s.write(1, "x")
        s.write(3, "y")

    for step in range(100):
        s.stage.clock.after(0.004 * step, write)
    s.run(0.1)
    s.leave(2)
    s.run(GOODBYE_WAIT / 2)
    assert not s.stage.hosts[2].up
