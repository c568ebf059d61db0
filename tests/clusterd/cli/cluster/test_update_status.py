"""Tests of `clusterctl update status` (clusterd/admin/cluster/update_status.py)."""

from __future__ import annotations

import json

import pytest

from cfs.limits import LEVEL
from clusterd.admin.cluster.update_status import UpdateReport
from clusterd.cli.cluster import update_status
from clusterd.cli.render import to_text
from clusterd.health.running_version import RunningVersion
from quorum.options import QuorumOptions
from tests.clusterd.cli.conftest import Ctl
from tests.clusterd.fake import FakeBackend


def report(
    versions: dict[int, str],
    *,
    online: set[int],
    current: set[int] | None = None,
    active: int = 2,
    installed: str = "0",
) -> UpdateReport:
    """Return the report of node 1 of three.

    versions:  the known versions by node.
    online:    the members.
    current:   the members whose files are up to date; by default all.
    active:    the store level in use, of 2.
    installed: the version installed on node 1.
    """
    backend = FakeBackend()
    backend.members, backend.quorate = sorted(online), len(online) > 1
    status = backend.status()
    status["store"].update(durable_on=sorted(online if current is None else current), level=active)
    status["tolerance"]["obstacle"] = "arbiter_unknown"  # so the report counts the votes itself
    running = {node: RunningVersion(version, 5.0, 2) for node, version in versions.items()}
    return UpdateReport(status, QuorumOptions(votes=dict.fromkeys((1, 2, 3), 1)), running, installed)


@pytest.fixture(autouse=True)
def _unwrapped(monkeypatch: pytest.MonkeyPatch) -> None:
    """Do not wrap lines at the width of a terminal."""
    monkeypatch.delenv("COLUMNS", raising=False)


def lines(found: UpdateReport) -> list[str]:
    """Return the lines below the table."""
    return to_text(update_status.text(found)).splitlines()[5:]


def test_an_updated_cluster_has_no_next_step() -> None:
    found = report({1: "0.10.0", 2: "0.10.0", 3: "0.10.0"}, online={1, 2, 3})
    assert (found.answer()["next"], found.answer()["outdated"]) == (None, [])
    assert lines(found) == ["All nodes run clusterd 0.10.0."]


@pytest.mark.parametrize(
    ("online", "current", "following", "wait"),
    [
        ({1, 2, 3}, None, 2, []),
        ({1, 2}, None, 2, ["n3 is offline"]),
        ({1, 2, 3}, {1, 2}, 3, []),  # the node that lacks files is the only one that the others can spare
        ({1}, None, 2, []),  # without quorum, nothing is lost
    ],
)
def test_the_next_node_is_one_that_the_others_can_spare(
    online: set[int], current: set[int] | None, following: int, wait: list[str]
) -> None:
    """Version 0.10 is newer than 0.9. While the others would lose quorum, the next step is to wait."""
    answer = report({1: "0.10.0", 2: "0.9.0", 3: "0.9.0"}, online=online, current=current).answer()
    assert (answer["newest"], answer["outdated"]) == ("0.10.0", [2, 3])
    assert (answer["next"]["id"], answer["next"]["wait_for"]) == (following, wait)


@pytest.mark.parametrize(
    ("older", "newer"),
    [("0.3.0", "0.4.0.dev0"), ("0.4.0.dev0", "0.4.0"), ("0.4.0.dev9", "0.4.0.dev10"), ("0.4.0", "0.4.0.post1")],
)
def test_a_development_version_comes_before_its_release(older: str, newer: str) -> None:
    answer = report({1: older, 2: newer, 3: older}, online={1, 2, 3}).answer()
    assert (answer["newest"], answer["outdated"]) == (newer, [1, 3])


def test_a_cluster_without_a_spare_node_is_updated_nevertheless() -> None:
    """If all nodes are online and up to date, waiting would not help."""
    backend = FakeBackend()
    backend.members, backend.expected = [1, 2], 2
    status = backend.status()
    del status["nodes"][2]
    running = {1: RunningVersion("2"), 2: RunningVersion("1")}
    found = UpdateReport(status, QuorumOptions(votes={1: 1, 2: 1}), running, "2")
    assert found.answer()["next"]["quorate_without"] is False
    assert lines(found)[-2:] == [
        "Next: on n2, install clusterd 2, then run: clusterctl node restart",
        "The cluster has no node to spare: it has no quorum while n2 restarts.",
    ]


def test_an_installed_version_needs_a_restart() -> None:
    """After an installation, the next step is to restart this node."""
    found = report({1: "1", 2: "1", 3: "1"}, online={1, 2, 3}, installed="2")
    assert lines(found) == [
        "Not updated to 2 yet: n1, n2 and n3.",
        "Next: on n1, run: clusterctl node restart",
    ]


def test_nodes_that_keep_a_feature_from_becoming_active() -> None:
    """A higher store level needs all nodes, online and updated."""
    found = report({1: "2", 2: "2"}, online={1, 2}, active=1)
    assert found.answer()["level"] == {"active": 1, "newest": 2, "blocked_by": [3]}
    assert lines(found) == [
        "Unknown version, not online since this node started: n3.",
        "Not used yet: locks, transactions, appends and mounts (feature level 2). This needs n3 to be online and "
        "updated.",
    ]


def test_json(ctl: Ctl) -> None:
    """If the nodes have not reported their levels and versions, these are null, and the exit code is 0."""
    run = ctl("update", "status", "--json")
    assert (run.status, run.err) == (0, "")
    first, second, _ = run.json["nodes"]
    assert (first["version"], first["level"], second["version"]) == ("0.1.0", None, None)
    assert run.json["level"] == {"active": LEVEL, "newest": LEVEL, "blocked_by": []}


@pytest.mark.parametrize("change", [
    {"since": None}, {"since": float("nan")}, {"since": 1e300}, {"since": -1}, {"level": 10**400}, {"level": -1},
    {"version": "\ud800"}, {"build": "\ud800"},
])  # fmt: skip
def test_a_value_that_could_not_be_shown_is_ignored(change: dict[str, object]) -> None:
    """One faulty node must not keep the others from showing the status."""
    assert RunningVersion.decode(json.dumps(RunningVersion("1", 5.0, 2)._asdict() | change).encode()) is None


def test_any_version_can_be_compared() -> None:
    assert report({1: "0.1.0", 2: "9" * 5000}, online={1, 2, 3}).answer()["outdated"] == [1]


@pytest.mark.parametrize("data", [b"", b"\xff", b"[]", b"{}", b"1"])
def test_invalid_values_are_ignored(data: bytes) -> None:
    assert RunningVersion.decode(data) is None


def test_a_value_of_a_later_version_can_be_read() -> None:
    known = RunningVersion("1", 5.0, 2, "compiled")
    assert RunningVersion.decode(json.dumps({**known._asdict(), "later": 1}).encode()) == known


def test_a_sleeping_node_is_woken_for_its_update() -> None:
    found = report({1: "0.10.0", 2: "0.10.0", 3: "0.9.0"}, online={1, 2})
    found._status["nodes"][2] |= {"mode": "sleeping", "votes": 0}
    assert lines(found)[1].endswith("clusterctl node wake n3")
    assert to_text(update_status.text(found)).splitlines()[3].split()[:2] == ["n3", "sleeping"]
