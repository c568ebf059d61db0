"""`clusterctl node restart` waits until the other nodes keep quorum without this one."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, cast
from unittest.mock import Mock

import pytest

from clusterd.admin.node import restart
from clusterd.admin.node.restart import find_missing
from clusterd.admin.processes import service
from clusterd.cli.processes import this_host
from clusterd.client import Failed, LimitExceeded, NotFound, Timeout
from clusterd.control.responses.status import Status
from clusterd.host import disk_probe, extensions
from clusterd.state.node_paths import NodePaths
from quorum.options import QuorumOptions
from tests.clusterd.cli.conftest import Ctl
from tests.clusterd.conftest import ServedNode


def status(nodes: int, online: set[int], current: set[int]) -> Status:
    """Return what node 1 reports.

    online:  the members.
    current: the nodes whose store is up to date.
    """
    needed = nodes // 2 + 1
    answer = {
        "node": {"id": 1},
        "nodes": [
            {"id": node, "name": f"n{node}", "votes": 1, "online": node in online, "mode": "active", "gives_way": None}
            for node in range(1, nodes + 1)
        ],
        "quorum": {
            "quorate": len(online) >= needed,
            "members": sorted(online),
            "votes": {"expected": nodes, "highest": nodes, "total": len(online), "quorum": needed},
        },
        "store": {"durable_on": sorted(current)},
        "may_fail": {"nodes": [], "arbiter": None},
        "tolerance": {"count": 0, "obstacle": "votes", "concerns": []},
    }
    return cast("Status", answer)


@pytest.mark.parametrize(
    ("nodes", "online", "current", "missing"),
    [
        (1, {1}, {1}, []),
        (2, {1, 2}, {1, 2}, []),  # a restart costs quorum at any time
        (3, {1, 2, 3}, {1, 2, 3}, []),
        (3, {1, 2}, {1, 2}, ["n3 is offline"]),
        (3, {1, 2, 3}, {1, 2}, ["n3 is not up to date"]),
        (5, {1, 2, 3, 4}, {1, 2, 3, 4}, []),
        (5, {1, 2, 3, 4}, {1, 2, 3}, ["n5 is offline", "n4 is not up to date"]),
    ],
)
def test_a_node_restarts_only_if_the_others_keep_quorum(
    nodes: int, online: set[int], current: set[int], missing: list[str]
) -> None:
    """If nothing is missing, waiting would not help, so the node restarts even if the others lose quorum."""
    options = QuorumOptions(votes=dict.fromkeys(range(1, nodes + 1), 1))
    assert find_missing(status(nodes, online, current), options) == missing


@pytest.mark.parametrize(
    ("spare", "obstacle", "missing"),
    [
        ([1, 2], "votes", []),
        ([], "arbiter_disk", ["the arbiter cannot write to its disk"]),
        ([2], "arbiter_unreached", ["the arbiter does not vote for n2"]),
        ([], "arbiter_unknown", []),  # the arbiter may never report its disk
    ],
)
def test_a_node_restarts_only_if_it_may_fail(spare: list[int], obstacle: str, missing: list[str]) -> None:
    answer = status(2, {1, 2}, {1, 2})
    answer["may_fail"] = {"nodes": spare, "arbiter": True}
    answer["tolerance"] = {"count": 0, "obstacle": obstacle, "concerns": [2]}
    assert find_missing(answer, QuorumOptions(votes={1: 1, 2: 1})) == missing


@pytest.fixture
def restarts(monkeypatch: pytest.MonkeyPatch) -> list[object]:
    """Record restarts instead of carrying them out. The cluster can always spare the node."""
    done: list[object] = []
    monkeypatch.setattr(this_host, "checked_paths", lambda context: NodePaths())
    monkeypatch.setattr(disk_probe, "time_writes", lambda *_: [0.0])
    monkeypatch.setattr(restart, "_wait_for_turn", lambda *_: False)
    monkeypatch.setattr(extensions, "load_all", lambda _: {})
    monkeypatch.setattr(service, "restart_mount", lambda _: None)
    monkeypatch.setattr(service, "uses_systemd", lambda _: False)
    monkeypatch.setattr(service, "restart", lambda place: done.append(place) or service.Started(True, 1))
    return done


@pytest.mark.parametrize(("group", "outcome"), [("dlm:controld", (6, 0)), ("crmd", (0, 1)), ("sbd:cluster", (0, 1))])
def test_a_restart_must_not_get_the_node_fenced(
    ctl: Ctl, node: ServedNode, restarts: list[object], group: str, outcome: tuple[int, int]
) -> None:
    """Unlike Pacemaker and sbd, DLM's daemon does not survive a restart, which each upgrade of the package requests."""
    program = {"service": "cpg", "name": "program", "pid": 7, "uid": 0, "gid": 0, "group": group, "since": 0.0}
    node.backend.programs["connected"].append(program)
    assert (ctl("restart").status, len(restarts)) == outcome


def test_a_node_with_a_failed_disk_is_not_restarted(ctl: Ctl, node: ServedNode, restarts: list[object]) -> None:
    """It could not start again, and would no longer tell the others why it is away."""
    answer = node.backend.status()
    answer["store"]["state"] = "disk_error"
    node.backend.status = lambda: answer
    assert (ctl("restart").status, restarts) == (6, [])


