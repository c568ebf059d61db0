"""Tests recovering a guest from an absent node, by hand and automatically."""

from __future__ import annotations

from typing import Any

import pytest

from clusterd.client import Conflict, Failed, NoQuorum, OutcomeUnknown
from guests.config.ha_settings import HaSettings
from guests.core.timing import MARGIN
from guests.service import reattach
from guests.service.ha.failover import fail_over, recover
from guests.service.lifecycle import power
from tests.guests.service.rack import LOCAL, SHARED, UUID, Node, Rack, raising

FENCED = 10 + MARGIN
"""Seconds after which a guest with a patience of 10 s has certainly been killed."""


def check(node: Node) -> Any:
    return node.call(recover, "n1", None)


def check_and_take(node: Node) -> Any:
    return node.call(recover, "n1", check(node)["confirm"])


def lose_replicated_guest(rack: Rack, *lines: str, **record: Any) -> None:
    """Cut off n1, whose guest has a local disk that is copied to n2."""
    rack.add_guest(*lines, storage="local")
    rack.add_job("n2")
    rack.n2.keep_replica(**record)
    rack.cut(rack.n1)


def lose_protected_guest(rack: Rack, *lines: str, seconds: float = FENCED + 1) -> None:
    rack.add_guest(*lines)
    rack.set_mark(10, node=1)
    rack.cut(rack.n1)
    rack.wait(seconds)


def test_a_guest_is_taken_only_after_the_check_was_confirmed(rack: Rack) -> None:
    rack.add_guest()
    rack.cut(rack.n1)
    answer = check(rack.n2)
    assert (rack.owner(), answer["fenced"], answer["protected"], answer["copy_time"]) == ("n1", False, False, None)
    rack.n2.call(recover, "n1", answer["confirm"])
    assert (rack.owner(), rack.launches, rack.n2.paths.recorded("arrival")) == ("n2", [], [])


def test_a_guest_is_not_taken_from_a_node_that_is_online(rack: Rack) -> None:
    rack.add_guest()
    rack.cut(rack.n3)
    with pytest.raises(Conflict, match="n1 is online"):
        check(rack.n2)


def test_a_guest_is_not_taken_from_another_node_than_the_user_has_named(rack: Rack) -> None:
    rack.add_guest()
    rack.cut(rack.n1)
    with pytest.raises(Conflict, match="belongs to n1"):
        rack.n2.call(recover, "n3", None)


def test_a_guest_can_be_taken_from_a_node_that_was_removed(rack: Rack) -> None:
    rack.add_guest()
    rack.set_mark(10, node=9)
    rack.move_file("n9")
    found = rack.n2.call(recover, "n9", (rack.file().revision, ""))
    assert (found["fenced"], found["longest_run_s"]) == (False, 35)
    assert rack.owner() == "n2"


def test_a_node_without_quorum_cannot_check_a_takeover(rack: Rack) -> None:
    rack.add_guest()
    rack.cut(rack.n2)
    with pytest.raises(NoQuorum):
        check(rack.n2)


@pytest.mark.parametrize("changed", ["file", "copy"])
def test_a_confirmation_is_void_after_a_change(rack: Rack, changed: str) -> None:
    lose_replicated_guest(rack)
    confirm = check(rack.n2)["confirm"]
    rack.add_guest(storage="local") if changed == "file" else rack.n2.keep_replica(generation="second")
    with pytest.raises(Conflict, match="has changed"):
        rack.n2.call(recover, "n1", confirm)
    assert rack.owner() == "n1"


def test_a_takeover_fails_if_the_owner_starts_the_guest_just_before_the_commit(rack: Rack) -> None:
    """A start gives the file a new revision. The copy must remain a copy, also after the cleanup."""
    lose_replicated_guest(rack)
    rack.n2.daemon.hooks["commit"] = lambda: rack.add_guest(storage="local")
    with pytest.raises(Conflict):
        check_and_take(rack.n2)
    rack.n2.run(reattach.finish_interrupted(rack.n2.host, 100))
    assert (rack.owner(), rack.n2.disks()) == ("n1", {"0.raw.copy": "copied"})


def test_a_takeover_whose_answer_was_lost_is_finished_by_the_next_service(rack: Rack) -> None:
    lose_replicated_guest(rack)
    rack.n2.daemon.hooks["committed"] = raising(OutcomeUnknown("no answer"))
    with pytest.raises(OutcomeUnknown):
        check_and_take(rack.n2)
    rack.n2.reboot()
    rack.n2.run(reattach.adopt(rack.n2.host))
    assert (rack.owner(), rack.n2.disks()) == ("n2", {"0.raw": "copied"})


