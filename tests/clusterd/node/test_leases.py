"""Leases and expiring locks on whole nodes (clusterd/node/leases.py, clusterd/node/lock_expiry.py)."""

from __future__ import annotations

import asyncio

import pytest

from cfs.errors import DiskFailed, Exists
from cfs.tree import leases, locks
from cfs.tree.operations import Flag, Kind, Operation
from clusterd.node.events import LeaseUpdate
from tests.clusterd.memory import MemoryCluster
from tests.clusterd.server.handlers.config_clients import Socket
from transport.errors import NoQuorum

NAME = "backup"


def make_cluster(nodes: int = 3) -> MemoryCluster:
    memory = MemoryCluster(nodes)
    memory.run(2.0)
    return memory


def request_lease(memory: MemoryCluster, node: int, number: int, wait: bool = True) -> None:
    memory.run_action(
        node, lambda: memory.hosts[node].node.request_lease(number, NAME, f"request {number}", wait, memory.now)
    )


def release_lease(memory: MemoryCluster, node: int, number: int) -> None:
    memory.run_action(node, lambda: memory.hosts[node].node.release_lease(number, memory.now))


def places_reported(memory: MemoryCluster, node: int) -> list[tuple[int, int | None]]:
    """Return the request numbers and queue positions that were reported to the processes on this node."""
    return [(event.number, event.before) for event in memory.hosts[node].events if isinstance(event, LeaseUpdate)]


def last_notification(memory: MemoryCluster, node: int) -> LeaseUpdate:
    return [event for event in memory.hosts[node].events if isinstance(event, LeaseUpdate)][-1]


def lease_queue(memory: MemoryCluster, at: int = 1) -> list[str]:
    """Return the queue for the lease in the tree of node `at`, holder first."""
    entry = memory.hosts[at].node.replica.state.get(leases.lease_path(NAME))
    return [f"{place.node}: {place.text}" for place in leases.parse_queue(entry.data)] if entry is not None else []


def test_a_lease_passes_to_the_next_request() -> None:
    """A released lease passes to the next request in the queue, with a greater fencing token."""
    memory = make_cluster()
    for node in (1, 2, 3):
        request_lease(memory, node, node)
        memory.run(0.1)
    assert [places_reported(memory, node) for node in (1, 2, 3)] == [[(1, 0)], [(2, 1)], [(3, 2)]]
    first = last_notification(memory, 1).token
    release_lease(memory, 1, 1)
    memory.run(0.1)
    assert [places_reported(memory, node) for node in (1, 2, 3)] == [[(1, 0)], [(2, 1), (2, 0)], [(3, 2), (3, 1)]]
    assert last_notification(memory, 2).token > first > 0
    release_lease(memory, 3, 3)
    release_lease(memory, 2, 2)
    memory.run(0.1)
    assert lease_queue(memory) == []


def test_a_request_that_does_not_wait_is_refused() -> None:
    """A request with wait=False is refused while another process holds the lease."""
    memory = make_cluster()
    request_lease(memory, 1, 1)
    memory.run(0.1)
    request_lease(memory, 2, 2, wait=False)
    memory.run(0.1)
    refused = last_notification(memory, 2).refused
    assert isinstance(refused, Exists)
    assert lease_queue(memory) == ["1: request 1"]


def test_a_lease_passes_on_when_its_node_dies() -> None:
    """The leases of a dead node pass to the next request as soon as the others continue without that node."""
    memory = make_cluster()
    request_lease(memory, 3, 1)
    memory.run(0.1)
    request_lease(memory, 3, 2)
    memory.run(0.1)
    request_lease(memory, 2, 3)
    memory.run(0.1)
    memory.kill(3)
    memory.run(1.5)
    assert places_reported(memory, 2) == [(3, 2), (3, 0)]
    assert lease_queue(memory) == ["2: request 3"]


def test_a_disconnected_node_revokes_its_leases_before_they_pass_on() -> None:
    """A disconnected node revokes its leases before any other node gets them (docs/reference/guarantees.md, Q4)."""
    memory = make_cluster()
    request_lease(memory, 3, 1)
    memory.run(0.1)
    request_lease(memory, 3, 2)
    memory.run(0.1)
    request_lease(memory, 1, 3)
    memory.run(0.1)
    memory.cut = {(3, 1), (3, 2), (1, 3), (2, 3)}
    while last_notification(memory, 3).before is not None:
        assert places_reported(memory, 1)[-1] == (3, 2)
        memory.run(0.01)
    assert last_notification(memory, 3).number == 1
    assert "has lost quorum" in last_notification(memory, 3).lost
    memory.run(2.0)
    assert places_reported(memory, 1)[-1] == (3, 0)
    memory.cut = set()
    memory.run(3.0)
    assert places_reported(memory, 3)[-1] == (2, 1)  # the waiting request is queued again
    assert lease_queue(memory) == ["1: request 3", "3: request 2"]


