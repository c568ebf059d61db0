"""Tests that a node in maintenance receives no guest, and that its guests leave and return."""

from __future__ import annotations

from typing import Any

import pytest

from clusterd.client import Conflict, NoQuorum
from clusterd.paths import away_path, maintenance_path
from guests.admin import evacuation
from guests.admin.session import Session
from guests.cluster.reports import Trouble
from guests.service.activity import Busy
from guests.service.ha.failover import recover
from guests.service.lifecycle import create_destroy, power
from tests.guests.service.rack import Node, Rack, raising
from tests.guests.service.test_migration import DISK, move, outcome, start_guest

STUCK = "unused0: local:100/vm-100-disk-1.raw"
"""A line that keeps a guest from moving."""


def close(rack: Rack, name: str) -> None:
    rack.put(maintenance_path(name), "on")


def run(rack: Rack, workflow: Any, name: str, **options: bool) -> list[tuple[str, str, bool]]:
    """Run a workflow, and return the action, the node and the presence of an error for each guest."""
    for node in rack.nodes:
        node.run(node.host.publish())
    session = Session(rack.n3.daemon, evacuation._Steps())
    session._exchange = rack.n3.host.exchange
    found = rack.n3.run(workflow(session, name, **{"dry_run": False, **options}))
    rack.wait(1)  # the nodes clean up
    return [(one["action"], one["node"], bool(one["error"])) for one in found]


def begin(rack: Rack, name: str, **options: bool) -> list[tuple[str, str, bool]]:
    close(rack, name)
    return run(rack, evacuation.evacuate, name, **{"stop": False, **options})


def end(rack: Rack, name: str) -> list[tuple[str, str, bool]]:
    rack.cluster.tree.pop(maintenance_path(name), None)
    return run(rack, evacuation.recall, name)


def create(node: Node) -> None:
    node.call(create_destroy.define, {}, {})


def test_no_guest_moves_to_a_node_in_maintenance(rack: Rack) -> None:
    start_guest(rack)
    close(rack, "n2")
    with pytest.raises(Conflict, match="n2 is in maintenance"):
        move(rack)
    assert outcome(rack) == ("n1", "running", "")


def test_a_migration_is_rolled_back_if_maintenance_begins_just_before_its_commit(rack: Rack) -> None:
    start_guest(rack)
    rack.n2.daemon.hooks["commit"] = lambda: close(rack, "n2")
    with pytest.raises(Conflict, match="n2 is in maintenance"):
        move(rack)
    assert (outcome(rack), rack.n1.disks(), rack.n2.disks()) == (("n1", "running", "killed"), DISK, {})


def test_a_takeover_fails_if_maintenance_begins_just_before_its_commit(rack: Rack) -> None:
    rack.add_guest()
    rack.cut(rack.n1)
    rack.n2.daemon.hooks["commit"] = lambda: close(rack, "n2")
    with pytest.raises(Conflict):
        rack.n2.call(recover, "n1", (rack.file().revision, ""))
    assert rack.owner() == "n1"


def test_no_guest_is_created_if_maintenance_begins_just_before_the_commit(rack: Rack) -> None:
    rack.n1.daemon.hooks["commit"] = lambda: close(rack, "n1")
    with pytest.raises(Conflict, match="n1 is in maintenance"):
        create(rack.n1)
    assert rack.owner() == ""


def test_a_protected_guest_is_restarted_on_the_node_that_is_not_in_maintenance(rack: Rack) -> None:
    """It would be n2's turn first."""
    rack.start_ha_guest()
    close(rack, "n2")
    for node in (rack.n2, rack.n3):
        node.supervise()
    rack.cut(rack.n1)
    rack.wait(38)
    assert (rack.owner(), rack.n3.condition(), rack.n2.host.troubles) == ("n3", "running", {})


def test_a_guest_leaves_and_returns(rack: Rack) -> None:
    start_guest(rack)
    close(rack, "n2")
    assert begin(rack, "n1") == [("moved", "n3", False)]
    assert (rack.n3.condition(), begin(rack, "n1")) == ("running", [])
    assert end(rack, "n1") == [("moved", "n1", False)]
    assert (rack.n1.condition(), rack.n1.disks(), away_path(100) in rack.cluster.tree) == ("running", DISK, False)


def test_a_dry_run_changes_nothing(rack: Rack) -> None:
    start_guest(rack, STUCK)
    before = dict(rack.cluster.tree)
    assert run(rack, evacuation.evacuate, "n1", stop=True, dry_run=True) == [("stopped", "n1", True)]
    assert (rack.cluster.tree, rack.n1.condition()) == (before, "running")


