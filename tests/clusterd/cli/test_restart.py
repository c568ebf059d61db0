"""`clusterctl node restart` waits until the other nodes keep quorum without this one."""

from __future__ import annotations

from typing import cast
from unittest.mock import Mock

import pytest

from clusterd.admin import restart
from clusterd.admin.processes import service
from clusterd.admin.restart import find_missing
from clusterd.cli.cluster import host
from clusterd.client import Client, Failed, UsageError
from clusterd.control.responses.status import Status
from clusterd.host import disk_probe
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
            {"id": node, "name": f"n{node}", "votes": 1, "online": node in online} for node in range(1, nodes + 1)
        ],
        "quorum": {
            "quorate": len(online) >= needed,
            "members": sorted(online),
            "votes": {"expected": nodes, "highest": nodes, "total": len(online), "quorum": needed},
        },
        "store": {"durable_on": sorted(current)},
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
        ([], "arbiter_disk", ["the arbiter cannot write"]),
        ([2], "arbiter_unreached", ["the arbiter does not vote for n2"]),
        ([], "arbiter_unknown", []),  # an update must go on while the arbiter is older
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
    monkeypatch.setattr(host, "checked_paths", lambda context: NodePaths())
    monkeypatch.setattr(disk_probe, "time_writes", lambda *_: [0.0])
    monkeypatch.setattr(restart, "_wait_for_turn", lambda *_: None)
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


def test_a_daemon_that_cannot_list_programs_is_restarted(
    ctl: Ctl, restarts: list[object], monkeypatch: pytest.MonkeyPatch
) -> None:
    """During an update, the daemon is older than the command."""
    monkeypatch.setattr(Client, "programs", Mock(side_effect=UsageError("unknown operation 'programs'")))
    assert (ctl("restart").status, len(restarts)) == (0, 1)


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