def test_a_restarted_daemon_releases_its_old_leases() -> None:
    """A restarted daemon releases its old leases, even if the other nodes did not notice the restart."""
    memory = make_cluster()
    request_lease(memory, 3, 1)
    memory.run(0.1)
    memory.kill(3)
    memory.boot(3, ring_seq=1000)
    request_lease(memory, 1, 2)
    memory.run(3.0)
    assert lease_queue(memory) == ["1: request 2"]
    assert places_reported(memory, 1)[-1] == (2, 0)


def test_old_leases_of_a_restarted_daemon_block_no_request() -> None:
    """A request with wait=False succeeds if only the daemon's previous process held the lease."""
    memory = make_cluster()
    request_lease(memory, 3, 1)
    memory.run(0.1)
    memory.kill(3)
    memory.boot(3, ring_seq=1000)
    while not memory.hosts[3].node.quorate(memory.now):
        memory.run(0.0005)
    request_lease(memory, 3, 2, wait=False)
    memory.run(1.0)
    assert lease_queue(memory) == ["3: request 2"]


def set_disk_error(memory: MemoryCluster, node: int, trouble: str | None = "No space left on device") -> None:
    memory.run_action(node, lambda: memory.hosts[node].node.on_disk_answers([(0, trouble)], memory.now))
    memory.run(0.1)


@pytest.mark.slow
def test_a_node_with_a_full_disk_can_release_its_leases() -> None:
    """A node with a full disk releases its leases through the others, without repeating the release constantly."""
    memory = make_cluster()
    request_lease(memory, 3, 1)
    memory.run(0.1)
    request_lease(memory, 1, 2)
    memory.run(0.1)
    set_disk_error(memory, 3)
    assert lease_queue(memory) == ["3: request 1", "1: request 2"]
    release_lease(memory, 3, 1)
    memory.run(0.1)
    assert lease_queue(memory) == ["1: request 2"]
    index = memory.hosts[1].node.replica.state.index
    memory.run(20.0)
    assert memory.hosts[1].node.replica.state.index == index


def test_requests_on_a_node_with_a_full_disk_leave_the_queue() -> None:
    """Requests on a node with a full disk leave the queue and rejoin it once the disk works."""
    memory = make_cluster()
    for node in (1, 3, 2):
        request_lease(memory, node, node)
        memory.run(0.1)
    set_disk_error(memory, 3)
    assert lease_queue(memory) == ["1: request 1", "2: request 2"]
    set_disk_error(memory, 3, None)
    memory.run(0.5)
    assert lease_queue(memory) == ["1: request 1", "2: request 2", "3: request 3"]
    assert places_reported(memory, 3)[-1] == (3, 2)


def test_a_lease_granted_while_the_disk_became_full_is_released() -> None:
    """A lease is released if its node could not see the grant because its disk had become full."""
    memory = make_cluster()
    request_lease(memory, 3, 1)
    set_disk_error(memory, 3)
    memory.run(0.6)
    assert isinstance(last_notification(memory, 3).refused, DiskFailed)
    assert lease_queue(memory) == []
    assert memory.hosts[1].node.replica.state.get(leases.DIRECTORY) is not None  # the lease was granted


def test_a_lease_released_without_quorum_is_free_once_quorum_returns() -> None:
    """A lease that was released without quorum is free as soon as there is quorum again."""
    memory = make_cluster()
    request_lease(memory, 1, 1)
    request_lease(memory, 1, 2)
    memory.run(0.1)
    memory.cut = {(a, b) for a in (1, 2, 3) for b in (1, 2, 3) if a != b}
    memory.run(2.0)
    release_lease(memory, 1, 2)
    memory.cut = set()
    memory.run(3.0)
    assert lease_queue(memory) == []


def test_a_request_without_quorum_is_refused() -> None:
    """A request for a lease on a node without quorum raises NoQuorum immediately."""
    memory = make_cluster()
    memory.kill(2)
    memory.kill(3)
    memory.run(2.0)
    with pytest.raises(NoQuorum):
        request_lease(memory, 1, 1)


def test_a_request_during_a_membership_change_waits() -> None:
    """A request made between the death of a node and the next membership waits, because quorum is not lost."""
    memory = make_cluster()
    request_lease(memory, 2, 0)  # raises the store to the level that supports leases
    memory.run(0.1)
    memory.kill(1)
    requests = 0
    while memory.hosts[2].node.replica.primary_members != (2, 3):
        requests += 1
        request_lease(memory, 2, requests)
        memory.run(0.02)
    memory.run(1.0)
    refused = [event for event in memory.hosts[2].events if isinstance(event, LeaseUpdate) and event.refused]
    assert requests > 10 and not refused
    assert len(lease_queue(memory, 2)) == 1 + requests


def test_a_lease_survives_the_restart_of_another_node() -> None:
    """The restart of another node does not affect a lease, and its holder is not notified."""
    memory = make_cluster()
    request_lease(memory, 1, 1)
    memory.run(0.1)
    memory.kill(3)
    memory.run(2.0)
    memory.boot(3, ring_seq=1000)
    memory.run(3.0)
    assert places_reported(memory, 1) == [(1, 0)]
    assert lease_queue(memory, at=3) == ["1: request 1"]


