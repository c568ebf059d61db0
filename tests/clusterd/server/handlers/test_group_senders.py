"""Messages of local group members on their way to the ring."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from clusterd.control.errors import SentInPart
from clusterd.node.node import GROUPS_BACKLOG
from clusterd.server.handlers import group_senders
from tests.clusterd.server.handlers.group_world import Direct, G, World, message_data, turns
from transport.errors import BadArgument, NoQuorum, QueueFull, TooLarge
from transport.groups import MAX_MESSAGE, Reason


async def test_messages_of_non_members_and_large_messages_are_refused() -> None:
    """Messages of non-members and messages that are too large are refused at once."""
    world = World(settled=False)
    send = world.senders[1].send_group
    with pytest.raises(BadArgument, match="process 10 is not in this group"):
        await send(G, 10, [b""], 5.0)
    world.groups[1].join_group(G, 10, lambda event: None)
    with pytest.raises(TooLarge):
        await send(G, 10, [b"", bytes(MAX_MESSAGE + 1)], 5.0)
    assert await send(G, 10, [], 5.0) == {"sent": 0}


@pytest.mark.slow
async def test_senders_wait_for_room_in_the_order_of_arrival() -> None:
    """Senders wait in order of arrival, so the queue for the token stays limited."""
    world = World()
    for pid in (10, 11):
        events = await world.join(1, pid)
    events.clear()
    srp = world.memory.hosts[1].node.endpoint.srp
    messages = {pid: [b"%d/%d/" % (pid, k) + bytes(1000) for k in range(1000)] for pid in (10, 11)}
    sending = [asyncio.create_task(world.senders[1].send_group(G, pid, messages[pid], 5.0)) for pid in (10, 11)]
    await turns(100)
    assert not sending[1].done()
    assert srp.backlog_bytes < GROUPS_BACKLOG + 2000
    await world.run(1.0)
    assert [task.result() for task in sending] == [{"sent": 1000}] * 2
    assert message_data(events) == messages[10] + messages[11]


async def test_messages_wait_until_the_barrier_is_passed() -> None:
    """Messages wait until all members are synchronized, because they would be lost otherwise."""
    world = World(settled=False)
    world.groups[1].join_group(G, 10, lambda event: None)
    with pytest.raises(QueueFull, match=r"the ring did not accept all messages within 0\.01 s"):
        await world.senders[1].send_group(G, 10, [b"x"], 0.01)


async def test_a_timeout_reports_the_number_of_sent_messages() -> None:
    """After a timeout, exactly the reported number of messages arrives."""
    world = World()
    events = await world.join(1, 10)
    with pytest.raises(SentInPart) as caught:
        await world.senders[1].send_group(G, 10, [bytes(1 << 16)] * 100, 0.05)
    assert 0 < caught.value.sent < 100
    assert await asyncio.gather(world.senders[1].send_group(G, 10, [b"next"], 5.0), world.run(1.0))
    assert len(message_data(events)) == caught.value.sent + 1
    assert message_data(events)[-1] == b"next"


async def test_a_cancelled_sender_makes_room_for_the_next() -> None:
    """The remaining messages of a cancelled sender are dropped, and the next sender continues."""
    world = World()
    events = await world.join(1, 10)
    send = world.senders[1].send_group
    first = asyncio.create_task(send(G, 10, [bytes(1 << 16)] * 100, 5.0))
    second = asyncio.create_task(send(G, 10, [b"second"], 5.0))
    await turns(50)
    first.cancel()
    await world.run(1.0)
    assert second.result() == {"sent": 1}
    assert len(message_data(events)) < 30 and message_data(events)[-1] == b"second"


async def test_messages_accepted_at_the_moment_of_the_timeout_count_as_sent() -> None:
    """A client that disconnects at the moment of the timeout causes no error either."""
    world = World()
    events = await world.join(1, 10)
    problems: list[Any] = []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: problems.append(context))
    send = world.senders[1].send_group
    assert await send(G, 10, [b"late"], 1e-9) == {"sent": 1}
    sending = asyncio.create_task(send(G, 10, [b"cancelled"], 5.0))
    await turns(1)
    sending.cancel()
    await world.run()
    assert sending.cancelled() and problems == []
    assert message_data(events) == [b"late", b"cancelled"]


async def test_a_sender_that_leaves_the_group_learns_how_many_messages_were_sent() -> None:
    """The remaining messages are not sent, because the sender is no longer a member."""
    world = World()
    leave = world.groups[1].join_group(G, 10, lambda event: None)
    await world.run()
    sending = asyncio.create_task(world.senders[1].send_group(G, 10, [bytes(1 << 16)] * 100, 5.0))
    await turns(50)
    leave(Reason.LEAVE)
    await world.run()
    with pytest.raises(SentInPart, match="process 10 is not in this group"):
        await sending


async def test_a_leaving_node_accepts_no_messages_and_joins() -> None:
    """Waiting senders are refused too."""
    world = World()
    await world.join(1, 10)
    senders = world.senders[1]
    sending = [
        asyncio.create_task(senders.send_group(G, 10, messages, 5.0)) for messages in ([bytes(1 << 16)] * 100, [b"x"])
    ]
    await turns(50)
    world.backends[1].refuse_all()
    with pytest.raises(SentInPart, match="leaving the cluster"):
        await sending[0]
    with pytest.raises(NoQuorum, match="leaving the cluster"):
        await sending[1]
    with pytest.raises(NoQuorum):
        await senders.send_group(G, 10, [b"x"], 5.0)
    with pytest.raises(NoQuorum):
        world.groups[1].join_group(G, 11, lambda event: None)


async def test_the_size_of_waiting_messages_is_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    """Messages are refused if those of all senders together exceed the limit."""
    monkeypatch.setattr(group_senders, "WAITING_BYTES", 10_000)
    world = World(settled=False)
    world.groups[1].join_group(G, 10, lambda event: None)
    first = asyncio.create_task(world.senders[1].send_group(G, 10, [bytes(9000)], 0.05))
    await turns()
    with pytest.raises(QueueFull, match="already waiting for the ring"):
        await world.senders[1].send_group(G, 10, [bytes(1000)], 0.05)
    with pytest.raises(QueueFull, match="did not accept all messages"):
        await first
    with pytest.raises(QueueFull, match="did not accept all messages"):  # its place is free again
        await world.senders[1].send_group(G, 10, [bytes(9000)], 0.01)


async def test_direct_messages_of_one_iteration_are_passed_on_together() -> None:
    """They share one pass through the node, and so its packets. A single one waits for no others."""
    world, member = World(1), Direct(10)
    world.groups[1].join_directly(G, member)
    await world.run()

    def send(count: int) -> int:
        """Send messages, and return how many arrive before the next iteration."""
        member.events.clear()
        for left in reversed(range(count)):
            assert world.senders[1].send_directly(G, 10, b"x", more=left > 0) is None
        return len(member.events)

    assert send(1) == 1
    await turns(1)
    assert send(1) == 1
    assert send(50) == 0
    await turns(1)
    assert len(member.events) == 50
    assert send(1) == 1


async def test_single_messages_of_many_senders_are_passed_on_together() -> None:
    """Otherwise, each of them would cost a packet, and a wake-up of every member."""
    world, members = World(1), [Direct(pid) for pid in range(10, 20)]
    for member in members:
        world.groups[1].join_directly(G, member)
    await world.run()
    for _ in range(2):
        members[0].events.clear()
        for member in members:
            world.senders[1].send_directly(G, member.pid, b"x")
        assert len(members[0].events) <= 2
        await turns(1)
        assert len(members[0].events) == len(members)


async def test_a_direct_message_waits_behind_earlier_senders() -> None:
    """A message that the ring cannot accept at once keeps its place, and its sender is notified."""
    world = World()
    for pid in (10, 11):
        events = await world.join(1, pid)
    events.clear()
    earlier = [bytes([number]) * (1 << 16) for number in range(50)]
    sending = asyncio.create_task(world.senders[1].send_group(G, 10, earlier, 5.0))
    await turns(1)
    waiting = world.senders[1].send_directly(G, 11, b"direct")
    assert waiting is not None and not waiting.done()
    later = asyncio.create_task(world.senders[1].send_group(G, 10, [b"later"], 5.0))
    await world.run(1.0)
    assert sending.done() and waiting.done() and later.done()
    assert message_data(events) == [*earlier, b"direct", b"later"]


async def test_a_direct_message_waits_until_the_barrier_is_passed() -> None:
    """The sender continues once the ring has room, even if that happens between its request and its turn."""
    world = World(settled=False)
    events: list[Any] = []
    world.groups[1].join_group(G, 10, events.append)
    waiting = world.senders[1].send_directly(G, 10, b"early")
    assert waiting is not None
    world.memory.run(2.0)
    await world.run()
    assert waiting.done() and message_data(events) == [b"early"]
