"""Status values and the cluster log on whole nodes (clusterd/node/node.py, channel STATUS)."""

from __future__ import annotations

from cfs.node_status.service import STORE_STATE_KEY, EntryLogged, ValueChanged
from clusterd.node.channels import STOP
from tests.clusterd.memory import MemoryCluster, config_text


def publish(memory: MemoryCluster, node: int, key: str, data: bytes) -> None:
    memory.run_action(node, lambda: memory.hosts[node].node.set_value(key, data, memory.now))


def value_at(memory: MemoryCluster, at: int, of: int, key: str) -> bytes | None:
    found = memory.hosts[at].node.node_status.get_value(of, key)
    return found.data if found is not None else None


def test_a_value_reaches_all_nodes_within_milliseconds() -> None:
    """A status value is readable on all nodes within milliseconds, and each of them reports the change."""
    memory = MemoryCluster(3)
    memory.run(2.0)
    publish(memory, 2, "kv/a", b"x")
    memory.run(0.05)
    assert [value_at(memory, at, 2, "kv/a") for at in (1, 2, 3)] == [b"x"] * 3
    for host in memory.hosts.values():
        assert [event for event in host.events if isinstance(event, ValueChanged)] == [ValueChanged(2, "kv/a")]


def test_a_joining_node_receives_earlier_values_and_log_entries() -> None:
    """Even without quorum, a joining node receives earlier values and log entries, including those of absent nodes."""
    memory = MemoryCluster(3)
    memory.kill(3)
    memory.run(2.0)
    publish(memory, 1, "a", b"x")
    node = memory.hosts[2].node
    memory.run_action(2, lambda: node.write_log(5, "root@pam", "test", 7, 6, "hello", memory.now))
    memory.run(0.1)
    memory.kill(2)
    memory.run(3.0)
    assert not memory.hosts[1].node.quorate(memory.now)
    memory.boot(3, ring_seq=1000)
    memory.run(3.0)
    assert value_at(memory, 3, 1, "a") == b"x"
    assert [(node, entry.text) for node, entry in memory.hosts[3].node.node_status.log.newest()] == [(2, "hello")]
    assert len([event for event in memory.hosts[3].events if isinstance(event, EntryLogged)]) == 1


def test_a_value_published_before_the_ring_forms_is_sent_later() -> None:
    """A status value that is set before the daemon has found other nodes is sent when they meet."""
    memory = MemoryCluster(2)
    publish(memory, 1, "a", b"x")
    memory.run(3.0)
    assert value_at(memory, 2, 1, "a") == b"x"


def test_large_values_do_not_delay_the_ring() -> None:
    """A megabyte of status values is sent in small portions, so that little of it waits for the token at any time."""
    memory = MemoryCluster(2)
    memory.run(2.0)
    node = memory.hosts[1].node
    for number in range(30):
        publish(memory, 1, f"k{number}", bytes((number + 1,)) * 32_000)
    most = 0
    for _ in range(400):
        memory.run(0.005)
        most = max(most, node.endpoint.srp.backlog_bytes)
    assert most < 200_000
    assert len(memory.hosts[2].node.node_status.values[1]) == 30


def test_messages_on_an_unknown_channel_are_counted_and_ignored() -> None:
    """A node counts messages on channels that it does not support, and ignores them."""
    memory = MemoryCluster(2)
    memory.run(2.0)
    old = memory.hosts[2].node
    for number in (STOP + 1, 255):
        memory.hosts[1].node.endpoint.submit(bytes((number,)) + b"of a later version")
    memory.run_action(1, lambda: memory.hosts[1].node.pump(memory.now))
    memory.run(0.5)
    assert old.router.unknown_channel == 2
    assert old.quorate(memory.now)


def test_a_node_with_a_failing_disk_reports_it_to_the_others() -> None:
    """A node with a failing disk publishes the error until the disk works again."""
    memory = MemoryCluster(3)
    memory.run(3.0)
    memory.run_action(2, lambda: memory.hosts[2].node.on_disk_answers([(0, "No space left on device")], memory.now))
    memory.run(1.0)
    assert value_at(memory, 1, 2, STORE_STATE_KEY) == b"disk_error"
    memory.run_action(2, lambda: memory.hosts[2].node.on_disk_answers([(0, None)], memory.now))
    memory.run(1.0)
    assert value_at(memory, 1, 2, STORE_STATE_KEY) is None


def test_an_idle_cluster_sends_no_status_messages() -> None:
    """No timer of the status service is set in an idle cluster."""
    memory = MemoryCluster(3)
    publish(memory, 1, "a", b"x")
    memory.run(3.0)
    assert [host.node.node_status.next_timeout() for host in memory.hosts.values()] == [None] * 3


def test_the_values_of_a_removed_node_are_deleted() -> None:
    """The members delete the status values of a node when they remove it."""
    memory = MemoryCluster(3)
    memory.run(3.0)
    publish(memory, 3, "a", b"x")
    memory.run(0.1)
    assert value_at(memory, 1, 3, "a") == b"x"
    text = config_text(2, version=2)
    memory.run_action(1, lambda: memory.hosts[1].node.change_config(text, memory.now))
    memory.run(1.0)
    assert value_at(memory, 1, 3, "a") is None
