"""Local members of process groups on whole nodes."""

from __future__ import annotations

import asyncio
from typing import Any, cast

import pytest

from clusterd.server.handlers import groups as processes
from tests.clusterd.server.handlers.group_world import Direct, G, World, changed_members, message_data, turns
from transport.errors import BadArgument, QueueFull
from transport.groups import MAX_LOCAL_MEMBERS, GroupChange, GroupMessage, Member, Reason


async def test_all_members_receive_the_same_events_in_the_same_order() -> None:
    """The ring orders the messages of all senders."""
    world = World()
    heard = [await world.join(node, node * 10) for node in (1, 2, 3)]
    for events in heard:
        events.clear()
    await asyncio.gather(
        *(world.senders[n].send_group(G, n * 10, [b"%d/%d" % (n, k) for k in range(250)], 5.0) for n in (1, 2, 3)),
        world.run(),
    )
    assert len(message_data(heard[0])) == 750
    assert message_data(heard[0]) == message_data(heard[1]) == message_data(heard[2])
    assert heard[1][0]["messages"][0][:2] in [(1, 10), (2, 20), (3, 30)]


async def test_messages_of_one_wake_up_are_one_event() -> None:
    """Messages that arrive together are pushed to the members as one event."""
    world = World()
    await world.join(1, 10)
    events = await world.join(2, 20)
    events.clear()
    here = world.backends[2].processes
    for number in range(5):
        here.on_message(GroupMessage(G, cast(Any, (1, 10)), b"%d" % number))
    assert events == []
    await turns(1)
    assert events == [{"messages": [(1, 10, b"%d" % number) for number in range(5)], "change": None}]


async def test_a_very_large_batch_is_split_into_several_events(monkeypatch: pytest.MonkeyPatch) -> None:
    """No event exceeds the size that clients accept."""
    monkeypatch.setattr(processes, "EVENT_BYTES", 3000)
    world = World(1)
    events = await world.join(1, 10)
    events.clear()
    sending = asyncio.create_task(world.senders[1].send_group(G, 10, [bytes(1000)] * 7, 5.0))
    await turns()
    assert [len(event["messages"]) for event in events] == [3, 3, 1]
    await sending


async def test_messages_precede_the_change_in_their_event() -> None:
    """A process that joins does not receive the messages that precede its join in the same event."""
    world = World()
    first = await world.join(1, 10)
    first.clear()
    here, second = world.backends[1].processes, []  # type: ignore[var-annotated]
    here.on_message(GroupMessage(G, cast(Any, (1, 10)), b"before"))
    world.groups[1].join_group(G, 11, second.append)
    world.memory.run(0.05)
    here.on_message(GroupMessage(G, cast(Any, (1, 10)), b"after"))
    await turns()
    change = {"members": [(1, 10), (1, 11)], "joined": [(1, 11, "join")], "left": []}
    assert first == [
        {"messages": [(1, 10, b"before")], "change": change},
        {"messages": [(1, 10, b"after")], "change": None},
    ]
    assert second == [{"messages": [], "change": change}, {"messages": [(1, 10, b"after")], "change": None}]


async def test_a_process_that_rejoins_at_once_receives_events_from_its_second_join_on() -> None:
    """A process that leaves and rejoins before its first join is ordered sees only its second join."""
    world = World()
    witness = await world.join(2, 20)
    witness.clear()
    first: list[Any] = []
    second: list[Any] = []
    leave = world.groups[1].join_group(G, 10, first.append)
    leave(Reason.LEAVE)
    leave(Reason.PROCDOWN)  # a second time: nothing
    world.groups[1].join_group(G, 10, second.append)
    await world.run()
    assert first == []
    assert changed_members(witness, "joined") == [(1, 10, "join")] * 2
    assert changed_members(witness, "left") == [(1, 10, "leave")]
    assert [event["change"]["joined"] for event in second] == [[(1, 10, "join")]]


async def test_a_process_can_join_a_group_only_once() -> None:
    """A second join is refused, and the first membership continues."""
    world = World()
    events = await world.join(1, 10)
    with pytest.raises(BadArgument, match="process 10 is already in this group"):
        world.groups[1].join_group(G, 10, events.append)
    with pytest.raises(BadArgument, match="not visible in the daemon's pid namespace"):
        world.groups[1].join_group(G, 0, events.append)
    assert world.memory.hosts[1].node.groups._groups == {G: {(1, 10)}}


async def test_the_number_of_pending_joins_is_limited() -> None:
    """A process that joins and leaves in a loop cannot fill the queue for the ring."""
    world = World(1, settled=False)
    world.memory.hosts[1].node.parts.sync.done = False
    for _ in range(MAX_LOCAL_MEMBERS):
        world.groups[1].join_group(b"crmd", 10, lambda event: None)(Reason.LEAVE)
    with pytest.raises(QueueFull, match="4096 joins"):
        world.groups[1].join_group(b"crmd", 10, lambda event: None)
    await world.run(2.0)
    assert changed_members(await world.join(1, 10), "joined") == [(1, 10, "join")]


async def test_ordinary_groups_leave_room_for_those_of_services(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise the group of `uidgid` could keep clusterd-guests or Pacemaker from starting."""
    monkeypatch.setattr(processes, "MAX_ORDINARY", 2)
    world = World(1)
    await world.join(1, 10)
    world.groups[1].join_directly(b"other", Direct(11))
    with pytest.raises(QueueFull, match="the rest is reserved"):
        world.groups[1].join_group(G, 12, lambda event: None)
    world.groups[1].join_group(b"clusterd-guests", 12, lambda event: None)


async def test_a_direct_member_receives_each_event_until_its_leave_is_ordered() -> None:
    """Unlike clients of the local socket, it receives the change that lists it in `left`, and all messages before."""
    world = World()
    member = Direct(10)
    world.groups[1].join_directly(G, member)
    await world.run()
    world.senders[1].send_directly(G, 10, b"last")
    world.groups[1].leave_directly(G, member, Reason.LEAVE)
    await world.run()
    me = Member(1, 10)
    assert member.events == [
        GroupChange(G, (me,), joined=((me, Reason.JOIN),)),
        GroupMessage(G, me, b"last"),
        GroupChange(G, (), left=((me, Reason.LEAVE),)),
    ]
    assert world.groups[1]._groups == {}


async def test_a_client_and_a_direct_member_with_the_same_id_follow_each_other() -> None:
    """A process may use both ways one after the other. Each membership receives only its own events."""
    world = World()
    first, second = Direct(10), Direct(10)
    client: list[Any] = []
    world.groups[1].join_directly(G, first)
    world.groups[1].leave_directly(G, first, Reason.PROCDOWN)
    world.groups[1].join_group(G, 10, client.append)(Reason.LEAVE)
    world.groups[1].join_directly(G, second)
    await world.run()
    me = Member(1, 10)
    joined = GroupChange(G, (me,), joined=((me, Reason.JOIN),))
    assert first.events == [joined, GroupChange(G, (), left=((me, Reason.PROCDOWN),))]
    assert client == []
    assert second.events == [joined]


async def test_only_direct_members_receive_fragments() -> None:
    """Clients of the local socket would take them for whole messages."""
    world = World()
    member = Direct(10)
    world.groups[1].join_directly(G, member)
    events = await world.join(1, 11)
    events.clear()
    world.senders[1].send_directly(G, 10, b"part", fragment=True)
    world.senders[1].send_directly(G, 10, b"whole")
    await world.run()
    me = Member(1, 10)
    assert member.events[-2:] == [GroupMessage(G, me, b"part", True), GroupMessage(G, me, b"whole")]
    assert message_data(events) == [b"whole"]
