"""Tests the node status service with several nodes on simulated rings (cfs/node_status/service.py)."""

from __future__ import annotations

import random

import pytest

from cfs.node_status.messages import FullSyncStart, LogEntries, StatusDigests, ValueUpdate, decode
from cfs.node_status.service import CHUNK, MAX_REMOVED, RATE, EntryLogged, NodeStatus
from cfs.node_status.values import MAX_KEYS, MAX_VALUE
from transport.core import SilentLog
from transport.errors import BadArgument, QueueFull, TooLarge
from transport.events import ConfigurationChange
from transport.ids import RingId
from transport.service import Multicast

SECOND = 1_000_000


def sent_by(core: NodeStatus, now: float) -> bytes | None:
    """Return the next message that the core sends, if it may send now."""
    core.advance(now)
    while (event := core.next_event()) is not None:
        if isinstance(event, Multicast):
            return event.payload
    return None


class Rings:
    """Connects nodes in one or several rings. Each ring delivers its messages to all members in the same order."""

    def __init__(self, *nodes: int) -> None:
        self.nodes = {node: self.make_node(node, nodes) for node in nodes}
        self.listed = nodes
        self.rings: list[tuple[int, ...]] = []
        self.sent: list[tuple[float, int, bytes]] = []
        self.now = 0.0
        self.form_rings(nodes)

    def make_node(self, node: int, listed: tuple[int, ...]) -> NodeStatus:
        return NodeStatus(node, listed, SilentLog())

    def form_rings(self, *rings: tuple[int, ...]) -> None:
        self.rings = list(rings)
        for ring in rings:
            for node in ring:
                self.nodes[node].on_configuration(ConfigurationChange(True, RingId(1, ring[0]), ring), self.now)
                self.nodes[node].sync_activate({}, self.now)

    def restart(self, node: int) -> None:
        self.nodes[node] = self.make_node(node, self.listed)

    def run(self, seconds: float = 10.0) -> None:
        """Run until no member has anything to send, or for `seconds`."""
        end = self.now + seconds
        while self.now < end and any(node.has_output for node in self.nodes.values()):
            for ring in self.rings:
                for node in ring:
                    if (payload := sent_by(self.nodes[node], self.now)) is not None:
                        self.sent.append((self.now, node, payload))
                        for member in ring:
                            self.nodes[member].receive(node, payload, self.now)
            self.now += 0.001

    def count_kinds(self) -> list[type]:
        return [type(decode(payload)) for _, _, payload in self.sent]

    def log(self, node: int, count: int = 1000) -> list[tuple[int, str]]:
        return [(writer, entry.text) for writer, entry in self.nodes[node].log.newest(count)]

    def value(self, at: int, of: int, key: str) -> bytes | None:
        found = self.nodes[at].get_value(of, key)
        return found.data if found is not None else None


def write(node: NodeStatus, text: str, time: int, user: str = "root@pam") -> None:
    node.write_log_entry(time, user, "test", 7, 6, text)


def test_a_value_is_known_on_all_nodes() -> None:
    """A node's value is sent to all others and stored per node."""
    rings = Rings(1, 2, 3)
    rings.nodes[1].set_value("kv/a", b"one", 0.0)
    rings.nodes[2].set_value("kv/a", b"two", 0.0)
    rings.run()
    assert [rings.value(at, 1, "kv/a") for at in (1, 2, 3)] == [b"one"] * 3
    assert [rings.value(at, 2, "kv/a") for at in (1, 2, 3)] == [b"two"] * 3


def test_an_empty_value_deletes() -> None:
    """An empty value deletes the name on all nodes."""
    rings = Rings(1, 2)
    rings.nodes[1].set_value("a", b"x", 0.0)
    rings.run()
    rings.nodes[1].set_value("a", b"", 0.0)
    rings.run()
    assert [rings.value(at, 1, "a") for at in (1, 2)] == [None, None]


def test_value_size_is_limited() -> None:
    """A value of 32,768 bytes is accepted and a larger one refused."""
    node = NodeStatus(1, (1,), SilentLog())
    node.set_value("a", bytes(MAX_VALUE), 0.0)
    with pytest.raises(TooLarge):
        node.set_value("a", bytes(MAX_VALUE + 1), 0.0)
    node.set_value("k" * 255, b"x", 0.0)
    with pytest.raises(BadArgument):
        node.set_value("k" * 256, b"x", 0.0)


