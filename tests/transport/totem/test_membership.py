"""Tests gather, commit and recovery on a simulated network: crashes, leaves, restarts, pauses, disks and removals."""

from __future__ import annotations

import dataclasses
from itertools import pairwise
from unittest import mock

import pytest

from tests.transport.totem.evs import check
from tests.transport.totem.net import Net
from transport.config import TotemConfig
from transport.events import ConfigurationChange, Delivery, Persist
from transport.ids import NO_RING

TOKEN = TotemConfig().token


def ring_of(n: int, seed: int = 1, **options: object) -> Net:
    """Return a network of n nodes in one idle ring."""
    net = Net(n, seed, **options)  # type: ignore[arg-type]  # options of Net
    net.start()
    net.run_until(lambda: net.has_formed(net.ids), 5.0)
    net.run(0.5)
    return net


def changes(net: Net, node: int) -> list[ConfigurationChange]:
    return [e for e in net.nodes[node].trace.events if isinstance(e, ConfigurationChange)]


def delivered(net: Net, node: int) -> list[bytes]:
    return [e.payload for e in net.nodes[node].trace.events if isinstance(e, Delivery)]


@pytest.mark.parametrize("n", [2, 3, 5])
def test_a_killed_node_is_out_within_token_and_300_ms(n: int) -> None:
    """A killed node is excluded within the token timeout plus 300 ms (L2)."""
    net = ring_of(n)
    net.crash(2)
    rest = [node for node in net.ids if node != 2]
    assert net.run_until(lambda: net.has_formed(rest)) <= TOKEN + 0.300
    assert changes(net, 1)[-1].left == (2,)


@pytest.mark.full
def test_32_nodes_exclude_killed_and_leaving_nodes_as_fast() -> None:
    """With 32 nodes, killed and leaving nodes are excluded just as fast (L2)."""
    net = Net(32, 1, pings=False)
    net.start()
    net.run_until(lambda: net.has_formed(net.ids), 5.0)
    net.crash(2)
    assert net.run_until(lambda: net.has_formed([1, *range(3, 33)])) <= TOKEN + 0.300
    net.leave(5)
    assert net.run_until(lambda: net.has_formed([1, 3, 4, *range(6, 33)])) < 0.100


def test_joins_received_together_are_processed_once() -> None:
    """For joins that arrive together, the clique is computed only once."""
    net = Net(5)
    net.start()
    membership = net.nodes[1].srp._membership
    while net.nodes[1].srp.poll_transmit(net.now) is not None:
        pass
    with mock.patch.object(membership, "advance_gather", wraps=membership.advance_gather) as step:
        for node in (2, 3, 4, 5):
            join = net.nodes[node].srp._membership.make_join(True, net.now).encode(net.now)
            net.nodes[1].srp.receive(node, join, net.now)
        assert step.call_count == 0
        net.nodes[1].srp.poll_transmit(net.now)
        assert step.call_count == 1


@pytest.mark.parametrize("n", [2, 3])
def test_a_clean_leave_takes_less_than_100_ms(n: int) -> None:
    """After an announced leave, the others form their ring within 100 ms (L2)."""
    net = ring_of(n)
    net.leave(2)
    assert net.run_until(lambda: net.has_formed([node for node in net.ids if node != 2])) < 0.100


def test_a_leave_is_sent_twice_and_nothing_after_it() -> None:
    """A leave is announced twice, and nothing is sent after it."""
    net = ring_of(3)
    srp = net.nodes[2].srp
    srp.submit(b"x")
    srp.leave(net.now)
    sends = []
    while (send := srp.poll_transmit(net.now)) is not None:
        sends.append(send)
    assert [(s.kind, s.redundant, s.to) for s in sends] == [("join", True, (1, 3))] * 2
    assert srp.left
    assert srp.next_timeout() is None
    assert srp.pong_ring_id(1, net.now) == NO_RING


