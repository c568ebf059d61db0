"""Tests that exactly one side of a migration keeps the guest and its disks. The rack fails a test if both run it."""

from __future__ import annotations

import asyncio
import signal
from typing import Any

import pytest

from clusterd.client import ClientError, ConfigRefused, Conflict, Failed, OutcomeUnknown
from guests.config.ha_settings import HaSettings
from guests.service.lifecycle import power
from guests.service.migration.outgoing import MigrationOptions, migrate
from tests.guests.service.rack import LOCAL, UUID, Rack, raising

ONLINE = MigrationOptions(online=True, max_pause=1.0, dry_run=False)
DISK = {"0.raw": "original"}


def start_guest(rack: Rack, *lines: str) -> None:
    rack.add_guest(*lines, storage="local")
    rack.n1.call(power.start)


def begin(rack: Rack) -> asyncio.Task[Any]:
    return rack.n1.spawn(migrate(rack.n1.host, rack.n1.user, 100, "n2", ONLINE))


def move(rack: Rack, wishes: MigrationOptions = ONLINE) -> None:
    try:
        rack.n1.call(migrate, "n2", wishes)
    finally:
        rack.wait(1)  # the target cleans up


def outcome(rack: Rack) -> tuple[str, str, str]:
    return rack.owner(), rack.n1.condition(), rack.n2.condition()


def test_a_running_guest_moves_with_its_disk(rack: Rack) -> None:
    start_guest(rack)
    move(rack)
    assert (outcome(rack), rack.n1.disks(), rack.n2.disks()) == (("n2", "killed", "running"), {}, DISK)


def test_a_stopped_guest_moves_with_its_disk(rack: Rack) -> None:
    rack.add_guest(storage="local")
    move(rack)
    assert (outcome(rack), rack.n1.disks(), rack.n2.disks()) == (("n2", "", ""), {}, DISK)


def test_the_old_disk_of_a_replicated_guest_becomes_its_copy(rack: Rack) -> None:
    rack.add_job("n2")
    rack.n2.keep_replica()
    start_guest(rack)
    move(rack)
    assert (rack.n1.disks(), rack.n1.host.replicas.get(100).identity) == ({"0.raw.copy": "original"}, UUID)
    assert (rack.n2.disks(), rack.n2.host.replicas.get(100)) == (DISK, None)


def test_the_target_guards_a_protected_guest_before_the_mark_names_it(rack: Rack) -> None:
    rack.start_ha_guest()
    seen = []
    rack.n2.hooks["launch"] = rack.n2.end_fencer
    rack.n2.daemon.hooks["commit"] = lambda: seen.append((rack.n2.grace_period(), bool(rack.n2.fencer)))
    move(rack)
    assert (seen, rack.mark()) == ([(10, True)], HaSettings(10, 2))


def test_a_protected_guest_does_not_move_to_a_node_without_a_watchdog(rack: Rack) -> None:
    rack.add_guest()
    rack.set_mark(10, node=0)
    rack.n2.watchdog = "it has none"
    with pytest.raises(Failed, match=r"n2 .*HA guests: it has none"):
        move(rack)


def test_the_source_keeps_a_guest_whose_file_changes_before_the_commit(rack: Rack) -> None:
    start_guest(rack)
    rack.n2.daemon.hooks["commit"] = lambda: rack.move_file("n1")
    with pytest.raises(Failed, match="continues to run"):
        move(rack)
    assert (outcome(rack), rack.n1.disks(), rack.n2.disks()) == (("n1", "running", "killed"), DISK, {})


@pytest.mark.parametrize("step", ["commit", "committed"])
def test_a_target_that_gets_no_answer_finds_out_that_it_owns_the_guest(rack: Rack, step: str) -> None:
    start_guest(rack)
    rack.n2.daemon.hooks[step] = raising(OutcomeUnknown("no answer"))
    move(rack)
    assert (outcome(rack), rack.n2.disks()) == (("n2", "killed", "running"), DISK)


def test_a_target_whose_qemu_has_died_gives_the_guest_back(rack: Rack) -> None:
    start_guest(rack)

    def die_without_answer() -> None:
        rack.n2.qemus["100"].send(signal.SIGKILL)
        raise OutcomeUnknown("no answer")

    rack.n2.daemon.hooks["commit"] = die_without_answer
    with pytest.raises(Failed, match="continues to run"):
        move(rack)
    assert (outcome(rack), rack.n2.disks()) == (("n1", "running", "killed"), {})


@pytest.mark.parametrize("expected", [3, 1], ids=["without quorum", "with a lowered quorum"])
def test_a_source_that_is_cut_off_at_the_commit_stays_paused_and_keeps_its_disk(rack: Rack, expected: int) -> None:
    start_guest(rack)
    rack.n1.daemon.expected = expected
    rack.n2.daemon.hooks["commit"] = lambda: rack.cut(rack.n1)
    migration = begin(rack)
    rack.wait(10)
    assert outcome(rack) == ("n2", "postmigrate", "running")
    rack.heal()
    rack.wait(1)
    assert (migration.result()["node"], rack.n1.condition(), rack.n1.disks()) == ("n2", "killed", DISK)


