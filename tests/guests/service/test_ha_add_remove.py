"""Tests `ha add` and `ha remove`, and the conditions under which an HA guest may run."""

from __future__ import annotations

import os
from contextlib import closing
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from clusterd.client import ClientError, ConfigRefused, Conflict, Failed, NoQuorum, OutcomeUnknown
from clusterd.host.systemd import Notifier
from clusterd.paths import sleep_path
from guests.config.ha_settings import MAX_GRACE_PERIOD, HaSettings
from guests.core.timing import MARGIN
from guests.qemu.paths import HostPaths
from guests.service.ha import fencer_control
from guests.service.ha.add_remove import add_to_ha, remove_from_ha
from guests.service.lifecycle import power
from tests.clusterd.config.test_device_section import drafted
from tests.guests.service.fake_qemu import FakeQemu
from tests.guests.service.rack import LOCAL, SHARED, Rack, raising


def protect_guest(rack: Rack, grace_period: int = 10, dry_run: bool = False) -> Any:
    return rack.n1.call(add_to_ha, grace_period, dry_run)


def start_guest(rack: Rack, grace_period: int) -> None:
    """Run guest 100 on n1. patience: 0 if it is not protected."""
    if grace_period:
        rack.start_ha_guest(grace_period)
    else:
        rack.add_guest()
        rack.n1.call(power.start)


@pytest.mark.parametrize("grace_period", [1, MAX_GRACE_PERIOD])
def test_no_node_promises_to_kill_a_stopped_guest(rack: Rack, grace_period: int) -> None:
    rack.add_guest()
    answer = protect_guest(rack, grace_period)
    assert rack.mark() == HaSettings(grace_period, 0)
    assert answer == {
        "patience_s": grace_period,
        "restart_after_s": grace_period + MARGIN,
        "nodes": ["n2", "n3"],
        "asks": False,
    }


@pytest.mark.parametrize("grace_period", [0, MAX_GRACE_PERIOD + 1])
def test_a_patience_that_no_mark_can_hold_is_refused(rack: Rack, grace_period: int) -> None:
    rack.add_guest()
    with pytest.raises(Conflict, match="grace period"):
        protect_guest(rack, grace_period)


def test_a_dry_run_changes_nothing(rack: Rack) -> None:
    start_guest(rack, 0)
    protect_guest(rack, dry_run=True)
    assert (rack.mark(), rack.n1.grace_period()) == (None, 0)


@pytest.mark.parametrize("arguments", [(add_to_ha, 20, False), (remove_from_ha,)])
def test_only_the_owner_changes_a_mark(rack: Rack, arguments: tuple) -> None:
    rack.start_ha_guest()
    with pytest.raises(Conflict, match="belongs to n1"):
        rack.n2.call(*arguments)


@pytest.mark.parametrize("arguments", [(add_to_ha, 20, False), (remove_from_ha,)])
def test_a_changed_mark_voids_takeovers_that_rely_on_the_old_one(rack: Rack, arguments: tuple) -> None:
    rack.start_ha_guest()
    before = rack.file().revision
    rack.n1.call(*arguments)
    assert rack.file().revision != before


@pytest.mark.parametrize(("old", "new", "meanwhile"), [(0, 10, 10), (10, 20, 10), (20, 10, 10)])
def test_the_guard_is_never_more_patient_than_the_mark(rack: Rack, old: int, new: int, meanwhile: int) -> None:
    start_guest(rack, old)
    seen = []
    rack.n1.daemon.hooks["commit"] = lambda: seen.append((rack.n1.grace_period(), bool(rack.n1.fencer)))
    protect_guest(rack, new)
    assert (seen, rack.n1.grace_period(), rack.mark()) == ([(meanwhile, True)], new, HaSettings(new, 1))


@pytest.mark.parametrize(
    ("old", "error", "afterwards"),
    [(0, NoQuorum, 0), (20, NoQuorum, 20), (0, OutcomeUnknown, 10), (20, OutcomeUnknown, 10), (5, OutcomeUnknown, 5)],
)
def test_the_old_patience_returns_only_if_the_mark_was_certainly_not_written(
    rack: Rack, old: int, error: type[ClientError], afterwards: int
) -> None:
    start_guest(rack, old)
    rack.n1.daemon.hooks["commit"] = raising(error("failed"))
    with pytest.raises(error):
        protect_guest(rack, 10)
    assert rack.n1.grace_period() == afterwards


def test_a_guard_that_has_ended_before_the_patience_was_set_is_started_again(rack: Rack) -> None:
    """Its fence unit has found nothing to kill."""
    start_guest(rack, 0)
    files = rack.n1.daemon.files

    async def end_guard_and_read(*arguments: Any, **options: Any) -> Any:
        if rack.n1.fencer:
            rack.n1.end_fencer()
        return await files(*arguments, **options)

    rack.n1.daemon.files = end_guard_and_read
    protect_guest(rack)
    assert rack.n1.fencer