def test_number_of_values_is_limited() -> None:
    """Values beyond MAX_KEYS are refused by the node itself and ignored by the others."""
    node = NodeStatus(1, (1, 2), SilentLog())
    for number in range(MAX_KEYS):
        node.set_value(f"k{number}", b"x", 0.0)
    with pytest.raises(QueueFull):
        node.set_value("one more", b"x", 0.0)
    node.set_value("k0", b"another", 0.0)
    for number in range(MAX_KEYS + 5):
        node.receive(2, b"\x01\x03\x05" + b"%05d" % number + b"x", 0.0)
    assert len(node.values[2]) == MAX_KEYS
    assert node.refused == 5


def test_joining_member_receives_values_and_logs_once() -> None:
    """A joining member receives the values of all members and the logs of all nodes once, including the log of an
    absent node."""
    rings = Rings(1, 2, 3)
    rings.form_rings((1, 2), (3,))
    for node in (1, 2):
        rings.nodes[node].set_value("a", b"%d" % node, 0.0)
        write(rings.nodes[node], f"of {node}", node * SECOND)
    rings.run()
    rings.form_rings((2, 3), (1,))
    rings.run()
    assert rings.value(3, 2, "a") == b"2"
    assert rings.value(3, 1, "a") is None  # only node 1 can send it
    assert rings.log(3) == [(2, "of 2"), (1, "of 1")]
    rings.form_rings((1, 2, 3))
    rings.run()
    assert rings.value(3, 1, "a") == b"1"
    rings.sent.clear()
    rings.form_rings((1, 2, 3))
    rings.run()
    assert rings.count_kinds() == [StatusDigests] * 3


def test_unused_service_sends_no_messages() -> None:
    """A membership change causes no messages if no node has any status."""
    rings = Rings(1, 2, 3)
    rings.run()
    assert rings.sent == []


def test_restart_drops_values_and_restores_the_log() -> None:
    """After a node has restarted, its old values are deleted, and the others return each of its log entries once."""
    rings = Rings(1, 2, 3)
    rings.nodes[1].set_value("old", b"x", 0.0)
    write(rings.nodes[1], "before", SECOND)
    rings.run()
    rings.restart(1)
    write(rings.nodes[1], "after", 2 * SECOND)
    rings.nodes[1].set_value("new", b"y", 0.0)
    rings.form_rings((1, 2, 3))
    rings.run()
    for at in (1, 2, 3):
        assert rings.log(at) == [(1, "after"), (1, "before")]
        assert (rings.value(at, 1, "old"), rings.value(at, 1, "new")) == (None, b"y")


def test_values_of_an_absent_node_stay() -> None:
    """The values of an absent node are kept, with the time at which they were received."""
    rings = Rings(1, 2)
    rings.now = 5.0
    rings.nodes[1].set_value("a", b"x", 5.0)
    rings.run()
    rings.form_rings((2,), (1,))
    rings.now = 100.0
    rings.run()
    found = rings.nodes[2].get_value(1, "a")
    assert found is not None and found.received_at == 5.0


def test_deleted_values_are_removed_on_returning_nodes() -> None:
    """A value that was deleted while a node was absent is deleted there when it returns."""
    rings = Rings(1, 2)
    for key in ("a", "b"):
        rings.nodes[1].set_value(key, b"x", 0.0)
    rings.run()
    rings.form_rings((1,), (2,))
    rings.nodes[1].set_value("a", b"", 0.0)
    rings.run()
    assert rings.value(2, 1, "a") == b"x"
    rings.form_rings((1, 2))
    rings.run()
    assert (rings.value(2, 1, "a"), rings.value(2, 1, "b")) == (None, b"x")


def test_values_of_a_removed_node_are_dropped() -> None:
    """The values of nodes that are no longer configured are dropped. Their log entries belong to the history."""
    rings = Rings(1, 2)
    rings.nodes[1].set_value("a", b"x", 0.0)
    write(rings.nodes[1], "text", SECOND)
    rings.run()
    rings.nodes[2].set_nodes((2,))
    assert rings.value(2, 1, "a") is None and rings.log(2) == [(1, "text")]
    rings.nodes[2].receive(1, b"\x01\x03\x01ax", 0.0)
    assert rings.value(2, 1, "a") is None


