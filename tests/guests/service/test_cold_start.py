"""Tests which guests start after a boot, and when."""

from __future__ import annotations

import os

import pytest

from clusterd.client import NoDaemon, NoQuorum, OutcomeUnknown, Timeout
from guests.qemu.paths import HostPaths, read_record, write_record
from guests.service.lifecycle import cold_start, power
from guests.service.lifecycle.boot_list import read_boot_list, write_boot_list
from guests.service.lifecycle.cold_start import start_after_boot
from tests.guests.service.rack import SHARED, Rack, raising


def boot(rack: Rack, seconds: float = 1.0) -> None:
    rack.n1.spawn(start_after_boot(rack.n1.host))
    rack.wait(seconds)


def severities(rack: Rack) -> list[str]:
    return [trouble.severity for trouble in rack.n1.host.troubles.values()]


@pytest.mark.parametrize(
    ("lines", "marked_by", "starts"),
    [
        (["onboot: 1"], None, True),
        ([], None, False),
        (["onboot: 1", "template: 1"], None, False),
        ([], 1, True),  # a protected guest that was running
        (["onboot: 1"], 0, False),  # a protected guest that was stopped on purpose
    ],
)
def test_the_mark_or_else_onboot_decides_if_a_guest_starts(
    rack: Rack, lines: list[str], marked_by: int | None, starts: bool
) -> None:
    rack.add_guest(*lines)
    if marked_by is not None:
        rack.set_mark(10, marked_by)
    boot(rack)
    assert (rack.n1.condition(), severities(rack)) == ("running" if starts else "", [])


def test_guests_start_in_their_order_and_with_their_delays(rack: Rack) -> None:
    rack.put("nodes/n1/config", "startall-onboot-delay: 5")
    for vmid, startup in {100: "", 101: "order=2", 102: "order=1,up=3"}.items():
        rack.add_guest("onboot: 1", f"startup: {startup}", vmid=vmid)
    boot(rack, 4.9)
    assert rack.launches == []
    rack.wait(3)
    assert rack.launches == [102]
    rack.wait(0.2)
    assert rack.launches == [102, 101, 100]


def test_a_huge_delay_does_not_keep_other_guests_from_starting(rack: Rack) -> None:
    rack.add_guest("onboot: 1", "startup: order=1,up=2000000000,down=2000000000")
    rack.add_guest("onboot: 1", vmid=101)
    boot(rack, 601)
    assert rack.launches == [100, 101]
    assert read_record(rack.n1.paths.run / "100/launch")["down"] == 3600


def test_invalid_delays_do_not_keep_other_guests_from_starting(rack: Rack) -> None:
    rack.put("nodes/n1/config", "startall-onboot-delay: soon")
    rack.add_guest("onboot: 1", "startup: first")
    rack.add_guest("onboot: 1", vmid=101)
    boot(rack)
    assert rack.launches == [101]


def test_a_guest_that_was_taken_while_its_node_was_off_is_not_started(rack: Rack) -> None:
    """The node waits for quorum, and does not trust its old tree."""
    rack.add_guest("onboot: 1")
    rack.cut(rack.n1)
    rack.move_file("n2")
    rack.add_guest("onboot: 1", vmid=101)
    boot(rack, 5)
    assert rack.launches == []
    rack.heal()
    rack.wait(1)
    assert (rack.launches, severities(rack)) == ([101], [])


@pytest.mark.parametrize("fate", ["moved", "destroyed", "stopped"])
def test_a_guest_is_skipped_if_it_is_no_longer_wanted_at_its_turn(rack: Rack, fate: str) -> None:
    rack.add_guest("onboot: 1", "startup: order=1,up=5", vmid=101)
    rack.add_guest("onboot: 1")
    boot(rack)
    if fate == "moved":
        rack.move_file("n2")
    elif fate == "destroyed":
        del rack.cluster.tree["nodes/n1/qemu-server/100.conf"]
    else:
        rack.n1.call(power.stop)
    rack.wait(5)
    assert (rack.launches, severities(rack), read_boot_list(rack.n1.paths)) == ([101], [], [])


def test_a_guest_that_arrives_during_the_boot_is_not_started(rack: Rack) -> None:
    rack.put("nodes/n1/config", "startall-onboot-delay: 5")
    rack.add_guest("onboot: 1")
    rack.move_file("n2")
    boot(rack)
    rack.move_file("n1")
    rack.wait(5)
    assert rack.launches == []