def test_a_running_guest_is_not_marked_if_the_majority_is_lost_after_the_checks(rack: Rack) -> None:
    start_guest(rack, 0)
    read_status = rack.n1.daemon.read_status

    def read_and_lose_majority() -> Any:
        status, rack.n1.daemon.flags = read_status(), ["Forced"]
        return status

    rack.n1.daemon.read_status = read_and_lose_majority
    with pytest.raises(Conflict, match="HA guest cannot start"):
        protect_guest(rack)
    assert (rack.mark(), rack.n1.grace_period()) == (None, 0)


@pytest.mark.parametrize("is_running", [False, True])
def test_protecting_twice_changes_nothing(rack: Rack, is_running: bool) -> None:
    start_guest(rack, 0) if is_running else rack.add_guest()
    protect_guest(rack)
    before = dict(rack.cluster.tree)
    protect_guest(rack)
    assert rack.cluster.tree == before


@pytest.mark.parametrize(("grace_period", "mark"), [(0, (10, 1)), (10, (10, 0)), (10, (5, 1))])
def test_protecting_again_repairs_a_mark_that_was_written_by_hand(rack: Rack, grace_period: int, mark: tuple) -> None:
    start_guest(rack, grace_period)
    rack.set_mark(*mark)
    protect_guest(rack, 10)
    assert (rack.mark(), rack.n1.grace_period()) == (HaSettings(10, 1), 10)


def test_the_guard_releases_a_guest_only_after_its_mark_is_gone(rack: Rack) -> None:
    rack.start_ha_guest()
    rack.n1.daemon.hooks["commit"] = raising(OutcomeUnknown("no answer"))
    with pytest.raises(OutcomeUnknown):
        rack.n1.call(remove_from_ha)
    assert rack.n1.grace_period() == 10
    assert rack.n1.call(remove_from_ha)["changed"]
    assert (rack.mark(), rack.n1.grace_period()) == (None, 0)


def test_unprotecting_a_guest_without_a_mark_changes_nothing(rack: Rack) -> None:
    rack.add_guest()
    before = dict(rack.cluster.tree)
    assert not rack.n1.call(remove_from_ha)["changed"]
    assert rack.cluster.tree == before


# conditions


@pytest.mark.parametrize("dry_run", [False, True])
def test_no_guest_is_protected_while_a_node_is_about_to_give_up_the_third_vote(rack: Rack, dry_run: bool) -> None:
    start_guest(rack, 0)
    rack.n1.daemon.lag()
    rack.put(sleep_path("n3"), "boot")
    with pytest.raises(Conflict, match="n3") as refusal:
        protect_guest(rack, dry_run=dry_run)
    assert "clusterctl node wake n3" in refusal.value.hint
    assert (rack.mark(), rack.n1.grace_period()) == (None, 0)


@pytest.mark.parametrize("is_running", [False, True])
def test_no_guest_is_protected_if_a_node_begins_to_sleep_after_the_checks(rack: Rack, is_running: bool) -> None:
    start_guest(rack, 0) if is_running else rack.add_guest()
    rack.n1.daemon.hooks["commit"] = lambda: rack.put(sleep_path("n3"), "boot")
    with pytest.raises(Conflict, match="n3"):
        protect_guest(rack)
    assert (rack.mark(), rack.n1.grace_period()) == (None, 0)


def test_a_guest_is_protected_while_a_node_sleeps_if_the_arbiter_has_the_third_vote(rack: Rack) -> None:
    start_guest(rack, 0)
    rack.cluster.config = drafted(3, votes="0").text.decode()
    rack.put(sleep_path("n3"), "boot")
    protect_guest(rack)
    assert rack.mark() == HaSettings(10, 1)


@pytest.mark.parametrize(
    ("line", "obstacle"),
    [
        (f"scsi0: {SHARED},cache=writeback", "scsi0 needs cache=none"),
        (f"scsi1: {LOCAL}", "scsi1 is neither"),
        ("scsi1: shared:100/missing.raw", "n1 cannot run .*missing.raw"),
    ],
)
def test_a_guest_whose_disks_could_not_be_used_elsewhere_is_not_protected(rack: Rack, line: str, obstacle: str) -> None:
    rack.add_guest(line)
    rack.add_job("n2", vmid=101)
    with pytest.raises(Conflict, match=obstacle):
        protect_guest(rack)
    assert rack.mark() is None


def test_disks_that_cannot_be_written_do_not_prevent_protection(rack: Rack) -> None:
    rack.add_guest(f"scsi0: {SHARED},cache=writeback,ro=1", "ide1: none,media=cdrom", f"ide2: {LOCAL},media=cdrom")
    assert not protect_guest(rack)["asks"]


def test_only_nodes_with_a_copy_stand_by_for_a_guest_with_a_local_disk(rack: Rack) -> None:
    rack.add_guest(f"scsi0: {LOCAL},cache=writeback")
    rack.add_job("n3")
    answer = protect_guest(rack)
    assert (answer["nodes"], answer["asks"]) == (["n3"], True)


def test_a_guest_that_still_runs_with_its_old_disks_is_not_protected(rack: Rack) -> None:
    rack.add_guest(f"scsi0: {SHARED},cache=writeback")
    rack.n1.call(power.start)
    rack.add_guest()
    with pytest.raises(Conflict, match="disks have changed"):
        protect_guest(rack)


