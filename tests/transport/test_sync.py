"""Tests the synchronization barrier at which all services activate."""

import pytest

from transport.core import SilentLog
from transport.events import ConfigurationChange, Delivery
from transport.groups import MAX_LOCAL_MEMBERS, Groups
from transport.ids import RingId
from transport.service import Multicast, Service
from transport.sync import HELD_BYTES, HELD_COST, SyncBarrier, decode, encode

RING = RingId(4, 1)


class Fixed(Service):
    """A service with a constant state."""

    name = "quorum"
    sync_ready = True  # type: ignore[assignment]

    def __init__(self, blob: bytes) -> None:
        self.blob = blob

    def sync_state(self) -> bytes:
        return self.blob


def sync_of(me: int, blob: bytes = b"state") -> SyncBarrier:
    return SyncBarrier(me, [Fixed(blob)], SilentLog())


def regular(ring: RingId = RING, members: tuple[int, ...] = (1, 2)) -> ConfigurationChange:
    return ConfigurationChange(regular=True, ring_id=ring, members=members)


def test_the_barrier_passes_with_the_last_message():
    """The barrier passes when the message from the last member arrives."""
    one, two = sync_of(1, b"one"), sync_of(2, b"two")
    for s in (one, two):
        s.start(regular())
    first, second = one.next_message(), two.next_message()
    assert first and second
    assert one.receive(1, first) is None and one.missing == [2]
    done = one.receive(2, second)
    assert done is not None and done.blobs == {"quorum": {1: b"one", 2: b"two"}}
    assert one.done and one.missing == []


def test_message_of_another_ring_is_ignored():
    """A late SYNC message from an ended configuration is ignored."""
    one = sync_of(1)
    one.start(regular())
    stale = one.next_message()
    assert stale
    one.abort()
    one.start(regular(RingId(8, 1)))
    assert one.receive(1, stale) is None and one.receive(2, stale) is None
    assert one.missing == [1, 2]


def test_a_malformed_message_counts_as_received():
    """A malformed message counts as received, so that it cannot block the barrier."""
    one = sync_of(1)
    one.start(regular())
    mine = one.next_message()
    assert mine
    one.receive(1, mine)
    done = one.receive(2, b"\xff\x00")
    assert done is not None and done.blobs == {"quorum": {1: b"state"}} and one.malformed == 1


def test_a_service_may_delay_the_message():
    """This node's message is sent only when all services are ready."""
    service = Fixed(b"state")
    service.sync_ready = False  # type: ignore[assignment]
    one = SyncBarrier(1, [service], SilentLog())
    one.start(regular())
    assert one.next_message() is None
    service.sync_ready = True  # type: ignore[assignment]
    one.send_when_ready()
    assert one.next_message() is not None and one.next_message() is None


def test_second_message_of_a_member_is_ignored():
    """A second message from a member is ignored."""
    one = sync_of(1)
    one.start(regular(members=(1, 2, 3)))
    mine = one.next_message()
    assert mine
    one.receive(1, mine)
    assert one.receive(1, mine) is None
    assert one.missing == [2, 3]


@pytest.mark.slow
def test_all_groups_of_a_full_node_fit_the_barrier() -> None:
    """The state of a node with the maximum number of group memberships fits into a SYNC message."""
    groups = Groups(1, SilentLog())
    for number in range(MAX_LOCAL_MEMBERS):
        groups.join(b"%0128d" % number, 1)
    while isinstance(event := groups.next_event(), Multicast):
        groups.receive(1, event.payload + event.tail, 0.0)
    state = groups.sync_state()
    assert decode(encode(RING, {"groups": state})) == (RING, {"groups": state})


def test_held_messages_are_limited_for_each_sender():
    """The number of bytes held for one sender is limited, and other senders are not affected."""
    one = sync_of(1)
    one.start(regular())
    for number in range(200_000):
        one.hold(Delivery(2, b"x" * 100, RING, number, False, False))
    one.hold(Delivery(1, b"mine", RING, 1, False, False))
    assert sum(len(held.payload) + HELD_COST for held in one.held) <= HELD_BYTES + 4 + HELD_COST
    assert one.dropped > 0 and one.held[-1].payload == b"mine"
    assert len(one.abort()) > 1000
    one.start(regular(RingId(8, 1)))
    one.hold(Delivery(2, b"again", RING, 1, False, False))
    assert len(one.held) == 1
