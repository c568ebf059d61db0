"""Status values, cluster log, metrics and special files, as clients of the local socket see them."""

from __future__ import annotations

import io
import json
import time
from typing import Any, cast

import pytest

from cfs.errors import NoSuchEntry
from cfs.events import TreeChanged, TreeReplaced
from cfs.node_status.cluster_log import MAX_TEXT
from cfs.node_status.service import EntryLogged, ValueChanged
from cfs.tree.operations import Kind, Operation
from clusterd.host import log
from clusterd.server.handlers.context import HandlerContext
from clusterd.server.handlers.node_values import NodeValues
from tests.clusterd.memory import MemoryCluster, config_text
from tests.clusterd.server.handlers.views import views_of
from transport.errors import BadArgument, QueueFull
from transport.events import ConfigurationChange


class Wired:
    """A node in memory with its status handlers, connected as in the daemon."""

    def __init__(self, memory: MemoryCluster, number: int) -> None:
        self._memory, self._number = memory, number
        self.node = memory.hosts[number].node
        views = views_of(memory, self.node)
        none = cast(Any, None)
        self.local = NodeValues(HandlerContext(none, self.node, cast(Any, self), views, none, none))
        self.local.host_metrics.on_value_set = lambda key: None  # type: ignore[method-assign]
        self.local.specials._now = lambda: memory.now
        self._reported = 0

    def call_core(self, method: Any, *arguments: Any) -> Any:
        try:
            return method(*arguments, self._memory.now)
        finally:
            self._memory.process_output(self._number)

    def pass_events(self) -> None:
        """Pass the node's new events to the handlers."""
        events = self._memory.hosts[self._number].events
        for event in events[self._reported :]:
            if isinstance(event, TreeChanged | TreeReplaced):
                self.local.specials.on_tree_change(event)
            elif isinstance(event, ConfigurationChange):
                self.local.specials.count_members_change()
            elif isinstance(event, ValueChanged):
                self.local.on_value_changed(event)
            elif isinstance(event, EntryLogged):
                self.local.on_logged(event)
        self._reported = len(events)

    def special(self, name: str) -> Any:
        self.pass_events()
        return json.loads(self.local.special(name)["text"])

    def put(self, path: str) -> None:
        for kind, part in ((Kind.MKDIR, path.rpartition("/")[0]), (Kind.PUT, path)):
            if part and (kind is Kind.PUT or self.node.replica.state.get(part) is None):
                ident = repr(self._memory.now).encode().ljust(16)[:16]
                self.call_core(self.node.propose, Operation(ident, kind, part, b"" if kind is Kind.MKDIR else b"x"))
                self._memory.run(0.1)


@pytest.fixture
def wired() -> tuple[MemoryCluster, dict[int, Wired]]:
    memory = MemoryCluster(3)
    memory.run(3.0)
    return memory, {number: Wired(memory, number) for number in memory.hosts}


World = tuple[MemoryCluster, dict[int, Wired]]


def test_members_lists_the_nodes(wired: World) -> None:
    """`.members` shows names, addresses and quorum, and gets a new version when a node goes offline."""
    memory, nodes = wired
    before = nodes[1].special(".members")
    assert before["nodename"] == "n1"
    assert before["cluster"] == {"name": "memory", "version": 1, "nodes": 3, "quorate": 1}
    assert before["nodelist"]["n2"] == {"id": 2, "online": 1, "ip": "10.0.0.2"}
    memory.kill(2)
    memory.run(3.0)
    after = nodes[1].special(".members")
    assert after["nodelist"]["n2"]["online"] == 0
    assert after["version"] > before["version"]
    assert nodes[1].special(".members")["version"] == after["version"]


def test_a_node_whose_store_fails_is_not_online(wired: World) -> None:
    """A member of the ring whose store has failed is shown as offline."""
    memory, nodes = wired
    memory.run_action(2, lambda: nodes[2].node.on_disk_answers([(0, "No space left on device")], memory.now))
    memory.run(0.5)
    assert [nodes[at].special(".members")["nodelist"]["n2"]["online"] for at in (1, 2)] == [0, 0]
    memory.run_action(2, lambda: nodes[2].node.on_disk_answers([(0, None)], memory.now))
    memory.run(0.5)
    assert nodes[1].special(".members")["nodelist"]["n2"]["online"] == 1


