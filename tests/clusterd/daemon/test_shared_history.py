"""Tests what the nodes write to the cluster log after lasting changes (clusterd/daemon/shared_history.py)."""

from __future__ import annotations

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import pytest

from clusterd.control.log_kinds import LogKind
from clusterd.daemon.shared_history import (
    MAX_RECENT,
    STARTING,
    UNSTABLE,
    LinkHistory,
    RingHistory,
    RingState,
    StoreHistory,
)
from transport.events import PathChange


class Clock:
    """Calls functions after a number of simulated seconds."""

    def __init__(self) -> None:
        self.now = 0.0
        self.due: list[tuple[float, int, Callable[[], None]]] = []

    def later(self, seconds: float, what: Callable[[], None]) -> None:
        self.due.append((self.now + seconds, len(self.due), what))

    def run(self, seconds: float) -> None:
        end = self.now + seconds
        while (found := min(self.due, default=None)) is not None and found[0] <= end:
            self.due.remove(found)
            self.now = found[0]
            found[2]()
        self.now = end


class Nodes:
    """Three nodes that write to one history: lines such as `hp1: hp3 left: 2 of 3 nodes are present`."""

    def __init__(self) -> None:
        self.clock = Clock()
        self.written: list[str] = []
        self.last_quorum: dict[int, bool] = {}
        self.leaving = frozenset({1, 2, 3})
        self.incarnations = {1: 1, 2: 1, 3: 1}
        self.histories = {node: self._start(node) for node in (1, 2, 3)}

    def _start(self, node: int) -> RingHistory:
        config: Any = SimpleNamespace(me=node, votes={1: 1, 2: 1, 3: 1}, name_of="hp{}".format)

        def write(kind: LogKind, text: str, warn: bool) -> None:
            self.written.append(f"hp{node}: {text}")
            if kind == "quorum":
                self.last_quorum[node] = warn

        return RingHistory(lambda: config, lambda: self.last_quorum.get(node), write, self.clock.later)

    def restart(self, node: int) -> None:
        self.incarnations[node] += 1
        self.histories[node] = self._start(node)

    def rings(self, *rings: tuple[int, ...], seconds: float = 10.0) -> list[str]:
        """Form these rings and return what was written within some seconds."""
        self.written.clear()
        for ring in rings:
            members = {node: self.incarnations[node] for node in ring}
            for node in ring:
                self.histories[node].on_state(
                    RingState(members, len(ring) > 1, f"{len(ring)} of 3 votes", self.leaving)
                )
        self.clock.run(seconds)
        return self.written


@pytest.fixture
def nodes() -> Nodes:
    made = Nodes()
    made.rings((1, 2, 3))
    return made


def test_one_node_reports_what_all_see(nodes: Nodes):
    """Its own start includes that all others are present."""
    assert nodes.written == ["hp1: hp1 started: all nodes are present", "hp1: quorate: 3 of 3 votes"]
    assert nodes.rings((1, 2)) == ["hp1: hp3 left: 2 of 3 nodes are present"]
    assert nodes.rings((1, 2, 3)) == ["hp1: hp3 joined: all nodes are present"]


def test_each_side_of_a_split_has_its_own_entries(nodes: Nodes):
    """The node that has reported the loss of quorum also reports its end."""
    assert nodes.rings((1, 2), (3,)) == [
        "hp1: hp3 left: 2 of 3 nodes are present",
        "hp3: hp1, hp2 left: 1 of 3 nodes is present",
        "hp3: not quorate: 1 of 3 votes",
    ]
    assert nodes.rings((1, 2, 3)) == ["hp1: hp3 joined: all nodes are present", "hp3: quorate: 3 of 3 votes"]


def test_the_end_of_a_loss_is_reported_even_after_a_restart(nodes: Nodes):
    nodes.rings((1, 2), (3,))
    nodes.restart(3)
    assert nodes.rings((1, 2, 3)) == ["hp1: hp3 joined: all nodes are present", "hp3: quorate: 3 of 3 votes"]


def test_short_changes_are_not_reported(nodes: Nodes):
    """A restart that is over within a second is reported as such."""
    assert nodes.rings((1, 2), (3,), seconds=0.5) == nodes.rings((1, 2, 3)) == []
    nodes.restart(2)
    assert nodes.rings((1, 2, 3)) == ["hp1: hp2 restarted: all nodes are present"]


def test_other_nodes_are_not_missing_right_after_a_start():
    nodes = Nodes()
    nodes.rings((1,), (2,), (3,), seconds=STARTING / 2)
    assert nodes.rings((1, 2, 3)) == ["hp1: hp1 started: all nodes are present", "hp1: quorate: 3 of 3 votes"]