@pytest.mark.parametrize("expected", [3, 1], ids=["without quorum", "with a lowered quorum"])
def test_a_target_that_is_cut_off_at_the_commit_never_runs_the_guest(rack: Rack, expected: int) -> None:
    start_guest(rack)
    rack.n2.daemon.expected = expected
    rack.n2.daemon.hooks["commit"] = lambda: rack.cut(rack.n2)
    migration = begin(rack)
    rack.wait(10)
    assert outcome(rack) == ("n1", "running", "paused")
    rack.heal()
    rack.wait(1)
    assert (type(migration.exception()), rack.n2.condition(), rack.n2.disks()) == (Failed, "killed", {})


def test_a_transfer_that_fails_early_leaves_nothing_on_the_target(rack: Rack) -> None:
    start_guest(rack)
    rack.n1.hooks["blockdev-mirror"] = raising(Failed("no space"))
    with pytest.raises(Failed, match="no space"):
        move(rack)
    assert (outcome(rack), rack.n2.disks()) == (("n1", "running", "killed"), {})


@pytest.mark.parametrize("failure", ["copying fails", "its file changes"])
def test_a_stopped_guest_stays_with_its_disk_if_the_move_fails(rack: Rack, failure: str) -> None:
    rack.add_guest(storage="local")
    if failure == "copying fails":
        rack.n2.hooks["nbd-server-start"] = raising(Failed("no port"))
    else:
        rack.n2.daemon.hooks["commit"] = lambda: rack.move_file("n1")
    with pytest.raises(Failed, match="stays on n1"):
        move(rack)
    assert (rack.owner(), rack.n1.disks(), rack.n2.disks()) == ("n1", DISK, {})


def test_a_target_whose_qemu_has_not_received_the_memory_does_not_commit(rack: Rack) -> None:
    start_guest(rack)
    rack.n2.hooks["migrate-incoming"] = lambda: setattr(rack.n2.qemus["100"], "status", "internal-error")
    with pytest.raises(Failed, match="continues to run"):
        move(rack)
    assert outcome(rack) == ("n1", "running", "killed")


def test_a_disk_from_an_earlier_stay_on_the_target_is_not_overwritten(rack: Rack) -> None:
    start_guest(rack)
    rack.n2.write(LOCAL, "left behind")
    move(rack)
    assert sorted(rack.n2.disks().values()) == ["left behind", "original"]


def test_a_shared_storage_that_is_declared_local_is_detected(rack: Rack) -> None:
    """Otherwise, the source would remove the only disk after the move."""
    start_guest(rack)
    rack.n2.path(LOCAL).parent.mkdir(parents=True)
    rack.n2.path(LOCAL).hardlink_to(rack.n1.path(LOCAL))
    with pytest.raises(ConfigRefused) as refusal:
        move(rack)
    assert "`shared 1`" in refusal.value.hint


@pytest.mark.parametrize(
    ("line", "obstacle"),
    [
        ("unused0: local:100/vm-100-disk-1.raw", "would stay behind"),
        ("[before-update]", "snapshots"),
        ("scsi1: local:101/vm-101-disk-0.raw", "belongs to another guest"),
        (f"scsi0: {LOCAL},ro=1", "read-only"),
    ],
)
def test_a_migration_that_would_lose_or_take_other_data_is_refused(rack: Rack, line: str, obstacle: str) -> None:
    rack.add_guest(line, storage="local")
    with pytest.raises(ConfigRefused, match=obstacle):
        move(rack)


@pytest.mark.parametrize(
    ("spoil", "online", "obstacle"),
    [
        (lambda rack: None, False, "is running"),
        (lambda rack: setattr(rack.n1.qemus["100"], "status", "postmigrate"), True, "is paused"),
        (lambda rack: rack.add_guest(), True, "changed since"),
        (lambda rack: rack.n1.daemon.flags.append("Forced"), True, "more than half"),
    ],
)
def test_a_guest_with_a_qemu_is_refused_before_the_target_starts_one(
    rack: Rack, spoil: Any, online: bool, obstacle: str
) -> None:
    start_guest(rack)
    spoil(rack)
    with pytest.raises(ClientError, match=obstacle):
        move(rack, MigrationOptions(online, max_pause=1.0, dry_run=False))
    assert (rack.owner(), rack.launches) == ("n1", [100])


def test_both_sides_must_agree_on_which_disks_are_local(rack: Rack) -> None:
    rack.add_guest()
    rack.n2.daemon.hooks["catch up"] = lambda: rack.put("storage.cfg", f"dir: shared\n\tpath {rack.shared}\n")
    with pytest.raises(Conflict, match=r"storage\.cfg has changed"):
        move(rack)