def test_kill_and_instant_restart_is_a_new_member_with_the_same_id() -> None:
    """A node that is killed and restarted at once counts as a new member and is not in the transitional
    configuration."""
    net = ring_of(3)
    net.crash(2)
    net.boot(2)
    net.run_until(lambda: net.has_formed([1, 2, 3]), TOKEN + 0.300)
    last = changes(net, 1)[-1]
    assert last.incarnations[2] == net.nodes[2].incarnation
    assert 2 not in next(e for e in changes(net, 1) if not e.regular).members
    check(net.traces)


def test_restart_with_the_state_directory_lost() -> None:
    """A node that has lost its state directory joins at once."""
    net = ring_of(3)
    net.crash(2)
    net.disk.pop(2)
    net.boot(2)
    net.run_until(lambda: net.has_formed([1, 2, 3]), TOKEN + 0.300)


@pytest.mark.parametrize("seconds, expelled", [(0.10, False), (0.40, False), (1.0, True), (3.0, True)])
def test_pauses(seconds: float, expelled: bool) -> None:
    """A node is not excluded after a short pause, and rejoins without a restart after a longer one (L3)."""
    net = ring_of(3)
    before = net.nodes[1].srp.ring_id
    net.pause(2, seconds)
    net.run(seconds + 1.2)
    assert net.has_formed([1, 2, 3])
    assert (net.nodes[1].srp.ring_id != before) is expelled
    check(net.traces)
    net.leases.check()


def test_a_process_resumed_after_the_token_timeout_gathers_first() -> None:
    """A process that resumes after the token timeout gathers before it processes waiting input."""
    net = ring_of(3)
    node = net.nodes[2]
    net.pause(2, 30.0)
    net.run(0.2)
    tokens = [item for item in node.inbox if item[0] == "frame" and item[2][0] == 1]
    assert tokens
    net.now += TOKEN
    for _, source, frame in tokens:
        node.srp.receive(source, frame, net.now)
    kinds = []
    while (send := node.srp.poll_transmit(net.now)) is not None:
        kinds.append(send.kind)
    assert node.srp.phase == "gather"
    assert set(kinds) == {"join"}


@pytest.mark.parametrize("n", [2, 3, 5])
def test_a_short_token_forms_rings_too(n: int) -> None:
    """With a very short token timeout, rings still form, and normal idle times do not count as pauses."""
    config = TotemConfig(token=0.05, token_retransmit=0.03, hold=0.00625, consensus=0.06)
    for seed in range(3):
        net = Net(n, seed, config)
        net.start()
        assert net.run_until(lambda net=net: net.has_formed(net.ids)) < 2.0  # type: ignore[misc]  # called at once
        net.partition([1], net.ids[1:])
        net.run(2.0)
        net.heal()
        assert net.run_until(lambda net=net: net.has_formed(net.ids)) < 2.0  # type: ignore[misc]  # called at once


def test_no_ring_above_the_seq_on_disk() -> None:
    """No node installs a ring with a seq above its reserved one."""
    net = Net(3, 1, fsync=1.0)
    net.start()
    net.run(0.4)
    assert all(node.srp.ring_id == NO_RING for node in net.alive())
    net.run_until(lambda: net.has_formed([1, 2, 3]), 3.0)
    assert all(node.srp.ring_id.seq <= net.disk[node.id] for node in net.alive())


@pytest.mark.slow
def test_a_node_that_cannot_store_a_ring_seq_disturbs_nobody() -> None:
    """A node that cannot store a ring seq does not disturb the others, and returns once its disk works."""
    net = Net(3, 1)
    net.disk |= {1: 5000, 2: 5000}
    net.partition([1, 2], [3])
    net.start()
    net.run_until(lambda: net.has_formed([1, 2], [3]))
    net.run(0.2)  # the requested blocks are on disk
    net.fsync = 60.0
    net.heal()
    net.run(3.0)
    gathers = net.nodes[1].srp.stats.gathers
    net.run(20.0)
    assert net.disk[3] < 5000
    assert net.has_formed([1, 2])
    assert net.nodes[1].srp.stats.gathers == gathers
    net.run_until(lambda: net.disk[3] > 5000, 100.0)
    assert net.run_until(lambda: net.has_formed([1, 2, 3])) < 1.0


