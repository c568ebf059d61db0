"""Tests what a service does with the QEMUs that an earlier one has left."""

from __future__ import annotations

import signal

import pytest

from clusterd.client import Conflict
from guests.qemu.monitor import QemuGone
from guests.service import reattach
from guests.service.lifecycle import power
from guests.service.migration.incoming import Arrival
from tests.guests.service.fake_qemu import FakeQemu
from tests.guests.service.rack import LOCAL, Rack, raising


def leave_qemu(rack: Rack, status: str = "running", migration: str = "none") -> FakeQemu:
    """Run guest 100 on n1, and restart the service while its QEMU is in this state."""
    rack.add_guest()
    rack.n1.call(power.start)
    qemu = rack.n1.qemus["100"]
    qemu.status, qemu.migration = status, migration
    rack.n1.restart_service()
    return qemu


def adopt(rack: Rack) -> None:
    rack.n1.run(reattach.adopt(rack.n1.host))


@pytest.mark.parametrize(
    ("status", "migration", "afterwards"),
    [
        ("running", "none", "running"),
        ("io-error", "none", "io-error"),
        ("prelaunch", "none", "quit"),
        ("inmigrate", "none", "quit"),
        ("finish-migrate", "pre-switchover", "running"),  # the target cannot have everything
    ],
)
def test_a_qemu_that_no_other_node_can_replace_is_settled_without_quorum(
    rack: Rack, status: str, migration: str, afterwards: str
) -> None:
    qemu = leave_qemu(rack, status, migration)
    rack.cut(rack.n1)
    adopt(rack)
    assert (qemu.condition, rack.n1.host.activities) == (afterwards, {})


def test_an_adopted_guest_is_not_started_again(rack: Rack) -> None:
    leave_qemu(rack)
    adopt(rack)
    assert not rack.n1.call(power.start)["changed"]


def test_the_key_of_an_interrupted_transfer_is_removed(rack: Rack) -> None:
    leave_qemu(rack)
    (key := rack.n1.paths.run / "100/keys/keys.psk").touch()
    adopt(rack)
    assert not key.exists()


def test_a_qemu_that_only_copied_disks_is_ended(rack: Rack) -> None:
    rack.n1.run(rack.n1.host.launcher.launch_disks(100, {}))
    rack.n1.restart_service()
    adopt(rack)
    assert rack.n1.qemus["100-disks"].condition == "quit"


def test_a_guest_that_was_sent_completely_continues_only_after_voiding_the_move(rack: Rack) -> None:
    qemu, offered = leave_qemu(rack, "postmigrate", "completed"), rack.file().revision
    adopt(rack)
    assert qemu.condition == "running"
    assert rack.file().revision != offered


@pytest.mark.parametrize("moved", ["before", "just before the commit", "and destroyed"])
def test_a_guest_that_was_sent_completely_is_killed_if_it_has_moved(rack: Rack, moved: str) -> None:
    qemu = leave_qemu(rack, "postmigrate", "completed")
    rack.n1.daemon.lag()
    if moved == "before":
        rack.move_file("n2")
    elif moved == "just before the commit":
        rack.n1.daemon.hooks["commit"] = lambda: rack.move_file("n2")
    else:
        del rack.cluster.tree["nodes/n1/qemu-server/100.conf"]
    adopt(rack)
    assert qemu.condition == "killed"


def test_the_old_owner_does_not_touch_the_file_of_a_guest_that_has_moved(rack: Rack) -> None:
    """That would void the new owner's operations."""
    leave_qemu(rack, "postmigrate", "completed")
    rack.move_file("n2")
    before = rack.file()
    adopt(rack)
    assert rack.file() == before


@pytest.mark.parametrize("expected", [3, 1], ids=["without quorum", "with a lowered quorum"])
def test_a_guest_that_was_sent_completely_stays_paused_and_busy_without_a_majority(rack: Rack, expected: int) -> None:
    qemu = leave_qemu(rack, "postmigrate", "completed")
    rack.cut(rack.n1)
    rack.n1.daemon.expected = expected
    adopt(rack)
    for operation in (power.start, power.stop):
        with pytest.raises(Conflict, match="busy"):
            rack.n1.call(operation)
    assert (qemu.condition, rack.n1.host.activities[100].state) == ("postmigrate", "undecided")
    rack.heal()
    rack.wait(1)
    assert qemu.condition == "running"


def test_a_qemu_that_a_signal_has_stopped_is_examined_once_it_continues(rack: Rack) -> None:
    qemu = leave_qemu(rack, "prelaunch")
    qemu.send(signal.SIGSTOP)
    adopt(rack)
    assert qemu.condition == "frozen"
    qemu.send(signal.SIGCONT)
    rack.wait(1)
    assert qemu.condition == "quit"


def test_a_guest_that_waits_for_its_guard_can_be_stopped(rack: Rack) -> None:
    qemu = leave_qemu(rack)
    qemu.send(signal.SIGSTOP)
    adopt(rack)
    rack.n1.call(power.stop)
    assert qemu.condition == "killed"


@pytest.mark.parametrize(
    ("status", "source_has_won", "owner", "afterwards"),
    [
        ("paused", False, "n1", "running"),  # it has all of the memory
        ("paused", True, "n2", "killed"),
        ("inmigrate", False, "n2", "killed"),
    ],
)
def test_an_interrupted_arrival_succeeds_only_if_it_is_complete_and_first(
    rack: Rack, status: str, source_has_won: bool, owner: str, afterwards: str
) -> None:
    qemu = leave_qemu(rack, status)
    rack.move_file("n2")
    rack.n1.write(LOCAL, "received")
    Arrival("n2", rack.file().revision, [LOCAL]).save(rack.n1.host, 100)
    if source_has_won:
        rack.move_file("n2")
    adopt(rack)
    assert (rack.owner(), qemu.condition, rack.n1.paths.recorded("arrival")) == (owner, afterwards, [])
    assert rack.n1.disks() == ({"0.raw": "received"} if owner == "n1" else {})


def test_an_interrupted_arrival_remains_undecided_while_its_qemu_does_not_answer(rack: Rack) -> None:
    """That QEMU may hold the only copy of the guest's memory."""
    qemu = leave_qemu(rack, "paused")
    rack.move_file("n2")
    Arrival("n2", rack.file().revision, []).save(rack.n1.host, 100)
    rack.n1.hooks["query-status"] = raising(QemuGone("no answer"))
    adopt(rack)
    assert (qemu.condition, rack.n1.paths.recorded("arrival")) == ("paused", [100])


@pytest.mark.parametrize(
    ("folder", "without_file", "afterwards"),
    [
        ("n1", True, "running"),
        ("n2", False, "killed"),  # at once: it must not write its caches
        ("renamed", True, "running"),
        ("", False, "running"),  # an editor has removed the file for a moment
        ("", True, "quit"),
    ],
)
def test_a_qemu_is_ended_only_if_its_guest_belongs_to_another_node_or_is_gone(
    rack: Rack, folder: str, without_file: bool, afterwards: str
) -> None:
    qemu = leave_qemu(rack)
    adopt(rack)
    rack.n1.daemon.lag()
    rack.move_file(folder) if folder else rack.cluster.tree.pop("nodes/n1/qemu-server/100.conf")
    for _ in range(2):  # the supervisor may ask again after the end
        rack.n1.run(reattach.end_if_not_here(rack.n1.host, 100, without_file=without_file))
    assert qemu.condition == afterwards