def test_the_history_of_removed_nodes_reaches_new_nodes() -> None:
    """All members keep the entries of the same removed nodes: those that have written last."""
    nodes = tuple(range(1, MAX_REMOVED + 4))
    rings = Rings(*nodes)
    for node in nodes:
        write(rings.nodes[node], "text", (100 - node) * SECOND)
    rings.run()
    rings.listed = (1, 2, 99)
    rings.nodes[99] = rings.make_node(99, rings.listed)
    for node in (1, 2):
        rings.nodes[node].set_nodes(rings.listed)
    for _ in range(2):
        rings.form_rings(rings.listed)
        rings.run()
        assert rings.log(1) == rings.log(2) == rings.log(99) == [(node, "text") for node in nodes[:-1]]


@pytest.mark.slow
def test_traffic_after_a_join_is_limited() -> None:
    """Together, 32 nodes with a lot of data send at most about RATE bytes per second, and new data is sent first."""
    nodes = tuple(range(1, 33))
    rings = Rings(*nodes)
    rings.form_rings(nodes[:-1], nodes[-1:])
    for node in nodes[:-1]:
        for number in range(2):
            rings.nodes[node].set_value(f"k{number}", bytes([number + 1]) * 8000, 0.0)
        for number in range(40):
            write(rings.nodes[node], "x" * 200, number * SECOND)
    rings.run(60)
    rings.sent.clear()
    begin = rings.now
    rings.form_rings(nodes)
    rings.run(0.3)
    rings.nodes[5].set_value("new", b"now", rings.now)
    asked = rings.now
    while rings.value(32, 5, "new") is None:
        rings.run(0.01)
    assert rings.now - asked < 32 * (CHUNK + 2000) / RATE
    rings.run(60)
    took = rings.now - begin
    size = sum(len(payload) for _, _, payload in rings.sent)
    assert rings.value(32, 7, "k1") == b"\x02" * 8000
    assert rings.log(32, 9999) == rings.log(1, 9999)
    assert len(rings.log(32, 9999)) == 1240
    assert size < 1.1 * 31 * (2 * 8000 + 40 * 260)  # each item once
    assert size / took < 1.5 * RATE


def test_frequent_changes_are_combined() -> None:
    """A value that changes many times before it can be sent is sent once; if it has been deleted, it is not sent."""
    rings = Rings(1, 2)
    for number in range(1000):
        rings.nodes[1].set_value("a", b"%d" % number, 0.0)
    for number in range(3 * MAX_KEYS):
        rings.nodes[1].set_value(f"k{number}", b"x", 0.0)
        rings.nodes[1].set_value(f"k{number}", b"", 0.0)
    rings.run()
    assert rings.value(2, 1, "a") == b"999"
    assert len(rings.nodes[2].values[1]) == 1
    assert len(rings.sent) < 2 * MAX_KEYS + 5


@pytest.mark.slow
def test_logs_are_equal_after_any_order_of_partitions() -> None:
    """After any sequence of partitions, all nodes have the same log, even if it is full."""
    for seed in range(12):
        chance = random.Random(seed)
        rings = Rings(1, 2, 3, 4)
        size = chance.choice((10, 3000))
        for step in range(25):
            for _ in range(chance.randrange(6)):
                node = chance.choice((1, 2, 3, 4))
                write(rings.nodes[node], f"{step} " + "x" * size, chance.randrange(50) * SECOND)
            if chance.random() < 0.2:
                rings.restart(chance.choice((1, 2, 3, 4)))
            rings.run(chance.choice((0.002, 1.0)))
            cut = chance.randrange(1, 5)
            order = chance.sample((1, 2, 3, 4), 4)
            rings.form_rings(*(part for part in (tuple(sorted(order[:cut])), tuple(sorted(order[cut:]))) if part))
        for _ in range(2):
            rings.form_rings((1, 2, 3, 4))
            rings.run(60)
        logs = [rings.log(node, 10_000) for node in (1, 2, 3, 4)]
        assert logs[0] and logs == [logs[0]] * 4, f"seed {seed}"
        rings.sent.clear()
        rings.form_rings((1, 2, 3, 4))
        rings.run()
        assert rings.count_kinds() == [StatusDigests] * 4, f"seed {seed}"