def test_no_guest_starts_in_local_mode(rack: Rack) -> None:
    """The other nodes may be running it."""
    rack.add_guest("onboot: 1")
    rack.n1.daemon.flags = ["Forced"]
    boot(rack, 5)
    assert rack.launches == []
    rack.n1.daemon.flags = []
    rack.wait(1)
    assert rack.launches == [100]


def test_no_guest_starts_on_a_host_that_has_left_its_cluster(rack: Rack) -> None:
    rack.add_guest("onboot: 1")
    write_boot_list(rack.n1.paths, [100])
    rack.n1.daemon.standalone = True
    boot(rack)
    assert (rack.launches, read_boot_list(rack.n1.paths)) == ([], [])


def test_no_guest_starts_while_proxmox_ve_manages_them(rack: Rack, monkeypatch: pytest.MonkeyPatch) -> None:
    rack.add_guest("onboot: 1")
    monkeypatch.setattr("clusterd.host.proxmox.is_installed", lambda: True)
    boot(rack)
    assert rack.launches == []


@pytest.mark.parametrize("left", [[], [101], [99, 101]])
def test_a_restarted_service_starts_only_what_is_left_of_the_list(rack: Rack, left: list[int]) -> None:
    """Guest 100 has switched itself off since the boot, and guest 99 is gone."""
    rack.add_guest("onboot: 1")
    rack.add_guest("onboot: 1", vmid=101)
    write_boot_list(rack.n1.paths, left)
    boot(rack, 0.5)
    assert rack.launches == left[-1:]


def test_a_service_with_nothing_left_to_start_does_not_wait_for_quorum(rack: Rack) -> None:
    write_boot_list(rack.n1.paths, [])
    rack.cut(rack.n1)
    rack.n1.run(start_after_boot(rack.n1.host))


def test_the_list_of_an_earlier_boot_is_ignored(rack: Rack) -> None:
    paths = rack.n1.paths
    write_boot_list(paths, [100])
    assert read_boot_list(paths) == [100]
    write_record(paths.run / "boot", read_record(paths.run / "boot") | {"boot": "earlier"})
    assert read_boot_list(paths) is None


def test_the_node_of_a_lab_boots_with_each_new_process_group(rack: Rack, monkeypatch: pytest.MonkeyPatch) -> None:
    paths, group = HostPaths(rack.n1.paths.lab), os.getpgid(0)
    write_boot_list(paths, [100])
    monkeypatch.setattr("os.getpgid", lambda _: group + 1)
    assert read_boot_list(paths) is None


@pytest.mark.parametrize("error", [NoDaemon, NoQuorum, OutcomeUnknown, Timeout])
def test_a_start_is_repeated_if_the_cluster_was_lost_meanwhile(rack: Rack, error: type[Exception]) -> None:
    rack.add_guest("onboot: 1")
    rack.n1.daemon.hooks["commit"] = raising(error("lost"))
    boot(rack)
    assert rack.n1.condition() == "running"


def test_a_late_disk_is_waited_for_without_delaying_other_guests(rack: Rack) -> None:
    rack.add_guest("onboot: 1")
    rack.add_guest("onboot: 1", vmid=101)
    rack.n1.path(SHARED).unlink()
    boot(rack, 0.1)
    assert (rack.launches, severities(rack)) == ([101], ["warning"])
    rack.wait(5)
    rack.n1.write(SHARED, "")
    rack.wait(5)
    assert (rack.launches, severities(rack)) == ([101, 100], [])


def test_the_attempts_become_rarer_and_end_if_a_disk_never_appears(rack: Rack, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cold_start, "LATE_STORAGE", 30.0)
    rack.add_guest("onboot: 1")
    rack.n1.path(SHARED).unlink()
    before = rack.file().revision
    boot(rack, 60)
    assert rack.file().revision - before < 10  # each attempt touches the file
    assert (severities(rack), read_boot_list(rack.n1.paths)) == (["error"], [])


@pytest.mark.parametrize(
    ("line", "severity", "left"), [("usb0: spice", "error", []), ("lock: backup", "warning", [100])]
)
def test_a_start_is_retried_only_if_its_obstacle_may_pass(rack: Rack, line: str, severity: str, left: list) -> None:
    rack.add_guest("onboot: 1", line)
    boot(rack)
    assert (rack.launches, severities(rack), read_boot_list(rack.n1.paths)) == ([], [severity], left)


def test_a_service_that_stops_leaves_its_list_to_the_next_one(rack: Rack) -> None:
    rack.add_guest("onboot: 1")
    rack.n1.host.is_stopping = True
    boot(rack)
    assert (rack.launches, read_boot_list(rack.n1.paths)) == ([], [100])