def test_a_guest_is_not_taken_again_before_the_last_attempt_is_decided(rack: Rack) -> None:
    lose_replicated_guest(rack)
    rack.n2.daemon.hooks["commit"] = raising(OutcomeUnknown("no answer"))
    with pytest.raises(OutcomeUnknown):
        check_and_take(rack.n2)
    with pytest.raises(Conflict, match="still cleaning up"):
        check(rack.n2)


def test_the_last_node_can_take_a_guest_after_its_quorum_was_lowered(rack: Rack) -> None:
    """Without a majority, it cannot know that the owner has killed a protected guest."""
    lose_protected_guest(rack)
    rack.n2.daemon.expected = 1
    rack.n2.daemon.members = {2}  # its service has not seen this verdict yet
    assert not check_and_take(rack.n2)["fenced"]
    assert rack.owner() == "n2"


def test_a_guest_is_not_taken_by_a_node_that_lacks_its_shared_disk(rack: Rack) -> None:
    rack.add_guest()
    rack.cut(rack.n1)
    rack.n2.path(SHARED).unlink()
    with pytest.raises(Failed, match="does not exist"):
        check(rack.n2)


def test_the_check_lists_the_shared_disks_that_no_lock_protects(rack: Rack, monkeypatch: pytest.MonkeyPatch) -> None:
    """QEMU locks image files, but not block devices."""
    monkeypatch.setattr("guests.qemu.volumes.run_program", lambda *_: "vm-100-disk-1")
    rack.put("storage.cfg", rack.cluster.tree["storage.cfg"].text + "lvm: san\n\tvgname san\n\tshared 1\n")
    (rack.shared / "template/iso").mkdir(parents=True)
    (rack.shared / "template/iso/a.iso").touch()
    rack.n1.write(SHARED, "")
    lose_replicated_guest(rack, f"scsi1: {SHARED}", "scsi2: san:vm-100-disk-1", "ide2: shared:iso/a.iso,media=cdrom")
    answer = check(rack.n2)
    assert (answer["locked"], answer["unlocked"]) == ([SHARED], ["san:vm-100-disk-1"])


# copies of local disks


def test_the_copy_becomes_the_disk_of_a_guest_that_is_taken(rack: Rack) -> None:
    lose_replicated_guest(rack)
    assert check_and_take(rack.n2)["copy_time"] == 500
    assert (rack.owner(), rack.n2.disks(), rack.n2.host.replicas.get(100)) == ("n2", {"0.raw": "copied"}, None)


@pytest.mark.parametrize(
    ("lines", "record"),
    [
        pytest.param([], {"identity": UUID.replace("1", "2")}, id="of another guest with that number"),
        pytest.param([], {"identity": ""}, id="of a guest without a UUID"),
        pytest.param(["smbios1: "], {}, id="for a guest without a UUID"),
        pytest.param(["scsi1: local:100/vm-100-disk-1.raw"], {}, id="without a disk that was added later"),
    ],
)
def test_a_copy_that_does_not_match_the_guest_is_not_used(rack: Rack, lines: list[str], record: dict) -> None:
    lose_replicated_guest(rack, *lines, **record)
    with pytest.raises(Failed, match="no replica"):
        rack.n2.call(recover, "n1", (rack.file().revision, "first"))
    assert (rack.owner(), rack.n2.disks()) == ("n1", {"0.raw.copy": "copied"})


def test_a_guest_without_a_uuid_can_be_taken_with_its_own_copy(rack: Rack) -> None:
    lose_replicated_guest(rack, "smbios1: ", identity="")
    check_and_take(rack.n2)
    assert rack.n2.disks() == {"0.raw": "copied"}


def test_a_copy_that_no_job_updates_is_not_used(rack: Rack) -> None:
    rack.add_guest(storage="local")
    rack.add_job("n3")
    rack.add_job("n2", vmid=101)
    rack.n2.keep_replica()
    rack.cut(rack.n1)
    with pytest.raises(Failed, match="no replica"):
        check(rack.n2)


def test_an_old_copy_is_ignored_once_all_disks_are_shared(rack: Rack) -> None:
    lose_replicated_guest(rack)
    rack.add_guest()
    assert check_and_take(rack.n2)["copy_time"] is None
    assert rack.n2.disks() == {"0.raw.copy": "copied"}


