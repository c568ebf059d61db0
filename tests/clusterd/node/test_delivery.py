"""The order and timing of a node's events (clusterd/node/node.py, transport/endpoint.py)."""

from itertools import pairwise

import pytest

from clusterd.node.events import GroupRoom
from clusterd.node.node import GROUPS_BACKLOG, GROUPS_MESSAGES
from quorum.events import Verdict
from tests.clusterd.memory import MemoryCluster
from transport.events import ConfigurationChange
from transport.groups import GroupChange, GroupMessage

GROUP = b"g"


def test_messages_sent_while_the_token_rests_are_delivered_at_once() -> None:
    """A message sent while the token rests here is delivered immediately, without waiting for another packet."""
    memory = MemoryCluster(3)
    memory.run(2.0)
    node = memory.hosts[1].node
    node.groups.join(GROUP, 1)
    node.pump(memory.now)
    memory.process_output(1)
    memory.run(1.0)
    for count in range(4):  # the first ones bring the token to this node
        node.groups.multicast(GROUP, 1, b"%d" % count)
        node.pump(memory.now)
        memory.process_output(1)
        if count < 3:
            memory.run(0.0015)
    assert node.endpoint.srp.stats.rests > 0
    got = [event.payload for event in memory.hosts[1].events if isinstance(event, GroupMessage)]
    assert got == [b"0", b"1", b"2", b"3"]


def sending_cluster() -> MemoryCluster:
    """Return three nodes with a group. The token has just begun to rest at node 1."""
    memory = MemoryCluster(3)
    memory.run(2.0)
    for host in memory.hosts.values():
        host.node.groups.join(GROUP, 1)
    for number, host in memory.hosts.items():
        host.node.pump(memory.now)
        memory.process_output(number)
    memory.run(1.0)
    node = memory.hosts[1].node
    node.groups.multicast(GROUP, 1, b"first")
    node.pump(memory.now)
    memory.process_output(1)
    rests = node.endpoint.srp.stats.rests
    while node.endpoint.srp.stats.rests == rests:
        memory.run(0.0001)
    return memory


def test_an_awaited_message_is_delivered_before_it_is_sealed() -> None:
    """Its sender need not wait for the encryption, and the other nodes still receive it."""
    memory, payload = sending_cluster(), bytes(100_000)
    node = memory.hosts[1].node
    node.groups.multicast(GROUP, 1, payload)
    node.send_group_messages(True, memory.now)
    assert node.events_first and not node.endpoint.out
    event = node.next_event()
    assert isinstance(event, GroupMessage) and event.payload == payload
    memory.process_output(1)
    assert not node.events_first
    memory.run(0.1)
    for other in (2, 3):
        assert [one.payload for one in memory.hosts[other].events if isinstance(one, GroupMessage)][-1] == payload


def test_an_awaited_message_reaches_the_others_before_its_node_leaves() -> None:
    """The node has to fetch the token first, and must not replace the message with its leave notice."""
    memory = sending_cluster()
    node = memory.hosts[2].node
    node.groups.multicast(GROUP, 1, b"last")
    node.send_group_messages(True, memory.now)
    node.leave(memory.now)
    memory.process_output(2)
    memory.run(0.5)
    for host in memory.hosts.values():
        assert [one.payload for one in host.events if isinstance(one, GroupMessage)][-1] == b"last"


def test_the_token_does_not_wait_for_many_deliveries() -> None:
    """Even if the sender waits for the last of its messages, they are all sent first."""
    memory = sending_cluster()
    node = memory.hosts[1].node
    for _ in range(10):
        node.groups.multicast(GROUP, 1, b"many")
    node.send_group_messages(True, memory.now)
    assert not node.events_first


def test_messages_that_nobody_awaits_are_sent_first() -> None:
    """A busy sender does not delay the other nodes with its own deliveries."""
    memory = sending_cluster()
    node = memory.hosts[1].node
    node.groups.multicast(GROUP, 1, b"second")
    node.send_group_messages(False, memory.now)
    assert not node.events_first and node.next_event() is None
    assert node.poll_transmit(memory.now) is not None


def test_an_endpoint_without_output_has_no_pending_work() -> None:
    """Once `poll_transmit` has returned None, an endpoint sends and reports nothing until it gets new input."""
    memory = MemoryCluster(3)
    for _ in range(400):
        memory.run(0.005)
        for host in memory.hosts.values():
            endpoint = host.node.endpoint
            assert endpoint.poll_transmit(memory.now) is None
            assert not endpoint.events
            if memory.now >= endpoint.srp.poll_early_at:
                continue  # a token at the end of its rest leaves at the next poll
            endpoint.request_poll()
            assert endpoint.poll_transmit(memory.now) is None
            assert not endpoint.events


def test_a_single_node_delivers_replies_to_replies_in_one_turn() -> None:
    """A node alone in its ring delivers a whole chain of replies in one turn, without sending packets."""
    memory = MemoryCluster(1)
    memory.run(2.0)
    node = memory.hosts[1].node
    node.groups.join(GROUP, 1)
    node.pump(memory.now)
    memory.process_output(1)
    answers = iter(range(5))
    receive = node.groups.receive_from

    def receive_and_answer(sender: int, data: bytes, offset: int, tail: bytes | memoryview) -> None:
        receive(sender, data, offset, tail)
        if (number := next(answers, None)) is not None:
            node.groups.multicast(GROUP, 1, b"%d" % number)

    node.groups.receive_from = receive_and_answer  # type: ignore[method-assign]
    node.groups.multicast(GROUP, 1, b"first")
    node.pump(memory.now)
    assert node.poll_transmit(memory.now) is None  # as a driver does: first all packets, then the events
    got = []
    while (event := node.next_event()) is not None:
        got += [event.payload] if isinstance(event, GroupMessage) else []
    assert got == [b"first", b"0", b"1", b"2", b"3", b"4"]
    assert not node.endpoint.events