def test_a_holder_is_notified_when_an_administrator_releases_its_lease() -> None:
    """`clusterctl lock release` on any node notifies the process that held the lease."""
    memory = make_cluster()
    request_lease(memory, 1, 1)
    memory.run(0.1)
    entry = memory.hosts[2].node.replica.state.stat(leases.lease_path(NAME))
    asked = leases.LeaseRequest(leases.Action.RELEASE, (leases.parse_queue(entry.data)[0].session,))
    run_operation(memory, 2, leases.lease_operation(NAME, asked))
    memory.run(0.1)
    assert "lock release" in last_notification(memory, 1).lost
    assert lease_queue(memory) == []


def test_a_repeated_release_does_not_release_the_next_holder() -> None:
    """A release that is retried with the same operation id does not affect the next holder."""

    async def run() -> None:
        memory = make_cluster()
        for node in (1, 3):
            request_lease(memory, node, node)
            memory.run(0.1)
        socket = Socket(memory, 2)
        ident = socket.ident()
        first = await socket.answer(socket.backend.local_leases.release_lease(NAME, ident))
        assert first["holder"] is not None
        assert first["holder"]["text"] == "request 1"
        again = {"name": NAME, "holder": None, "waiting": []}
        assert await socket.answer(socket.backend.local_leases.release_lease(NAME, ident)) == again
        assert lease_queue(memory) == ["3: request 3"]
        release_lease(memory, 3, 3)
        memory.run(0.1)
        assert await socket.answer(socket.backend.local_leases.release_lease(NAME, ident)) == again

    asyncio.run(run())


# --- locks that expire -------------------------------------------------------------------------------------------


def run_operation(memory: MemoryCluster, node: int, operation: Operation) -> None:
    operation.id, operation.writer = f"{memory.now:016.4f}".encode()[-16:], node
    memory.run_action(node, lambda: memory.hosts[node].node.propose(operation, memory.now))
    memory.run(0.1)


def exists(memory: MemoryCluster, path: str, at: int = 1) -> bool:
    return memory.hosts[at].node.replica.state.get(path) is not None


@pytest.fixture(autouse=True)
def short_lock_life(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let locks expire after 6 seconds instead of 120, because simulating virtual time takes real time."""
    monkeypatch.setattr(locks, "LOCK_TIMEOUT", 6.0)


def make_locked_cluster() -> MemoryCluster:
    """Return a cluster where node 3 has just taken the lock `a`, which contains a file."""
    memory = make_cluster()
    memory.run_action(1, lambda: memory.hosts[1].node.request_level(memory.now))
    memory.run(0.1)
    run_operation(memory, 3, Operation(b"", Kind.MKDIR, "priv/lock/a", flags=Flag.PARENTS))
    run_operation(memory, 3, Operation(b"", Kind.PUT, "priv/lock/a/inside"))
    return memory


def test_an_expired_lock_is_removed() -> None:
    """A lock that nobody renews is removed with its content, by a single operation."""
    memory = make_locked_cluster()
    memory.run(5.5)
    assert exists(memory, "priv/lock/a")
    index = memory.hosts[1].node.replica.state.index
    memory.run(2.5)
    assert not exists(memory, "priv/lock/a")
    assert memory.hosts[1].node.replica.state.index == index + 1


def test_a_renewed_lock_is_kept() -> None:
    """Renewing a lock restarts its timer."""
    memory = make_locked_cluster()
    memory.run(4.0)
    run_operation(memory, 3, Operation(b"", Kind.SET_TIME, "priv/lock/a"))
    memory.run(5.0)
    assert exists(memory, "priv/lock/a")
    memory.run(2.0)
    assert not exists(memory, "priv/lock/a")


def test_a_restart_of_the_first_node_does_not_extend_a_lock() -> None:
    """If the first node restarts, the next one removes an expired lock on time."""
    memory = make_locked_cluster()
    memory.run(2.0)
    memory.kill(1)
    memory.run(1.0)
    memory.boot(1, ring_seq=1000)
    memory.run(4.5)
    assert not exists(memory, "priv/lock/a", at=2)


def test_an_expired_lock_is_removed_soon_after_quorum_returns() -> None:
    """A lock's timer also runs without quorum, whereas Proxmox VE would keep the lock for another 120 seconds."""
    memory = make_locked_cluster()
    memory.cut = {(a, b) for a in (1, 2, 3) for b in (1, 2, 3) if a != b}
    memory.run(7.0)
    assert exists(memory, "priv/lock/a")
    memory.cut = set()
    memory.run(3.0)
    assert not exists(memory, "priv/lock/a")


def test_a_cluster_without_locks_and_leases_needs_no_timer() -> None:
    """No timer for leases or locks is set in a cluster that has none."""
    memory = make_cluster()
    assert [host.node.parts.housekeeping.next_timeout() for host in memory.hosts.values()] == [None] * 3