def test_a_guest_stays_with_its_owner_if_the_file_of_its_copy_is_missing(rack: Rack) -> None:
    lose_replicated_guest(rack)
    rack.n2.path(f"{LOCAL}.copy").unlink()
    with pytest.raises(Failed, match="does not exist"):
        check_and_take(rack.n2)
    assert rack.owner() == "n1"


def test_an_interrupted_update_of_the_copy_is_finished_before_the_takeover(rack: Rack) -> None:
    lose_replicated_guest(rack, step="replace")
    rack.n2.path(f"{LOCAL}.copy").unlink()
    rack.n2.write(f"{LOCAL}.new", "newer")
    check_and_take(rack.n2)
    assert rack.n2.disks() == {"0.raw": "newer"}


def test_a_disk_from_an_earlier_stay_is_neither_used_nor_overwritten(rack: Rack) -> None:
    lose_replicated_guest(rack)
    rack.n2.write(LOCAL, "left behind")
    check_and_take(rack.n2)
    disks = rack.n2.disks()
    assert (disks.pop("0.raw"), list(disks.values())) == ("copied", ["left behind"])
    assert LOCAL in rack.n2.warnings[0]


# protected guests


@pytest.mark.parametrize("seconds", [1, FENCED - 0.5])
def test_a_protected_guest_is_not_taken_while_its_owner_may_still_run_it(rack: Rack, seconds: float) -> None:
    lose_protected_guest(rack, seconds=seconds)
    with pytest.raises(Conflict, match="n1 may still be running"):
        check(rack.n2)
    rack.n2.run(fail_over(rack.n2.host, 100))
    assert (rack.owner(), rack.launches) == ("n1", [])


@pytest.mark.parametrize(("marked_by", "fenced", "protected"), [(1, True, True), (3, False, True), (0, False, False)])
def test_a_guest_counts_as_fenced_only_if_its_owner_has_promised_to_kill_it(
    rack: Rack, marked_by: int, fenced: bool, protected: bool
) -> None:
    lose_protected_guest(rack)
    rack.set_mark(10, node=marked_by)
    answer = check(rack.n2)
    assert (answer["fenced"], answer["protected"]) == (fenced, protected)
    rack.n2.run(fail_over(rack.n2.host, 100))
    assert rack.owner() == ("n2" if fenced else "n1")


def test_a_fenced_guest_is_restarted_under_the_guard_of_its_new_node(rack: Rack) -> None:
    lose_protected_guest(rack, "memory: 1024")
    rack.n2.run(fail_over(rack.n2.host, 100))
    assert (rack.n2.condition(), rack.mark(), rack.n2.grace_period()) == ("running", HaSettings(10, 2), 10)


def test_a_guest_is_never_restarted_automatically_from_a_copy(rack: Rack) -> None:
    """That would lose its latest writes without a person's consent."""
    lose_replicated_guest(rack)
    rack.set_mark(10, node=1)
    rack.wait(FENCED + 1)
    rack.n2.run(fail_over(rack.n2.host, 100))
    assert (rack.owner(), rack.launches) == ("n1", [])


@pytest.mark.parametrize(("lack", "value"), [("memory", 511), ("watchdog", "it has none")])
def test_a_node_that_could_not_run_a_fenced_guest_leaves_it_to_the_others(rack: Rack, lack: str, value: object) -> None:
    lose_protected_guest(rack)
    setattr(rack.n2, lack, value)
    with pytest.raises(Failed):
        rack.n2.run(fail_over(rack.n2.host, 100))
    assert rack.owner() == "n1"


def test_the_supervisors_restart_a_guest_once_and_only_after_its_guard_has_killed_it(rack: Rack) -> None:
    rack.start_ha_guest()
    for node in rack.nodes:
        node.supervise()
    rack.cut(rack.n1)
    rack.wait(FENCED - 0.5)
    assert [node.condition() for node in rack.nodes] == ["killed", "", ""]
    rack.wait(10)
    rack.heal()
    rack.wait(2)
    assert sorted(node.condition() for node in rack.nodes) == ["", "killed", "running"]


def test_the_old_owner_cannot_start_a_guest_that_was_taken(rack: Rack) -> None:
    rack.add_guest()
    rack.cut(rack.n1)
    check_and_take(rack.n2)
    with pytest.raises(NoQuorum):
        rack.n1.call(power.start)
    rack.heal()
    with pytest.raises(Conflict, match="belongs to n2"):
        rack.n1.call(power.start)
    assert rack.launches == []
