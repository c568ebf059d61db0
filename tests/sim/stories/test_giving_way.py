"""Tests a node that is up and cannot write to its disk (docs/internals/store-protocol.md, "Stepping down")."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from clusterd.config.sections import HANG_TIMEOUT
from clusterd.node.give_way import PROBE_INTERVAL, Notice
from quorum.reasons import GIVING_WAY
from tests.sim.arbiter.setup import COROSYNC, ArbiterSetup
from tests.sim.checkers.predictions import WITHIN
from tests.sim.history import ACKED, Call
from tests.sim.stories.language import StoryCluster
from tests.sim.stories.story import Story
from tests.sim.stories.test_arbiter import reconnect, with_arbiter, write_alone
from transport.events import PeerMessage
from transport.ids import NodeId

full = pytest.mark.full


def writes_again(s: StoryCluster, node: NodeId, within: float = WITHIN) -> Call:
    """Write on `node` until that succeeds, which must take at most `within` seconds from now."""
    end = s.stage.clock.now + within
    while (call := s.ended(s.write(node, "again"))).outcome != ACKED:
        s.until(lambda: s.writable(node), "writes", within=end - s.stage.clock.now)
    assert s.stage.clock.now <= end
    return call


@pytest.mark.slow
def test_a_full_disk_does_not_stop_two_nodes_with_an_arbiter(story: Story) -> None:
    """Node 1 would win the tie. It returns by itself, and has missed nothing."""
    s = with_arbiter(story)
    s.fill_disk(1)
    call = writes_again(s, 2)
    assert (s.quorate(), s.held_only_by(2), s.notice(2, 1)) == ({2}, {2}, Notice.DISK_FAILED)
    assert GIVING_WAY in s.why_read_only(1)
    s.fill_disk(1, full=False)
    s.formed()
    assert (s.on_disk(call), s.notice(2, 1)) == ({1, 2}, None)


@pytest.mark.slow
def test_a_hanging_disk_does_not_stop_two_nodes(story: Story) -> None:
    """With two_node each node is quorate alone. Node 1 must not be, neither while it is away nor afterwards."""
    s = story(2, two_node=True)
    s.formed()
    s.hang_disk(1)
    call = writes_again(s, 2, HANG_TIMEOUT + WITHIN)
    assert s.quorate() == {2}
    s.power_off(2)
    s.hang_disk(1, hung=False)
    s.run(3.0)
    s.refused(1, "stale")
    s.formed(2)
    assert s.on_disk(call) == {1, 2}


def four_with_one_away(story: Story, **quorum: object) -> StoryCluster:
    s = story(4, **quorum)  # type: ignore[arg-type]
    s.formed()
    s.run(1.0)
    s.power_off(4)
    s.run(2.0)
    return s


def last_two_standing(story: Story) -> StoryCluster:
    s = story(3, last_man_standing=True, last_man_standing_window=0.5, auto_tie_breaker="lowest", wait_for_all=True)
    s.formed()
    s.power_off(3)
    s.until(lambda: s.voter_set(1) == {1, 2}, "two voters")
    return s


def started(s: StoryCluster) -> StoryCluster:
    s.formed()
    s.run(1.0)
    return s


CLUSTERS: dict[str, tuple[Callable[[Story], StoryCluster], NodeId, bool]] = {  # the sick node, and if it must leave
    "arbiter, node 1": (with_arbiter, 1, True),
    "arbiter, node 2": (with_arbiter, 2, True),
    "corosync-qnetd": (lambda story: with_arbiter(story, arbiter=ArbiterSetup(COROSYNC)), 1, True),
    "arbiter, one of four away": (lambda story: four_with_one_away(story, device=True, device_votes=1), 1, True),
    "two_node": (lambda story: started(story(2, two_node=True)), 1, True),
    "tie breaker": (lambda story: started(story(2, auto_tie_breaker="lowest")), 2, True),
    "tie breaker, one of four away": (lambda story: four_with_one_away(story, auto_tie_breaker="lowest"), 2, True),
    "last man standing": (last_two_standing, 2, True),
    "two with unequal votes": (lambda story: started(story(2, votes={2: 2})), 1, True),
    "three, the leader": (lambda story: started(story(3)), 1, False),
    "three with unequal votes": (lambda story: started(story(3, votes={1: 2, 2: 2})), 1, False),
    "four with an arbiter": (lambda story: with_arbiter(story, 4), 1, False),
}


@full
@pytest.mark.parametrize("trouble", ["fill_disk", "hang_disk"])
@pytest.mark.parametrize("cluster", CLUSTERS)
def test_the_others_write_again(story: Story, cluster: str, trouble: str) -> None:
    """In every cluster that could lose the node. It leaves the ring only where that is necessary."""
    create, sick, leaves = CLUSTERS[cluster]
    s = create(story)
    others = s.ring(sick) - {sick}
    getattr(s, trouble)(sick)
    writes_again(s, min(others), WITHIN + HANG_TIMEOUT * (leaves and trouble == "hang_disk"))
    s.run(12.0)
    assert s.quorate() == s.ring(min(others)) == (others if leaves else others | {sick})
    s.acked(max(others), "later")


@pytest.mark.slow
def test_a_node_stays_if_the_others_could_not_continue(story: Story) -> None:
    """Giving way would cost both nodes their quorum. It follows as soon as the arbiter is back."""
    s = with_arbiter(story)
    s.arbiter.kill()
    s.fill_disk(1)
    s.unknown(s.write(2, "x"))
    assert (s.rings(), s.lapses()) == ([{1, 2}], 0)
    s.arbiter.start()
    s.until(lambda: s.quorate() == {2}, "a vote for node 2", within=20.0)


@full
def test_a_corosync_qnetd_does_not_choose_the_node_that_gives_way(story: Story) -> None:
    s = with_arbiter(story, arbiter=ArbiterSetup(COROSYNC))
    s.fill_disk(1)
    writes_again(s, 2)


@full
def test_the_last_node_keeps_its_quorum_with_a_failed_disk(story: Story) -> None:
    """Nobody else could get the arbiter's vote, and the node's guests need it."""
    s = with_arbiter(story)
    write_alone(s)
    lapses = s.lapses(1)
    s.fill_disk(1)
    s.unknown(s.write(1, "y"))
    assert (s.quorate(), s.lapses(1)) == ({1}, lapses)


@full
def test_a_tie_breaker_with_a_failed_disk_stays(story: Story) -> None:
    s = started(story(2, auto_tie_breaker="lowest"))
    s.fill_disk(1)
    s.unknown(s.write(2, "x"))
    s.run(3.0)
    assert (s.rings(), s.lapses()) == ([{1, 2}], 0)


def test_nobody_writes_if_only_the_failed_disk_has_the_newest_writes(story: Story) -> None:
    s = with_arbiter(story)
    call = write_alone(s)
    s.fill_disk(1)
    s.unknown(s.write(1, "unwritten"))
    reconnect(s)
    s.settled([1, 2])
    s.run(6.0)
    assert (s.rings(), s.quorate()) == ([{1, 2}], {1, 2})
    s.refused(2, "y")
    assert "the newest writes are only on node 1, which cannot write to its disk" in s.why_read_only(2)
    s.fill_disk(1, full=False)
    s.formed()
    assert s.visible(call) == {1, 2}


@full
def test_a_failed_disk_that_is_the_source_of_a_catch_up(story: Story) -> None:
    """Node 1 sends what node 3 lacks from its memory."""
    s = started(story(3))
    s.split([1, 2], [3])
    s.run(2.0)
    call = s.acked(1, "x")
    s.hang_disk(1)
    s.heal()
    s.settled([1, 2, 3])
    writes_again(s, 2)
    s.run(0.1)
    assert (s.leader(3), s.visible(call)) == (1, {1, 2, 3})


def test_a_node_passes_on_its_writes_before_it_gives_way(story: Story) -> None:
    """Without an arbiter, nothing else would keep node 1 from continuing without them."""
    s = started(story(2, two_node=True))
    s.split([1], [2])
    s.run(2.0)
    call = s.acked(2, "x")
    s.fill_disk(2)
    s.unknown(s.write(2, "unwritten"))
    s.heal()
    s.settled([1, 2])
    writes_again(s, 1)
    assert s.visible(call) == {1, 2}


@full
def test_a_node_that_cannot_store_a_ring_number_says_why(story: Story) -> None:
    """A node that starts skips the reserved numbers, so node 1 cannot join its ring. The others go on without it."""
    s = started(story(3))
    s.kill(3)
    s.run(2.0)
    s.fill_disk(1)
    s.start(3)
    s.until(lambda: s.ring(2) == {2, 3} and s.notice(2, 1) == Notice.DISK_FAILED, "a ring without node 1")
    writes_again(s, 2)


def test_a_failed_disk_that_nobody_has_noticed_loses_the_tie(story: Story) -> None:
    """The arbiter would record node 1, and lock node 2 out until a recovery."""
    s = with_arbiter(story)
    s.fill_disk(1)
    s.split([1], [2])
    s.run(3.0)
    s.acked(2, "x")


def test_a_failed_disk_loses_the_choice_of_cliques(story: Story) -> None:
    """Node 2 can form a ring with either neighbor, and the lower one is in the last primary."""
    s = started(story(3))
    s.disconnect(1, 3)
    s.settled([1, 2], [3])
    s.fill_disk(1)
    writes_again(s, 2)
    assert s.ring(2) == {2, 3}


@full
def test_an_idle_node_notices_its_failed_disk(story: Story) -> None:
    s = with_arbiter(story)
    s.fill_disk(1)
    s.until(lambda: s.quorate() == {2}, "node 1 to give way", within=PROBE_INTERVAL + WITHIN)


def test_a_short_failure_costs_no_ring(story: Story) -> None:
    s = with_arbiter(story)
    before = s.ring_id(1)
    s.fill_disk(1)
    call = s.write(2, "x")
    s.run(1.5)
    s.fill_disk(1, full=False)
    assert (s.ended(call).outcome, s.ring_id(1), s.lapses()) == (ACKED, before, 0)


def keep_writing(s: StoryCluster, seconds: float) -> None:
    end = s.stage.clock.now + seconds
    while s.stage.clock.now < end:
        s.ended(s.write(2, "busy"))
        s.run(0.5)


@pytest.mark.slow
@pytest.mark.parametrize("seconds", [6, HANG_TIMEOUT - 3])
def test_a_stall_costs_no_ring(story: Story, seconds: float) -> None:
    s = with_arbiter(story)
    before = s.ring_id(1)
    s.hang_disk(1)
    s.write(2, "x")
    s.run(seconds)
    s.hang_disk(1, hung=False)
    writes_again(s, 2)
    assert (s.ring_id(1), s.lapses()) == (before, 0)


@full
@pytest.mark.parametrize("slow", [(1,), (1, 2)], ids=["one", "both"])
def test_slow_disks_cost_no_ring(story: Story, slow: tuple[NodeId, ...]) -> None:
    """As under a backup. A disk that answers does not hang, however late it is."""
    s = with_arbiter(story)
    before = s.ring_id(1)
    for seconds in (2.0, 8.0, 5.0, 8.0):
        s.slow_disk(*slow, seconds=seconds)
        keep_writing(s, 15)
    s.slow_disk(*slow, seconds=0.0)
    s.run(8.0)
    writes_again(s, 2)
    assert (s.ring_id(1), s.lapses()) == (before, 0)


@pytest.mark.slow
def test_storage_that_hangs_for_both_nodes_costs_no_ring(story: Story) -> None:
    """It resumes a moment later for one of them."""
    s = with_arbiter(story)
    before = s.ring_id(1)
    s.hang_disk(1, 2)
    keep_writing(s, HANG_TIMEOUT + WITHIN)
    s.hang_disk(2, hung=False)
    s.run(1.5)
    s.hang_disk(1, hung=False)
    writes_again(s, 2)
    assert (s.ring_id(1), s.lapses()) == (before, 0)


@full
def test_a_disk_that_does_not_complain_is_not_taken_for_a_working_one(story: Story) -> None:
    """Node 2 publishes no answers of its disk."""
    s = with_arbiter(story)
    s._running(2).give_way._answers.update = lambda *_: None  # type: ignore[method-assign]
    s.hang_disk(1)
    keep_writing(s, HANG_TIMEOUT + WITHIN)
    assert (s.rings(), s.lapses()) == ([{1, 2}], 0)


@full
def test_the_slow_probe_of_an_idle_node_does_not_lock_it_out(story: Story) -> None:
    s = with_arbiter(story)
    s.slow_disk(1, seconds=6.0)
    s.run(PROBE_INTERVAL + WITHIN)
    s.slow_disk(1, seconds=0.0)
    s.power_off(2)
    s.run(6.0)
    writes_again(s, 1)


@full
def test_a_node_returns_only_when_its_disk_is_quick_again(story: Story) -> None:
    s = with_arbiter(story)
    s.hang_disk(1)
    writes_again(s, 2, HANG_TIMEOUT + WITHIN)
    rings = s.rings_formed(2)
    s.slow_disk(1, seconds=5.0)
    s.hang_disk(1, hung=False)
    s.run(20.0)
    assert (s.quorate(), s.rings_formed(2)) == ({2}, rings)
    s.slow_disk(1, seconds=0.0)
    s.until(lambda: s.quorate() == {1, 2}, "its return", within=WITHIN)


@full
def test_a_slow_disk_is_measured_on_an_idle_node_until_it_recovers(story: Story) -> None:
    s = with_arbiter(story)

    def latency() -> float:
        return min(s._running(1).replica.disk_state(0.0).latencies)

    s.slow_disk(1, seconds=1.8)
    s.until(lambda: 1.8 <= latency() < 1.9, "two slow probes", within=PROBE_INTERVAL + WITHIN)
    s.slow_disk(1, seconds=0.0)
    s.until(lambda: latency() < 0.1, "a quick probe", within=6.0)


@full
def test_a_disk_that_comes_and_goes_does_not_form_ring_after_ring(story: Story) -> None:
    s = with_arbiter(story)
    before = s.rings_formed(2)
    for _ in range(5):
        s.fill_disk(1)
        writes_again(s, 2)
        s.run(2.0)
        s.fill_disk(1, full=False)
        s.run(5.0)
    assert s.rings_formed(2) - before == 3  # it leaves, returns once, and leaves


@full
def test_a_node_returns_if_the_others_need_its_vote(story: Story) -> None:
    """Without the arbiter node 2 has no quorum, which would end its guests. Together they have."""
    s = with_arbiter(story)
    s.fill_disk(1)
    writes_again(s, 2)
    s.arbiter.kill()
    s.until(lambda: s.rings() == [{1, 2}] and s.quorate() == {1, 2}, "quorum with node 1", within=WITHIN)
    s.arbiter.start()
    s.until(lambda: s.quorate() == {2} and s.writable(2), "writes", within=20.0)


@full
def test_a_node_returns_if_it_no_longer_holds_up_the_others(story: Story) -> None:
    s = with_arbiter(story, 4)
    s.split([1, 2, 3], [4])
    s.run(2.0)
    s.fill_disk(1)
    writes_again(s, 2)
    s.heal()
    s.until(lambda: s.quorate() == {1, 2, 3, 4} and s.writable(2), "quorum for node 1")
    s.acked(2, "x")


@full
def test_a_node_that_is_away_does_not_delay_the_rings_of_the_others(story: Story) -> None:
    s = four_with_one_away(story, device=True, device_votes=1)
    s.fill_disk(1)
    writes_again(s, 2)
    s.run(2.0)
    s.leave(3)
    s.until(lambda: s.ring(2) == {2}, "a ring without node 3", within=0.3)


@full
def test_a_node_that_gives_way_in_vain_tries_less_and_less_often(story: Story) -> None:
    """Each attempt costs both nodes their quorum. The test makes the prediction wrong."""
    s = with_arbiter(story)
    s.arbiter.kill()
    s._running(1).give_way._would_help = lambda: True
    s.fill_disk(1)
    s.write(2, "x")
    s.run(40.0)
    assert (s.lapses(2), s.quorate()) == (2, {1, 2})


def test_unknown_notices_are_ignored(story: Story) -> None:
    s = with_arbiter(story)
    s.fill_disk(1)
    writes_again(s, 2)
    give_way = s._running(1).give_way
    for payload in (b"\x62", b"\x62\x01", b"\x62\x01\xff", b"\x62\x02\x04"):
        give_way.on_peer_message(PeerMessage(2, payload), s.stage.hosts[1].now())
    assert give_way.away_since is not None
