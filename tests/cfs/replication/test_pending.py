"""Tests the tracking of this node's pending writes (cfs/replication/pending.py)."""

import pytest

from cfs.events import Event, StoreSettings
from cfs.replication.pending import PendingRequests, PendingWrites
from cfs.tree.operations import Kind, Operation
from cfs.tree.state import TreeState
from transport.errors import Refused
from transport.ids import RingId


def put(data: bytes, time: int) -> Operation:
    operation = Operation(b"i" * 16, Kind.PUT, "a", data)
    operation.writer, operation.time = 1, time
    return operation


def test_retry_of_a_pending_write_is_the_same_write():
    """An identical retry of a pending write adds nothing, even if its time is different."""
    proposals = PendingWrites(StoreSettings())
    assert proposals.add(put(b"x", time=1), 0.0) is not None
    assert proposals.add(put(b"x", time=2), 0.1) is None
    assert len(proposals) == 1


def test_retry_does_not_change_since():
    """A retry with a different `since` counts as identical, and the first value is kept."""
    proposals = PendingWrites(StoreSettings())
    first, again = put(b"x", time=1), put(b"x", time=2)
    first.since, again.since = 7, 9
    pending = proposals.add(first, 0.0)
    assert proposals.add(again, 0.1) is None
    assert pending is not None
    assert pending.operation.since == 7


def test_reused_id_is_refused():
    """A write is refused if its id belongs to a pending write with different content."""
    proposals = PendingWrites(StoreSettings())
    proposals.add(put(b"x", time=1), 0.0)
    with pytest.raises(Refused):
        proposals.add(put(b"y", time=2), 0.1)


@pytest.mark.parametrize("kept", [True, False])
def test_a_write_in_an_adopted_tree_is_acknowledged_only_if_it_is_kept(kept: bool):
    """The other nodes' tree may also contain writes of a narrow epoch, which another leader could discard."""
    events: list[Event] = []
    requests = PendingRequests(StoreSettings(), lambda index: (1,), lambda index: kept, events.append)
    write = requests.add_write(put(b"x", time=1), 0.0)
    assert write is not None
    write.sent_in = RingId(1, 1, 1)
    adopted = TreeState()
    adopted.apply(put(b"x", time=1), 1)
    requests.on_tree_replaced(adopted)
    assert bool(events) == kept and bool(requests) != kept


def test_an_earlier_write_does_not_delay_one_with_a_shorter_deadline():
    events: list[Event] = []
    requests = PendingRequests(StoreSettings(deadline=30.0), lambda index: (1,), lambda index: True, events.append)
    requests.add_write(put(b"x", time=1), 0.0)
    requests.set_deadline(5.0, 1.0)
    requests.add_write(Operation(b"j" * 16, Kind.PUT, "b", b"y"), 2.0)
    requests.fail_expired(7.0)
    assert len(events) == 2 and not requests