def test_no_guest_is_protected_if_a_minority_can_be_quorate(rack: Rack) -> None:
    rack.add_guest()
    rack.n1.daemon.flags = ["LastManStanding"]
    with pytest.raises(Conflict, match="last_man_standing"):
        protect_guest(rack)


@pytest.mark.parametrize(("lacking", "obstacle"), [("n1", "n1 cannot run HA guests"), ("n2 n3", "no other node")])
def test_protection_needs_a_watchdog_on_the_owner_and_on_another_node(rack: Rack, lacking: str, obstacle: str) -> None:
    rack.add_guest()
    for name in lacking.split():
        getattr(rack, name).watchdog = "it has none"
    with pytest.raises(Conflict, match=obstacle):
        protect_guest(rack)


def test_the_user_is_warned_of_nodes_without_a_watchdog_and_of_virtual_ones(rack: Rack) -> None:
    rack.add_guest()
    rack.n2.watchdog, rack.n3.is_virtual = "it has none", True
    assert protect_guest(rack)["nodes"] == ["n3"]
    assert [text[:13] for text in rack.n1.warnings] == ["n2 cannot run", "n3 is itself "]


# starting


def test_a_protected_guest_is_marked_and_guarded_before_its_qemu_exists(rack: Rack) -> None:
    seen = []
    rack.n1.hooks["launch"] = lambda: seen.append((rack.mark(), rack.n1.grace_period(), bool(rack.n1.fencer)))
    rack.start_ha_guest()
    assert seen == [(HaSettings(10, 1), 10, True)]


def test_a_guard_that_has_ended_while_qemu_started_is_started_again(rack: Rack) -> None:
    rack.n1.hooks["launch"] = rack.n1.end_fencer
    rack.start_ha_guest()
    assert rack.n1.fencer


@pytest.mark.parametrize(
    ("spoil", "error"),
    [
        (lambda rack: rack.add_guest(f"scsi0: {SHARED},cache=writeback"), ConfigRefused),
        (lambda rack: rack.n1.daemon.flags.append("AutoTieBreaker"), Conflict),
        (lambda rack: rack.n1.daemon.flags.append("Forced"), Conflict),
        (lambda rack: rack.n1.daemon.hooks.update(status=lambda: rack.cut(rack.n1)), NoQuorum),
        (lambda rack: setattr(rack.n1, "watchdog", "it has none"), Failed),
        (lambda rack: setattr(rack.n1.host.launcher, "uses_systemd", False), Failed),
        (lambda rack: rack.n1.hooks.update({"start guard": raising(Failed("masked"))}), Failed),
    ],
    ids=["cached disk", "tie breaker", "local mode", "no quorum", "no watchdog", "no systemd", "no guard"],
)
def test_a_protected_guest_does_not_start_unless_its_end_can_be_guaranteed(rack: Rack, spoil: Any, error: Any) -> None:
    rack.add_guest()
    rack.set_mark(10, node=0)
    spoil(rack)
    with pytest.raises(error):
        rack.n1.call(power.start)
    assert (rack.launches, rack.mark()) == ([], HaSettings(10, 0))


def test_a_lab_needs_no_watchdog_and_starts_one_guard_at_a_time(rack: Rack, monkeypatch: pytest.MonkeyPatch) -> None:
    started, stand_in = [], FakeQemu([], False, rack.n1.hooks, [])
    rack.processes[os.getpid()] = stand_in

    def start(command: list[str], env: dict[str, str], **_: object) -> SimpleNamespace:
        started.append(command)
        monkeypatch.setenv("NOTIFY_SOCKET", env["NOTIFY_SOCKET"])
        with closing(Notifier()) as notifier:
            notifier.ready("guarding")
        return SimpleNamespace(pid=os.getpid())

    monkeypatch.setattr("subprocess.Popen", start)
    rack.n1.host.paths, rack.n1.watchdog, rack.n1.daemon.path = HostPaths(rack.n1.paths.lab), "it has none", "socket"
    counts = []
    for stand_in.state in ("S", "S", ""):
        rack.n1.run(fencer_control.start_fencer(rack.n1.host))
        counts.append(len(started))
    assert (counts, rack.n1.fencer) == ([1, 1, 2], None)


def test_a_lab_starts_no_protected_guest_before_its_guard_is_ready(rack: Rack, monkeypatch: pytest.MonkeyPatch) -> None:
    """A guard that is still loading would let the guest outlive its patience."""
    child = Mock(pid=os.getpid())
    monkeypatch.setattr("subprocess.Popen", lambda *_, **__: child)
    monkeypatch.setattr(fencer_control, "_START_TIMEOUT", 0.01)
    rack.n1.host.paths, rack.n1.daemon.path = HostPaths(rack.n1.paths.lab), "socket"
    with pytest.raises(Failed, match="fencer"):
        rack.n1.run(fencer_control.start_fencer(rack.n1.host))
    child.kill.assert_called_once()