def test_the_status_value_nodeip_overrides_the_shown_address(wired: World) -> None:
    """A change and its reversal count as two changes, even if nobody reads the file in between."""
    memory, nodes = wired
    before = nodes[1].special(".members")["version"]
    nodes[2].local.set_value("nodeip", b"192.0.2.7")
    memory.run(0.1)
    assert nodes[1].special(".members")["nodelist"]["n2"]["ip"] == "192.0.2.7"
    nodes[2].local.set_value("nodeip", b"")
    memory.run(0.1)
    last = nodes[1].special(".members")
    assert (last["nodelist"]["n2"]["ip"], last["version"]) == ("10.0.0.2", before + 2)


def test_vmlist_and_version_follow_the_tree(wired: World) -> None:
    """`.vmlist` lists the guests, and `.version` counts file changes."""
    _, nodes = wired
    assert set(nodes[2].special(".vmlist")) == {"version"}
    before = nodes[2].special(".version")
    for path in ("nodes", "nodes/n1", "nodes/n1/lxc"):
        nodes[1].put(f"{path}/x")
    nodes[1].put("nodes/n1/lxc/100.conf")
    nodes[1].put("user.cfg")
    first, counters = nodes[2].special(".vmlist"), nodes[2].special(".version")
    assert first["ids"]["100"]["node"] == "n1" and first["ids"]["100"]["type"] == "lxc"
    assert [counters[file] - before[file] for file in ("user.cfg", "storage.cfg")] == [1, 0]
    assert counters["vmlist"] == first["version"]
    nodes[1].put("nodes/n1/lxc/100.conf")
    assert nodes[2].special(".vmlist")["ids"]["100"]["version"] > first["ids"]["100"]["version"]


def test_version_counts_the_status_values_of_each_node(wired: World) -> None:
    """Values of the daemon itself are not included."""
    memory, nodes = wired
    for key in ("kv/a", "nodeip", "rrd/pve2.3-vm/1"):
        nodes[2].local.set_value(key, b"1:2")
    memory.run(0.1)
    assert nodes[1].special(".version")["kvstore"] == {"n2": {"kv/a": 1}}
    with pytest.raises(BadArgument):
        nodes[2].local.set_value("clusterd/store", b"x")


@pytest.mark.parametrize(("size", "count"), [(32 << 10, 23), (1, 3072)])
def test_ordinary_values_leave_room_for_those_of_services(wired: World, size: int, count: int) -> None:
    """Otherwise the group could keep a logout from reaching the other nodes. It can still replace and delete values."""
    memory, nodes = wired
    values = nodes[2].node.node_status.values[2]
    for number in range(count - len(values) * (size == 1)):
        values.set(f"k{number}", bytes(size), memory.now)
    with pytest.raises(QueueFull, match="delete some"):
        nodes[2].local.set_value("more", bytes(size))
    nodes[2].local.set_value("kv/more", bytes(size))
    nodes[2].local.set_value("k0", b"x" * size)
    nodes[2].local.set_value("k0", b"")


def test_a_status_value_is_read_by_node_name(wired: World) -> None:
    """An unknown node or value results in NOT_FOUND."""
    memory, nodes = wired
    nodes[2].local.set_value("kv/a", b"x")
    memory.run(0.1)
    said = memory.now
    memory.run(3.0)
    found = nodes[1].local.value("kv/a", "n2")
    assert (found["data"], found["node"]) == (b"x", "n2")
    assert abs(found["time"] - said - 1e9) < 0.2
    assert nodes[1].local.list_values("kv/a") == {"values": [found]}
    for key, node in (("kv/a", None), ("kv/b", "n2"), ("kv/a", "n9")):
        with pytest.raises(NoSuchEntry):
            nodes[1].local.value(key, node)


def test_the_cluster_log_can_be_read_and_followed(wired: World) -> None:
    """The cluster log is read newest first, and followers receive the entries of all nodes."""
    memory, nodes = wired
    heard: list[Any] = []
    nodes[3].local.watchers.append(heard.append)
    nodes[3].pass_events()
    written = nodes[1].local.write_log("first", "test", "root@pam", 6, 7)
    nodes[2].local.write_log("x" * 9999, "test", "joe", 3, 8)
    memory.run(0.1)
    nodes[3].pass_events()
    entries = nodes[3].local.log()["entries"]
    assert [(entry["node"], entry["user"], len(entry["text"])) for entry in entries] == [
        ("n2", "joe", MAX_TEXT),
        ("n1", "root@pam", 5),
    ]
    assert entries[1]["time"] == written["time"] and abs(written["time"] - time.time()) < 60
    assert heard == entries[::-1]
    assert nodes[1].special(".clusterlog")["data"][1]["msg"] == "first"
    assert [entry["text"] for entry in nodes[1].local.log(5, "root@pam")["entries"]] == ["first"]