def test_a_full_disk_that_the_daemon_has_not_noticed_prevents_the_restart(
    ctl: Ctl, restarts: list[object], monkeypatch: pytest.MonkeyPatch
) -> None:
    """An idle daemon tries its disk only every 30 seconds, and a single node never does."""
    monkeypatch.setattr(disk_probe, "time_writes", Mock(side_effect=Failed("/state: No space left on device")))
    answer = ctl("restart")
    assert (answer.status, restarts) == (6, [])
    assert "No space left on device" in answer.err


class Turns:
    """The client of node 1 in a cluster of five, which could spare two nodes. It records the steps of a restart.

    holder: the node that holds the lock of a restart in progress, or None.
    """

    def __init__(self) -> None:
        self.holder: int | None = None
        self.online = {1, 2, 3, 4, 5}
        self.steps: list[str] = []
        self.lost = ""
        self._unwritable = 0

    def status(self) -> Status:
        answer = status(5, self.online, self.online)
        answer["quorum"]["flags"] = []
        answer["store"] |= {"state": "synced", "writable": not self._unwritable}
        if self._unwritable:
            self._unwritable -= 1
            self.steps.append("not writable")
        return answer

    def programs(self) -> dict[str, list[object]]:
        return {"connected": []}

    @contextmanager
    def _context(self, name: str) -> Iterator[None]:
        self.steps.append(name)
        try:
            yield
        finally:
            self.steps.append(f"end of {name}")

    def lease(self, *_: object, **__: object) -> Turns:
        return self

    def __enter__(self) -> None: ...
    def __exit__(self, *_: object) -> None: ...

    def stat(self, path: str) -> dict[str, int]:
        if self.holder is None:
            raise NotFound(path)
        return {"writer": self.holder}

    def mkdir(self, path: str, parents: bool) -> None:
        self.holder = self.holder or 1
        self.steps.append("lock")

    def remove(self, path: str) -> None:
        self.stat(path)
        self.holder = None
        self.steps.append("unlock")

    def restart_daemon(self, _: NodePaths) -> service.Started:
        self.steps.append("daemon")
        self._unwritable = 1
        return service.Started(True, 1)

    def restart(self) -> list[str]:
        restart.restart_node(cast(Any, self), NodePaths(), 0.0)
        return self.steps


@pytest.fixture
def turns(monkeypatch: pytest.MonkeyPatch) -> Turns:
    made, options = Turns(), QuorumOptions(votes=dict.fromkeys(range(1, 6), 1))
    monkeypatch.setattr(restart, "_INTERVAL", 0.001)
    monkeypatch.setattr(restart, "load_active_config", lambda *_: Mock(quorum=options))
    monkeypatch.setattr(disk_probe, "time_writes", lambda *_: [0.0])
    monkeypatch.setattr(extensions, "load_all", lambda _: {"guests": lambda *_: made._context("mark")})
    monkeypatch.setattr(service, "restart_mount", lambda _: None)
    monkeypatch.setattr(service, "uses_systemd", lambda _: False)
    monkeypatch.setattr(service, "restart", made.restart_daemon)
    return made


def test_the_lock_and_the_mark_last_until_the_node_can_write_again(turns: Turns) -> None:
    assert turns.restart() == ["lock", "mark", "daemon", "not writable", "end of mark", "unlock"]


@pytest.mark.parametrize("online", [{1, 3, 4, 5}, {1}], ids=["with quorum", "without quorum"])
def test_only_one_node_restarts_at_a_time(turns: Turns, online: set[int]) -> None:
    """The other node's lease has ended with its daemon. A loss of quorum may be due to its restart."""
    turns.holder, turns.online = 2, online
    with pytest.raises(Timeout, match="n2 is restarting; nothing was changed"):
        turns.restart()
    assert turns.steps == []


def test_a_node_waits_until_the_others_can_spare_it(turns: Turns) -> None:
    turns.online = {1, 2, 3}
    with pytest.raises(Timeout, match=r"quorum.*: n4 is offline"):
        turns.restart()
    assert turns.steps == []


def test_a_node_without_quorum_restarts_without_the_lock(turns: Turns, monkeypatch: pytest.MonkeyPatch) -> None:
    """Nobody can delete the expired lock of a node that has not come back."""
    monkeypatch.setattr(restart, "LOCK_TIMEOUT", 0.0)
    turns.holder, turns.online = 2, {1}
    assert turns.restart() == ["mark", "daemon", "end of mark"]


def test_the_lock_of_an_interrupted_restart_is_taken_anew(turns: Turns) -> None:
    turns.holder = 1
    assert turns.restart()[:4] == ["unlock", "lock", "mark", "daemon"]


def test_a_node_that_accepts_no_writes_afterwards_is_an_error(turns: Turns, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(restart, "RETURN_TIMEOUT", 0.0)
    with pytest.raises(Failed, match="accepts no writes"):
        turns.restart()
    assert turns.steps[-1] == "unlock"


def test_a_full_tree_does_not_prevent_a_restart(turns: Turns, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(turns, "mkdir", Mock(side_effect=LimitExceeded("the tree is full")))
    assert "daemon" in turns.restart()


def test_the_daemon_stays_if_the_restart_cannot_be_marked(turns: Turns, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(extensions, "load_all", lambda _: {"guests": Mock(side_effect=Failed("no mark"))})
    with pytest.raises(Failed):
        turns.restart()
    assert turns.steps == ["lock", "unlock"]