def test_a_guest_that_has_to_move_twice_returns_to_its_first_node(rack: Rack) -> None:
    start_guest(rack)
    ((_, second, _),) = begin(rack, "n1")
    begin(rack, second)
    assert (end(rack, second), end(rack, "n1")) == ([], [("moved", "n1", False)])


def test_a_guest_that_cannot_move_keeps_running(rack: Rack) -> None:
    start_guest(rack, STUCK)
    assert (begin(rack, "n1"), rack.n1.condition()) == ([("stays", "n1", True)], "running")
    assert (end(rack, "n1"), away_path(100) in rack.cluster.tree) == ([], False)


def test_a_guest_that_was_stopped_instead_starts_again(rack: Rack) -> None:
    start_guest(rack, STUCK)
    rack.n1.qemus["100"].shutdown_takes = 1.0
    assert (begin(rack, "n1", stop=True), rack.n1.condition()) == ([("stopped", "n1", True)], "powered off")
    assert (end(rack, "n1"), rack.n1.condition()) == ([("started", "n1", False)], "running")


def test_a_guest_does_not_move_unless_its_home_is_recorded(rack: Rack) -> None:
    start_guest(rack)
    rack.n3.daemon.hooks["commit"] = raising(NoQuorum("lost"))
    with pytest.raises(NoQuorum):
        begin(rack, "n1")
    assert rack.owner() == "n1"


def test_a_guest_that_could_not_return_returns_the_next_time(rack: Rack) -> None:
    start_guest(rack)
    ((_, second, _),) = begin(rack, "n1")
    rack.cut(rack.n1)
    assert end(rack, "n1") == [("stays", second, True)]
    rack.heal()
    assert end(rack, "n1") == [("moved", "n1", False)]


def test_a_destroyed_guest_leaves_no_home_for_the_next_one_with_its_number(rack: Rack) -> None:
    rack.add_guest()
    rack.put(away_path(100), "home: 2")
    rack.n1.call(create_destroy.destroy, rack.file().revision)
    assert away_path(100) not in rack.cluster.tree


def test_a_node_in_maintenance_still_starts_its_own_guest(rack: Rack) -> None:
    rack.add_guest()
    close(rack, "n1")
    rack.n1.call(power.start)
    assert rack.n1.condition() == "running"


def test_a_guest_that_is_only_busy_is_not_stopped(rack: Rack, monkeypatch: pytest.MonkeyPatch) -> None:
    """Such as with the migration that an interrupted command has left behind."""

    async def refuse(*_: object) -> None:
        raise Busy("guest 100 is busy: it is moving", busy=True)

    start_guest(rack)
    rack.n1.qemus["100"].shutdown_takes = 1.0
    monkeypatch.setattr("guests.admin.drain._migrate_away", refuse)
    assert (begin(rack, "n1", stop=True), rack.n1.condition()) == ([("stays", "n1", True)], "running")


def test_a_protected_guest_depends_on_its_last_spare_node(rack: Rack) -> None:
    rack.start_ha_guest()
    for node in rack.nodes:
        node.run(node.host.publish())
    assert rack.n3.run(evacuation.read_dependent(rack.n3.daemon, "n2")) == []
    close(rack, "n3")
    found = [rack.n3.run(evacuation.read_dependent(rack.n3.daemon, name)) for name in ("n1", "n2", "n3")]
    assert found == [[100], [100], []]


@pytest.mark.parametrize(("votes", "codes"), [(1, ["guest_copy_target_silent"]), (0, [])])
def test_a_copy_on_a_sleeping_node_is_no_problem(
    rack: Rack, monkeypatch: pytest.MonkeyPatch, votes: int, codes: list[str]
) -> None:
    rack.add_guest(storage="local")
    rack.add_job("n2")
    rack.cut(rack.n2)
    nodes = rack.n1.daemon._list_nodes()
    nodes[1] |= {"mode": "sleeping", "votes": votes}
    monkeypatch.setattr(rack.n1.daemon, "_list_nodes", lambda: nodes)
    if not votes:  # a copy was under way when the node powered off
        rack.n1.host.set_trouble(100, "copy to n2", Trouble("error", "failed", "", code="guest_task_failed"))
    rack.n1.supervise()
    rack.wait(2)
    assert [one.code for one in rack.n1.host.troubles.values()] == codes