def join_group(memory: MemoryCluster, *nodes: int) -> None:
    for n in nodes:
        node = memory.hosts[n].node
        node.groups.join(GROUP, n)
        memory.run_action(n, lambda node=node: node.pump(memory.now))  # type: ignore[misc]
        memory.run(0.2)


@pytest.mark.parametrize("count, size", [(GROUPS_MESSAGES, 0), (6, 100_000)])
def test_room_for_group_messages_is_reported_once(count: int, size: int) -> None:
    """After a full backlog of group messages, a single event reports that there is room again."""
    memory = MemoryCluster(3)
    memory.run(2.0)
    join_group(memory, 1)
    node, events = memory.hosts[1].node, memory.hosts[1].events
    assert node.group_room() == GROUPS_BACKLOG
    for _ in range(count):
        node.groups.multicast(GROUP, 1, bytes(size))
    node.pump(memory.now)
    assert node.group_room() == 0
    memory.process_output(1)
    memory.run(1.0)
    assert [event for event in events if isinstance(event, GroupRoom)] == [GroupRoom()]
    assert node.group_room() == GROUPS_BACKLOG


def test_group_changes_are_reported_before_the_verdict() -> None:
    """A node reports that group members have left before it reports the new verdict, as corosync does."""
    memory = MemoryCluster(3)
    memory.run(2.0)
    join_group(memory, 1, 3)
    events = memory.hosts[1].events
    events.clear()
    memory.kill(3)
    memory.run(3.0)
    kinds = [type(event) for event in events if isinstance(event, ConfigurationChange | GroupChange | Verdict)]
    assert kinds == [ConfigurationChange, GroupChange, Verdict]


def test_held_messages_are_delivered_before_the_next_configuration() -> None:
    """Messages waiting for a barrier are delivered before the next configuration (docs/reference/guarantees.md, O5)."""
    memory = MemoryCluster(2)
    memory.run(2.0)
    join_group(memory, 1)
    node = memory.hosts[1].node
    node.parts.sync.done = False  # as if the barrier of this ring had not passed yet
    node.groups.multicast(GROUP, 1, b"held")
    memory.run_action(1, lambda: node.pump(memory.now))
    memory.run(0.2)
    assert not [event for event in memory.hosts[1].events if isinstance(event, GroupMessage)]
    events = memory.hosts[1].events
    events.clear()
    memory.kill(2)
    memory.run(3.0)
    kinds = [type(event) for event in events if isinstance(event, ConfigurationChange | GroupMessage)]
    assert kinds == [GroupMessage, ConfigurationChange]


def test_a_late_verdict_is_reported_before_the_next_configuration() -> None:
    """A verdict from the last packet of a ring is reported before the next configuration.

    See docs/reference/guarantees.md, Q3.
    """
    memory = MemoryCluster(3)
    memory.run(5.0)
    node, events = memory.hosts[1].node, memory.hosts[1].events
    (last,) = [event for event in events if isinstance(event, Verdict)][-1:]
    next_event = node.endpoint.next_event

    def next_event_after_a_late_verdict() -> object:
        event = next_event()
        if isinstance(event, ConfigurationChange) and not event.regular:
            node.votequorum.events.append(last)
        return event

    node.endpoint.next_event = next_event_after_a_late_verdict  # type: ignore[assignment, method-assign]
    events.clear()
    memory.kill(3)
    memory.run(3.0)
    reported = [event for event in events if isinstance(event, ConfigurationChange | Verdict)]
    assert [type(event) for event in reported] == [Verdict, ConfigurationChange, Verdict]
    assert reported[0] is last and reported[1].ring_id == reported[2].ring_id


def test_a_node_that_leaves_is_not_quorate_any_more() -> None:
    """The verdict of a leaving node ends immediately, since the others do not wait for its lease to expire."""
    memory = MemoryCluster(3)
    memory.run(5.0)
    host = memory.hosts[1]
    assert host.node.quorate(memory.now)
    memory.run_action(1, lambda: host.node.leave(memory.now))
    assert host.node.left and not host.node.quorate(memory.now)
    assert host.node.votequorum.lease_left(memory.now) == 0.0
    (last,) = [event for event in host.events if isinstance(event, Verdict)][-1:]
    assert not last.quorate and last.reason == "this node has left the cluster"
    memory.run(0.1)
    assert memory.hosts[2].node.endpoint.srp.members == (2, 3)
    assert not host.node.quorate(memory.now)


def test_an_idle_node_combines_its_timers() -> None:
    """An idle node handles pings, the lease and its other timers when the token arrives."""
    memory = MemoryCluster(3)
    memory.run(3.0)
    woken: list[float] = []
    node = memory.hosts[2].node
    for name in ("receive", "handle_timeout"):
        original = getattr(node, name)
        setattr(node, name, lambda *given, original=original: (woken.append(memory.now), original(*given))[1])
    memory.run(5.0)
    apart = 1 + sum(later - earlier > 0.002 for earlier, later in pairwise(woken))
    assert apart <= 5.0 / 0.072 * 1.05