def test_new_entry_is_reported_once() -> None:
    """Each new entry causes one event, however often it is received."""
    node = NodeStatus(2, (1, 2), SilentLog())
    other = NodeStatus(1, (1, 2), SilentLog())
    write(other, "once", SECOND)
    payload = sent_by(other, 0.0)
    assert payload is not None and isinstance(decode(payload), LogEntries)
    node.receive(1, payload, 0.0)
    node.receive(1, payload, 0.0)
    assert [event.entry.text for event in node.events if isinstance(event, EntryLogged)] == ["once"]


def test_metrics_are_not_sent_again_to_joining_members() -> None:
    """Metrics are sent once, because programs set them again every few seconds."""
    rings = Rings(1, 2, 3)
    rings.form_rings((1, 2), (3,))
    rings.nodes[1].set_value("rrd/pve2.3-vm/100", b"1:2:3", 0.0)
    rings.run()
    assert [line.text for line in rings.nodes[2].metrics[1].latest_lines(rings.now)] == ["1:2:3"]
    rings.form_rings((1, 2, 3))
    rings.run()
    assert rings.nodes[3].metrics[1].latest_lines(rings.now) == []


@pytest.mark.parametrize("payload", [b"", b"\x01", b"\x02\x03\x01ax", b"\x01\x63", b"\x01\x03\x09a", b"\x01\x06\0\x01"])
def test_malformed_messages_are_counted(payload: bytes) -> None:
    """Malformed messages, and those with another version or an unknown kind, are counted and ignored."""
    node = NodeStatus(1, (1, 2), SilentLog())
    node.receive(2, payload, 0.0)
    assert node.malformed == 1


def test_encoding_matches_the_documentation() -> None:
    """The messages are encoded as described in docs/internals/wire-protocol.md, channel 6."""
    from cfs.node_status.messages import encode

    assert encode(FullSyncStart()) == b"\x01\x02"
    assert encode(ValueUpdate("a", b"xy")) == b"\x01\x03\x01axy"
    assert encode(ValueUpdate("a", b"1:2", metric=True)) == b"\x01\x05\x01a1:2"
    assert encode(StatusDigests({2: (5, 6)})) == b"\x01\x01\x01\0\x02" + (5).to_bytes(8, "big") + (6).to_bytes(8, "big")
    assert encode(LogEntries(2, 9, [b"abc"])) == b"\x01\x06\0\x02" + (9).to_bytes(8, "big") + b"\0\x03abc"


@pytest.mark.parametrize("seed", range(10))
def test_logs_saved_at_different_times_become_identical(seed: int) -> None:
    """After a power cut of all nodes, the cluster log is the same everywhere, and contains what any disk had saved."""
    chance = random.Random(seed)
    rings = Rings(1, 2, 3)
    saved: dict[int, list[LogEntries]] = {1: [], 2: [], 3: []}
    for time in range(1, 200):
        node = chance.choice(rings.listed)
        write(rings.nodes[node], f"{time} " + "x" * chance.randrange(4000), time * SECOND)
        if chance.random() < 0.1:
            rings.form_rings(*chance.choice([((1, 2, 3),), ((1, 2), (3,)), ((1,), (2, 3)), ((1,), (2,), (3,))]))
        rings.run(0.02)
        if chance.random() < 0.2:
            saved[node] = rings.nodes[node].saved_log()
    expected = NodeStatus(1, rings.listed, SilentLog())
    for node in rings.listed:
        rings.restart(node)
        for message in saved[node]:
            rings.nodes[node].restore_log(message)
            expected.restore_log(message)
    rings.form_rings(rings.listed)
    rings.run()
    whole = expected.log.newest(1000)
    assert len(whole) > 50
    assert [rings.nodes[node].log.newest(1000) for node in rings.listed] == [whole] * 3
    rings.sent.clear()
    rings.form_rings(rings.listed)
    rings.run()
    assert LogEntries not in rings.count_kinds()  # nothing is missing anywhere