def test_the_next_block_of_ring_seqs_is_reserved_early() -> None:
    """The next block of ring numbers is reserved before the current one is used up."""
    net = ring_of(2)
    seen: list[int] = []
    net.watch = lambda node, event: (
        seen.append(int.from_bytes(event.value, "big")) if isinstance(event, Persist) else None
    )
    for _ in range(3):
        net.crash(2)
        net.boot(2)
        net.run_until(lambda: net.has_formed([1, 2]), 3.0)
    assert all(net.disk[node] >= net.nodes[node].srp.ring_id.seq + 512 for node in (1, 2))
    assert seen


def test_partition_and_heal() -> None:
    """After a partition, both sides form rings, which merge within 2 s of the network's repair (L1)."""
    net = ring_of(5)
    net.partition([1, 2], [3, 4, 5])
    net.run_until(lambda: net.has_formed([1, 2], [3, 4, 5]), TOKEN + 0.300)
    for node in net.ids:
        net.send(node)
    net.run(0.5)
    net.heal()
    assert net.run_until(lambda: net.has_formed(net.ids)) < 2.0
    net.run(0.2)
    assert len(changes(net, 1)[-1].transitional_members) == 2
    check(net.traces)


def test_a_removed_node_is_excluded_when_its_verdict_expires() -> None:
    """A node removed from the configuration is excluded only after its verdict has expired."""
    net = ring_of(3)
    nodes = {1: 1, 3: 1}
    for node in (1, 3):
        net.nodes[node].srp.reconfigure(net.config, nodes, net.now)
        net.pump(net.nodes[node])
    assert net.run_until(lambda: net.has_formed([1, 3])) < TOKEN + 0.100
    net.run(2.0)
    assert net.has_formed([1, 3])
    assert net.leases.check()


def test_an_added_node_joins() -> None:
    """A node added to the running configuration joins the ring."""
    net = Net(3, 4)
    net.votes = {1: 1, 2: 1}
    net.start([1, 2])
    net.run_until(lambda: net.has_formed([1, 2]), 3.0)
    net.votes = {1: 1, 2: 1, 3: 1}
    for node in net.alive():
        node.srp.reconfigure(net.config, dict(net.votes), net.now)
        net.pump(node)
    net.boot(3)
    net.run_until(lambda: net.has_formed([1, 2, 3]), 2.0)


def test_votes_decide_between_overlapping_cliques() -> None:
    """A node that can join only one of two other nodes joins the one with more votes (L4)."""
    net = Net(3, 1, votes={1: 1, 2: 1, 3: 2})
    net.cut(1, 3)
    net.start()
    net.run(3.0)
    assert net.has_formed([1], [2, 3])


def test_members_of_the_last_primary_stay_together() -> None:
    """With equal votes, the members of the last primary form the ring (L4)."""
    net = ring_of(3)
    net.partition([1], [2, 3])
    net.run_until(lambda: net.has_formed([1], [2, 3]), 2.0)
    for node in (2, 3):
        net.nodes[node].srp.set_primary((2, 3), net.now)
    net.heal()
    net.cut(1, 3)
    net.run(3.0)
    assert net.has_formed([1], [2, 3])


def test_a_flapping_outsider_does_not_make_the_same_members_reform() -> None:
    """An outsider that keeps appearing and disappearing does not make the same members form their ring again."""
    net = Net(3, 1)
    net.cut(1, 3)
    net.start()
    net.run(3.0)
    assert net.has_formed([1, 2], [3])
    before = net.nodes[1].srp.stats.gathers
    for _ in range(5):
        net.crash(3)
        net.boot(3)
        net.run(1.0)
    assert net.nodes[1].srp.stats.gathers == before


