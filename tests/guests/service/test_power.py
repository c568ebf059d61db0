"""Tests that a guest runs only on its owner, and that it is destroyed only as the user has confirmed."""

from __future__ import annotations

import pytest

from clusterd.client import Conflict, Failed, NoQuorum
from guests.config.ha_settings import HaSettings
from guests.service.lifecycle import power
from guests.service.lifecycle.create_destroy import destroy
from tests.guests.service.rack import Rack


def test_a_start_fails_if_a_takeover_commits_first(rack: Rack) -> None:
    rack.add_guest()
    rack.n1.daemon.hooks["commit"] = lambda: rack.move_file("n2")
    with pytest.raises(Conflict):
        rack.n1.call(power.start)
    assert rack.launches == []


def test_a_guest_does_not_run_if_its_node_was_cut_off_while_qemu_started(rack: Rack) -> None:
    rack.add_guest()
    rack.n1.hooks["launch"] = lambda: rack.cut(rack.n1)
    with pytest.raises(NoQuorum):
        rack.n1.call(power.start)
    assert (rack.n1.condition(), rack.n1.qemus["100"].has_run) == ("quit", False)


def test_a_paused_guest_does_not_continue_if_a_move_commits_first(rack: Rack) -> None:
    rack.add_guest()
    rack.n1.call(power.start)
    rack.n1.qemus["100"].status = "postmigrate"
    rack.n1.daemon.hooks["commit"] = lambda: rack.move_file("n2")
    with pytest.raises(Conflict):
        rack.n1.call(power.start)
    assert rack.n1.condition() == "postmigrate"


def test_no_second_qemu_starts_beside_one_that_the_service_does_not_know(rack: Rack) -> None:
    rack.add_guest()
    rack.n1.call(power.start)
    rack.n1.restart_service()
    with pytest.raises(Failed, match="earlier QEMU"):
        rack.n1.call(power.start)


def test_a_stop_withdraws_the_promise_to_keep_a_protected_guest_running(rack: Rack) -> None:
    rack.start_ha_guest()
    rack.n1.call(power.stop)
    assert (rack.n1.condition(), rack.mark()) == ("quit", HaSettings(10, 0))


def test_the_supervisor_kills_a_guest_that_was_taken_while_its_node_was_cut_off(rack: Rack) -> None:
    rack.add_guest()
    rack.n1.call(power.start)
    rack.n1.supervise()
    rack.cut(rack.n1)
    rack.move_file("n2")
    rack.heal()
    rack.wait(1)
    assert rack.n1.condition() == "killed"


def test_destroying_removes_only_the_guests_own_disks_jobs_and_mark(rack: Rack) -> None:
    rack.add_guest(vmid=101, storage="local")
    rack.add_guest("scsi1: local:101/vm-101-disk-0.raw", storage="local")
    rack.add_job("n2")
    rack.set_mark(10, node=0)
    assert rack.n1.call(destroy, rack.file().revision) == {"copies": ["n2"]}
    assert sorted(rack.cluster.tree) == ["nodes/n1/qemu-server/101.conf", "storage.cfg"]
    assert (rack.n1.disks(), rack.n1.path("local:101/vm-101-disk-0.raw").exists()) == ({}, True)


@pytest.mark.parametrize("obstacle", ["running", "protection: 1", "lock: backup", "changed", "moving"])
def test_a_guest_that_must_not_be_destroyed_keeps_its_disk(rack: Rack, obstacle: str) -> None:
    rack.add_guest(obstacle if ":" in obstacle else "", storage="local")
    if obstacle == "running":
        rack.n1.call(power.start)
    elif obstacle == "moving":
        rack.n1.daemon.hooks["commit"] = lambda: rack.move_file("n2")
    with pytest.raises(Conflict):
        rack.n1.call(destroy, rack.file().revision - (obstacle == "changed"))
    assert (bool(rack.owner()), rack.n1.disks()) == (True, {"0.raw": "original"})