def test_the_cluster_log_can_be_filtered(wired: World) -> None:
    """By node, kind and time. Removed nodes have entries, but no values."""
    memory, nodes = wired
    nodes[1].local.log_as_daemon("n3 left", "membership", warn=True)
    nodes[2].local.write_log("backup done", "backup", "root@pam", 6, 7)
    memory.run(0.1)
    log = nodes[3].local.log
    memory.hosts[3].node.node_status.log.write_entry(9, 5_000_000, "root@pam", "clusterctl", 1, 6, "of a removed node")

    def texts(**conditions: Any) -> list[str]:
        return [entry["text"] for entry in log(**conditions)["entries"]]

    assert texts(node="n2") == texts(kinds=["program"]) == ["backup done"]
    assert texts(kinds=["membership", "quorum"]) == ["n3 left"]
    assert texts(until=6.0) == texts(node="node 9") == ["of a removed node"]
    assert texts(since=time.time() - 60) == ["backup done", "n3 left"]
    with pytest.raises(NoSuchEntry):
        log(node="n9")
    for key in ("kv/a", "rrd/a"):
        with pytest.raises(NoSuchEntry):
            nodes[3].local.value(key, "node 9")


def test_metrics_expire_after_five_minutes(wired: World, monkeypatch: pytest.MonkeyPatch) -> None:
    """`.rrd` shows the newest line of each name."""
    memory, nodes = wired
    passed = 0.0
    monkeypatch.setattr("clusterd.server.handlers.node_values.clock", lambda: memory.now + passed)
    nodes[1].local.specials._now = lambda: memory.now + passed
    for text in (b"1:2", b"3:4"):
        nodes[2].local.set_value("rrd/pve2.3-vm/100", text)
        memory.run(0.1)
    assert nodes[1].local.special(".rrd")["text"] == "pve2.3-vm/100:3:4\n"
    assert [line["text"] for line in nodes[1].local.metrics("pve2.3-vm/", True)["metrics"]] == ["1:2", "3:4"]
    assert nodes[1].local.metrics("pve2-node/", True)["metrics"] == []
    nodes[2].node.set_value("rrd/clusterd/n2", b"0.1.0:5.0", memory.now)  # the daemons' own are not for programs
    memory.run(0.1)
    assert [line["text"] for line in nodes[1].local.metrics("clusterd/", False)["metrics"]] == ["0.1.0:5.0"]
    assert "clusterd" not in nodes[1].local.special(".rrd")["text"]
    passed = 300.0
    assert nodes[1].local.special(".rrd")["text"] == ""


def test_debug_logging_can_be_switched_at_run_time(wired: World) -> None:
    """Existing loggers follow the switch, and `.debug` shows it."""
    _, nodes = wired
    stream = io.StringIO()
    logger = log.configure_logging("info", stream)
    logger.debug("unseen")
    assert nodes[1].local.special(".debug")["text"] == "0\n"
    assert nodes[1].local.set_debug(True) == {"debug": True}
    logger.debug("seen")
    assert nodes[1].local.special(".debug")["text"] == "1\n"
    nodes[1].local.set_debug(False)
    logger.debug("unseen again")
    logger.info("as usual")
    assert [line.split()[3] for line in stream.getvalue().splitlines()] == ["seen", "as"]


def test_an_unknown_special_file_is_refused(wired: World) -> None:
    """The error for an unknown special file lists the existing ones."""
    with pytest.raises(BadArgument, match=r"\.members, \.vmlist"):
        wired[1][1].local.special("status")


def test_members_follows_the_configuration(wired: World) -> None:
    """A removed node is no longer listed."""
    memory, nodes = wired
    memory.run_action(1, lambda: nodes[1].node.change_config(config_text(2, version=2), memory.now))
    memory.run(1.0)
    members = nodes[1].special(".members")
    assert (list(members["nodelist"]), members["cluster"]["version"]) == (["n1", "n2"], 2)