def test_rings_form_although_joins_are_lost() -> None:
    """If pings pass between two nodes but joins do not, stable rings still form in bounded time."""
    net = Net(3, 1)
    net.drop = lambda a, b, kind, frame: {a, b} == {1, 3} and kind in ("join", "merge", "commit", "token")
    net.start()
    net.run(6.0)
    assert net.has_formed([1, 2], [3])
    gathers = net.nodes[1].srp.stats.gathers
    net.run(20.0)
    assert net.nodes[1].srp.stats.gathers - gathers <= 12


@pytest.mark.parametrize("peers", [(1,), (1, 2)])
def test_a_merge_is_tried_at_once_when_a_key_arrives(peers: tuple[int, ...]) -> None:
    """A node whose ring datagrams could not be opened is admitted as soon as the key has arrived (L1).

    Until then, pings pass, but every attempt fails, and the next one is delayed by up to a minute.
    """
    net = ring_of(3)
    net.drop = lambda a, b, kind, frame: a == 3 and b in peers and kind not in ("ping", "pong")
    net.run(9.0)
    assert net.has_formed([1, 2], [3])
    net.drop = None
    for node, peer in [(peer, 3) for peer in peers] + [(3, peer) for peer in peers]:
        net.nodes[node].srp.on_key_exchanged(peer, net.now)
        net.pump(net.nodes[node])
    assert net.run_until(lambda: net.has_formed(net.ids)) < 0.3


def test_merge_detection_is_silent_in_a_complete_ring() -> None:
    """While all nodes are in the ring, only the token is sent."""
    net = ring_of(3)
    before = net.sent.copy()
    net.run(5.0)
    kinds = net.sent - before
    assert set(kinds) <= {"token", "ping", "pong"}


def test_obligations_survive_an_interrupted_recovery() -> None:
    """A node that has reported having all messages must deliver them even if the recovery is interrupted.

    Node 4 numbers a message that nobody receives, and is killed. Node 3 sends a safe message behind the gap. During
    recovery, node 1 reports that it has all messages. Node 2 installs the ring and delivers in the transitional
    configuration {1, 2, 3}. Then node 1 is disconnected and continues alone.
    """
    net = ring_of(4)
    passed = []

    def drop(source: int, to: int, kind: str, frame: bytes) -> bool:
        if source == 4 and kind == "token" and net.nodes[4].srp.stats.mcasts_sent:
            passed.append(to)
        return source == 4 and kind == "mcast"

    net.drop = drop
    net.send(4)
    net.run_until(lambda: bool(passed))
    net.crash(4)
    message = net.send(3, safe=True)
    first = net.nodes[2].srp.ring_id

    def isolate(node: int, line: str) -> None:
        if node == 2 and line.startswith("operational") and net.nodes[2].srp.ring_id != first:
            net.partition([1], [2, 3])

    net.on_log = isolate
    net.run_until(lambda: net.has_formed([1]) and net.has_formed([2, 3]), 5.0)
    assert message in delivered(net, 2)
    assert message in delivered(net, 1)
    assert changes(net, 1)[-2].members == (1,)
    net.run_until(lambda: net.has_formed([1], [2, 3]), 2.0)
    check(net.traces)


def test_late_messages_of_the_old_ring_count_only_until_the_commit_token() -> None:
    """Late messages of the old ring are accepted only until its state has been written to the commit token (E8)."""
    net = ring_of(3)
    late: list[bytes] = []

    def drop(source: int, to: int, kind: str, frame: bytes) -> bool:
        if source == 3 and kind == "mcast" and (not late or frame == late[0]):
            late.append(frame)
            return True
        return False

    net.drop = drop
    net.send(3)
    net.run_until(lambda: bool(late))
    net.send(3)
    net.run(0.0005)
    net.crash(3)

    def deliver_late(node: int, line: str) -> None:
        if node == 1 and line.startswith("recovery"):
            net.at(net.now, lambda: net.nodes[1].srp.receive(2, late[0], net.now))

    net.on_log = deliver_late
    net.run_until(lambda: net.has_formed([1, 2]), 2.0)
    net.run(0.1)
    assert delivered(net, 1) == delivered(net, 2) == []  # the second is behind a gap, and its sender was killed
    check(net.traces)


