"""Tests that writes wait for other writers only if there are some, and that nothing overtakes them."""

from __future__ import annotations

from collections import deque

import pytest

from cfs.events import Event, Outcome, StoreSettings
from cfs.replica import Replica
from cfs.replication.group_commit import MAX_BYTES, MAX_WAIT, GroupCommit
from cfs.tree.operations import Kind, Operation
from tests.cfs.scenes import settled
from transport.errors import QueueFull, Refused
from transport.service import Multicast

SMALL = Multicast(b"x")


def test_a_group_is_sent_when_all_recent_writers_are_in_it():
    group = GroupCommit(sent := deque[Event]())
    for pending, count in ((1, 1), (2, 1), (3, 1), (3, 4)):
        group.add(SMALL, pending, 0.0)
        assert len(sent) == count
    assert group.due is None


def test_writers_that_have_gone_are_awaited_only_once():
    group = GroupCommit(sent := deque[Event]())
    group.add(SMALL, 64, 0.0)
    group.update(1, MAX_WAIT / 2)
    assert not sent and group.due == MAX_WAIT
    group.update(1, MAX_WAIT)
    group.add(SMALL, 1, 1.0)
    assert len(sent) == 2


def test_the_held_bytes_are_bounded():
    group = GroupCommit(sent := deque[Event]())
    for _ in range(2):
        group.add(Multicast(bytes(MAX_BYTES // 2)), 64, 0.0)
    assert len(sent) == 2


def propose(replica: Replica, name: bytes, now: float, grouped: bool = True) -> None:
    replica.propose(Operation(name * 16, Kind.PUT, "a", name * 40, writer=1, time=1), now, grouped=grouped)


def take_events(replica: Replica) -> list[Event]:
    return list(iter(replica.next_event, None))


def list_sent(replica: Replica) -> list[bytes]:
    payloads = [event.payload for event in take_events(replica) if isinstance(event, Multicast)]
    return [name for payload in payloads for name in (b"A", b"B", b"C") if name * 40 in payload]


def hold_a_write(settings: StoreSettings | None = None) -> tuple[Replica, float]:
    """Return a replica that has sent the write A, and holds B."""
    cluster = settled(settings=settings or StoreSettings())
    replica = cluster.replica(1)
    propose(replica, b"A", cluster.now)
    propose(replica, b"B", cluster.now)
    assert list_sent(replica) == [b"A"]
    return replica, cluster.now


def test_the_release_of_a_lock_does_not_overtake_a_held_write():
    """The node's own operations are not grouped."""
    replica, now = hold_a_write()
    propose(replica, b"C", now, grouped=False)
    assert list_sent(replica) == [b"B", b"C"]


def test_a_refusal_reaches_its_caller_at_once():
    replica, now = hold_a_write(StoreSettings(max_pending=2))
    with pytest.raises(QueueFull):
        propose(replica, b"C", now)


def test_a_leaving_node_sends_and_answers_what_it_holds():
    replica, now = hold_a_write()
    replica.prepare_leave(now)
    with pytest.raises(Refused):
        propose(replica, b"C", now)
    replica.handle_timeout(now + MAX_WAIT)
    assert replica.has_pending and list_sent(replica) == [b"B"]
    replica.on_left(now + MAX_WAIT)
    assert sum(isinstance(event, Outcome) for event in take_events(replica)) == 2