def test_a_single_host_does_not_count_nodes():
    clock, written = Clock(), list[str]()
    config: Any = SimpleNamespace(me=1, votes={1: 1}, name_of="hp{}".format)
    history = RingHistory(lambda: config, lambda: None, lambda kind, text, warn: written.append(text), clock.later)
    history.on_state(RingState({1: 1}, True, "1 of 1 votes"))
    clock.run(STARTING)
    assert written == ["hp1 started", "quorate: 1 of 1 votes"]


def test_an_unstable_cluster_does_not_displace_older_entries(nodes: Nodes):
    """Changes are combined beyond MAX_RECENT entries in an hour."""
    written = 0
    for _ in range(900):
        written += len(nodes.rings((1, 2), seconds=2.0)) + len(nodes.rings((1, 2, 3), seconds=2.0))
    assert MAX_RECENT / 2 < written <= MAX_RECENT + 3600 / UNSTABLE


def test_a_node_that_did_not_announce_its_departure_has_not_left():
    nodes = Nodes()
    nodes.rings((1, 2, 3))
    nodes.leaving = frozenset({2})
    assert nodes.rings((1,))[0] == "hp1: hp2 left, hp3 stopped responding: 1 of 3 nodes is present"


class Paths:
    """The paths of one node to hp2 and hp3 on two links, and the history of its links."""

    def __init__(self) -> None:
        self.clock = Clock()
        self.written: list[str] = []
        self.rows = {
            (peer, link): SimpleNamespace(peer=peer, name=f"hp{peer}", link=link, state="up", reason=None)
            for peer in (2, 3)
            for link in (0, 1)
        }
        self.start()

    def start(self, was_warning: bool | None = None) -> list[str]:
        """Start the daemon, and return what was written within some seconds."""
        rows: Any = lambda: list(self.rows.values())  # noqa: E731
        write: Any = lambda kind, text, warn: self.written.append(text)  # noqa: E731
        self.history = LinkHistory(rows, lambda: was_warning, write, self.clock.later)
        return self.set("up")

    def set(self, state: str, *paths: tuple[int, int]) -> list[str]:
        """Change the state of some paths, and return what was written within some seconds."""
        self.written.clear()
        for path in paths or self.rows:
            self.rows[path].state, self.rows[path].reason = state, "no response" if state == "down" else None
            self.history.on_path(PathChange(*path, state == "up", ""))
        self.clock.run(10.0)
        return self.written


def test_a_failed_network_is_one_entry():
    paths = Paths()
    assert paths.set("down", (2, 1), (3, 1)) == ["link 1 to hp2, hp3 is down: no response"]
    assert paths.set("up", (3, 1)) == ["link 1 to hp3 is up again"]


def test_links_to_a_stopped_host_are_not_reported():
    """The membership shows that the host is off. After it has returned, only a link that is still down is reported."""
    paths = Paths()
    assert paths.set("down", (2, 0), (2, 1)) == []
    assert paths.set("up", (2, 0)) == ["link 1 to hp2 is down: no response"]
    assert paths.set("down", (2, 0)) == []
    assert paths.set("up", (2, 0), (2, 1)) == ["link 1 to hp2 is up again"]


def test_links_that_were_repaired_by_a_restart_are_reported():
    """For example, after an administrator has replaced a network card."""
    paths = Paths()
    assert paths.start(was_warning=True) == ["all links to the connected nodes are up again"]
    assert paths.start(was_warning=False) == []


class Store:
    """The store of one node, and its history."""

    def __init__(self) -> None:
        self.clock = Clock()
        self.written: list[str] = []
        self.warned: bool | None = None
        self.status: Any = SimpleNamespace(alarm=False)
        self.start()

    def start(self) -> None:
        """Start the daemon, which knows only what is in the cluster log."""
        self.history = StoreHistory(lambda: self.status, lambda: self.warned, self._write, self.clock.later)

    def _write(self, kind: LogKind, text: str, warn: bool) -> None:
        self.written.append(text)
        self.warned = warn

    def set(self, state: str, reason: str = "") -> None:
        self.status.state, self.status.writable, self.status.reason = state, not reason, reason
        self.history.on_status(self.status)
        self.clock.run(2.0)


def test_a_damaged_store_is_reported_until_it_is_writable():
    """A store that only waits for other nodes is not reported."""
    store = Store()
    store.set("syncing", "this node is not quorate")
    store.set("disk_error", "no space left on device")
    store.set("syncing", "this node is catching up")
    store.set("synced")
    assert store.written == ["disk error: no space left on device", "the files of this node can be changed again"]


def test_a_store_that_was_repaired_by_a_restart_is_reported():
    """A store that fails again after a restart is not reported again."""
    store = Store()
    store.set("damaged", "checksum mismatch")
    for state, reason in ("damaged", "checksum mismatch"), ("synced", ""), ("synced", ""):
        store.start()
        store.set(state, reason)
    assert store.written == ["damaged: checksum mismatch", "the files of this node can be changed again"]