def test_order_at_the_end_of_a_ring() -> None:
    """An unstable safe message, and everything after it, is delivered after the transitional configuration."""
    net = ring_of(3)
    net.drop = lambda source, to, kind, frame: to == 3 and kind == "mcast"
    first = net.send(1)
    safe = net.send(1, safe=True)
    after = net.send(1)
    net.run(0.0005)
    net.crash(3)
    net.run_until(lambda: net.has_formed([1, 2]), 2.0)
    events = net.nodes[2].trace.events[-6:]
    shape = [e.payload if isinstance(e, Delivery) else e.regular for e in events]
    assert shape[-5:] == [first, False, safe, after, True]
    assert [e.transitional for e in events if isinstance(e, Delivery)][-2:] == [True, True]


def test_gap_after_a_sender_dies_behind_its_token() -> None:
    """If a sender dies between its token and its multicasts, all others skip the same gap.

    The messages behind it are delivered after the transitional configuration.
    """
    net = ring_of(3)
    behind: list[bytes] = []

    def die(source: int, to: int, kind: str, frame: bytes) -> bool:
        if source == 1 and kind == "token" and net.nodes[1].srp.stats.accelerated and not behind:
            net.at(net.now, lambda: net.crash(1))
            behind.append(frame)
        return source == 1 and kind == "mcast" and bool(behind)

    net.drop = die
    for _ in range(400):
        for node in net.ids:
            net.send(node, 1200)
    net.run_until(lambda: net.has_formed([2, 3]), 2.0)
    net.run_until(net.all_delivered, 2.0)
    assert behind
    check(net.traces)
    late = [e for e in net.nodes[2].trace.events if isinstance(e, Delivery) and e.transitional]
    assert late and {e.sender for e in late} <= {2, 3}
    before = [e.seq for e in net.nodes[2].trace.events if isinstance(e, Delivery) and e.ring_id == late[0].ring_id]
    assert any(b - a > 1 for a, b in pairwise(before))


def test_configured_timeouts_are_used() -> None:
    """Timeouts from corosync.conf are used unchanged."""
    config = dataclasses.replace(TotemConfig(), token=2.0, consensus=2.4)
    net = ring_of(3, config=config)
    net.crash(3)
    assert 1.8 < net.run_until(lambda: net.has_formed([1, 2])) < 2.3


def test_mcasts_go_to_members_only() -> None:
    """Multicasts are sent to ring members only, and joins to all configured nodes."""
    net = ring_of(3)
    net.partition([1, 2], [3])
    net.run_until(lambda: net.has_formed([1, 2], [3]), 2.0)
    to_three: list[str] = []
    net.drop = lambda a, b, kind, frame: bool(b == 3 and kind not in ("ping", "pong") and to_three.append(kind))
    net.send(1)
    net.run(1.0)
    assert set(to_three) <= {"merge", "join"}


def test_failures_of_a_removed_node_do_not_count_for_a_new_one() -> None:
    """A node that was lost, removed and added again with the same id starts without failures."""
    net = ring_of(3)
    srp, config = net.nodes[1].srp, TotemConfig()
    net.crash(3)
    net.run_until(lambda: net.has_formed([1, 2]))
    srp.reconfigure(config, {1: 1, 2: 1}, net.now)
    srp.set_self_sufficient(True, net.now)
    srp.reconfigure(config, {1: 1, 2: 1, 3: 1}, net.now)
    assert srp._membership.hold_downs.on_failed(3, False, net.now) == 0.0
