"""Tests where templates, settings, backups and rules meet replication, holds, renaming and older nodes."""

from __future__ import annotations

import struct
import subprocess
import time
from dataclasses import replace
from typing import Any

import pytest

from clusterd.client import Conflict, Failed
from clusterd.paths import away_path, backup_plan_path, hold_path, rule_path
from guests.admin.renaming import rename_storage
from guests.config.affinity import Rule
from guests.config.backup_plan import BackupPlan
from guests.config.guest_file import guest_path
from guests.config.ha_settings import ha_settings_path
from guests.config.machine import LEVEL
from guests.qemu.archive import Backup
from guests.service.backup import backups
from guests.service.ha import add_remove, failover
from guests.service.lifecycle import clone, create_destroy, power, settings
from guests.service.lifecycle.renumber import renumber
from guests.service.replication import updates
from guests.service.storage.disk_copy import current_keys
from guests.service.supervisor import Supervisor
from tests.guests.service.rack import LOCAL, SHARED, Rack
from tests.guests.service.test_inspection import problems
from tests.guests.service.test_migration import ONLINE, move
from tests.guests.service.test_renaming import run, texts


def add_clone(rack: Rack, storage: str, *, is_linked: bool = True) -> None:
    """Add the template 100 and its clone 101. One that has been copied to another node is no longer linked."""
    rack.add_guest("template: 1", storage=storage)
    rack.put(guest_path("n1", 101), f"scsi0: {storage}:100/vm-100-disk-0.raw/101/vm-101-disk-0.qcow2\n")
    rack.n1.write(name := f"{storage}:101/vm-101-disk-0.qcow2", "")
    rack.n1.path(name).write_bytes(struct.pack("!4sIQ", b"QFI\xfb", 3, 512 * is_linked))


def change(rack: Rack, **keys: str | None) -> Any:
    return rack.n1.call(settings.change, keys, {})


def test_no_volume_of_a_held_guest_is_destroyed(rack: Rack) -> None:
    """The original cluster may still use it."""
    rack.add_guest()
    rack.put(hold_path(100), "held")
    change(rack, scsi0=None)
    with pytest.raises(Conflict, match="restored from a backup"):
        change(rack, unused0=None)
    assert rack.n1.path(SHARED).exists()


@pytest.mark.parametrize("value", [SHARED, "shared:1"], ids=["an attached volume", "a new volume"])
def test_an_unused_volume_is_not_replaced(rack: Rack, value: str) -> None:
    unused = "shared:100/vm-100-disk-1.raw"
    rack.add_guest(f"unused0: {unused}")
    rack.n1.write(unused, "the only copy")
    with pytest.raises(Conflict):
        change(rack, unused0=value)
    assert rack.n1.path(unused).exists()
    assert rack.n1.run(rack.n1.host.require_own(100)).keys["unused0"] == unused


def test_a_volume_in_use_is_not_destroyed_under_the_new_name_of_its_storage(rack: Rack) -> None:
    rack.add_guest()
    rack.n1.call(power.start)
    run(rack, rename_storage, "shared", "nas")
    change(rack, scsi0=None)
    with pytest.raises(Conflict, match="until its next start"):
        change(rack, unused0=None)


def test_a_running_guest_is_copied_from_its_renamed_storage(rack: Rack) -> None:
    rack.add_guest()
    rack.n1.call(power.start)
    run(rack, rename_storage, "shared", "nas")
    keys = current_keys(rack.n1.run(rack.n1.host.require_own(100)), rack.n1.host.running(100))
    assert keys["scsi0"] == SHARED.replace("shared", "nas")


def test_a_schedule_for_backups_follows_its_renamed_storage(rack: Rack) -> None:
    rack.put(backup_plan_path(100), BackupPlan("shared", 60).text)
    rack.put(backup_plan_path(101), BackupPlan("shared2", 60).text)
    run(rack, rename_storage, "shared", "nas")
    plans = [texts(rack)[backup_plan_path(vmid)] for vmid in (100, 101)]
    assert plans == [BackupPlan("nas", 60).text, BackupPlan("shared2", 60).text]


def test_a_new_guest_inherits_nothing_from_one_whose_file_was_removed(rack: Rack) -> None:
    before = texts(rack)
    for place in (ha_settings_path, hold_path, away_path, rule_path, backup_plan_path):
        rack.put(place(100), "nodes: 3\n")
    rack.n1.call(create_destroy.define, {"kvm": "0"}, {})
    assert texts(rack).keys() - before.keys() == {guest_path("n1", 100)}


def test_a_renumbered_guest_inherits_no_rule(rack: Rack) -> None:
    rack.add_guest()
    rack.put(rule_path(105), Rule(nodes=("n3",)).text)
    rack.n1.call(renumber, 105)
    assert rule_path(105) not in texts(rack)


def test_a_template_without_clones_can_be_renumbered(rack: Rack) -> None:
    """Most hosts have a template 9000, and a clash keeps them from joining."""
    rack.put(guest_path("n1", 100), "template: 1\nscsi0: local:100/base-100-disk-0.raw\n")
    rack.n1.write("local:100/base-100-disk-0.raw", "original")
    rack.n1.call(renumber, 105)
    assert rack.n1.path("local:105/base-105-disk-0.raw").read_text() == "original"


def test_the_base_of_a_clone_keeps_its_number_even_if_it_is_no_template(rack: Rack) -> None:
    add_clone(rack, "local")
    rack.add_guest(storage="local")
    with pytest.raises(Conflict, match=r"linked clones \(VM 101\)"):
        rack.n1.call(renumber, 105)


def test_a_clone_that_has_been_away_does_not_hold_its_template(rack: Rack) -> None:
    """Maintenance moves both to another node, and back in any order."""
    add_clone(rack, "local", is_linked=False)
    move(rack)
    assert rack.owner() == "n2"


def test_the_base_of_local_clones_is_not_replicated(rack: Rack) -> None:
    """Another node could take it and change it, and it would replace the clones' base when it returns."""
    add_clone(rack, "local")
    with pytest.raises(Conflict, match=r"linked clones \(VM 101\)"):
        rack.n1.call(updates.replicate, "n2", None)


def test_no_clone_is_linked_to_a_replicated_disk(rack: Rack, monkeypatch: pytest.MonkeyPatch) -> None:
    async def copy_nothing(*_: object) -> None: ...

    monkeypatch.setattr(clone, "copy_volumes", copy_nothing)
    rack.add_guest("template: 1", storage="local")
    assert rack.n1.call(clone.clone, 101, None, False, None)["linked"] == ["scsi0"]
    rack.add_job("n2")
    assert rack.n1.call(clone.clone, 102, None, False, None)["linked"] == []


@pytest.mark.parametrize("dry_run", [False, True])
def test_a_running_guest_does_not_migrate_to_a_node_that_would_build_older_hardware(
    rack: Rack, monkeypatch: pytest.MonkeyPatch, dry_run: bool
) -> None:
    rack.add_guest()
    rack.n1.call(power.start)
    monkeypatch.setattr("guests.service.migration.incoming.LEVEL", LEVEL - 1)
    with pytest.raises(Conflict):
        move(rack, replace(ONLINE, dry_run=dry_run))
    assert (rack.owner(), rack.n1.condition()) == ("n1", "running")


def test_a_node_that_a_rule_forbids_does_not_count_for_protection(rack: Rack) -> None:
    rack.add_guest()
    rack.put(rule_path(100), Rule(nodes=("n1", "n3")).text)
    assert rack.n1.call(add_remove.add_to_ha, 10, True)["nodes"] == ["n3"]


def test_a_protected_guest_gets_no_disk_that_only_its_node_has(rack: Rack) -> None:
    rack.start_ha_guest()
    with pytest.raises(Conflict, match=r"scsi1 .* shared storage"):
        change(rack, scsi1="local:1")
    assert change(rack, scsi1="shared:1")["pending"] == ["scsi1"]


def test_a_pending_disk_of_a_replicated_guest_is_explained(rack: Rack) -> None:
    rack.add_guest(storage="local")
    rack.add_job("n2")
    rack.n2.keep_replica()
    rack.n1.call(power.start)
    change(rack, memory="64")
    assert not rack.n1.warnings
    change(rack, scsi1="local:1")
    assert "replication stops" in rack.n1.warnings[0]
    rack.cut(rack.n1)
    with pytest.raises(Failed) as refusal:
        rack.n2.call(failover.recover, "n1", None)
    assert f"fs edit {guest_path('n1', 100)}" in refusal.value.hint and LOCAL not in refusal.value.message


def test_the_disk_of_a_running_guest_is_not_imported(rack: Rack) -> None:
    """The copy would mix blocks of different moments."""
    rack.add_guest()
    rack.add_guest(vmid=101)
    rack.n1.call(power.start, vmid=101)
    rack.n1.run(rack.n1.host.publish())
    rack.move_file("n2")
    with pytest.raises(Conflict, match="101 is running"):
        rack.n2.call(settings.change, {"scsi1": "local:0,import-from=shared:101/vm-101-disk-0.raw"}, {})


def test_a_guest_with_a_tab_in_its_file_is_backed_up_and_cloned(rack: Rack) -> None:
    rack.put(guest_path("n1", 100), "description: one\ttwo\n")
    rack.n1.call(backups.back_up, "shared", False)
    rack.n1.call(clone.clone, 101, None, False, None)
    assert "one\ttwo" in rack.file(101).text


def test_a_forged_backup_names_no_volume_of_another_guest(rack: Rack) -> None:
    rack.add_guest()
    lines = f"ide1: {SHARED},backup=0", f"ide2: {SHARED},media=cdrom", f"unused0: {SHARED}", f"unused1000: {SHARED}"
    rack.put(guest_path("n1", 101), "\n".join(lines))
    name = rack.n1.call(backups.back_up, "shared", False, vmid=101)["backup"]
    rack.n1.run(backups.restore(rack.n1.host, rack.n1.user, name, 102, None))
    assert SHARED not in rack.file(102).text


def test_a_change_does_not_keep_a_stopping_service_from_ending_its_scheduled_backups(rack: Rack) -> None:
    supervising = rack.n1.spawn(Supervisor(rack.n1.host).run())
    rack.wait(1)
    rack.n1.host.changed.set()
    rack.loop.call_soon(supervising.cancel)
    rack.wait(1)
    assert supervising.cancelled()


def test_deep_folders_among_the_backups_do_not_end_the_service(rack: Rack) -> None:
    """Whoever can write to the storage can create them."""
    rack.put(guest_path("n1", 100), "kvm: 0\n")
    rack.put(backup_plan_path(100), BackupPlan("shared", 60).text)
    subprocess.run(["mkdir", "-p", rack.shared / "dump/vm-100-.partial" / ("a/" * 1200)], check=True)
    try:
        rack.n1.supervise()
        assert problems(rack) == {} and list(rack.shared.glob("dump/*/SHA256SUMS"))
    finally:
        subprocess.run(["rm", "-r", rack.shared / "dump"], check=True)  # pytest could not remove them either


def test_a_scheduled_backup_is_repeated_if_it_is_damaged(rack: Rack) -> None:
    rack.put(guest_path("n1", 100), "kvm: 0\n")
    rack.put(backup_plan_path(100), (plan := BackupPlan("shared", 1 << 30)).text)
    (rack.shared / "dump" / Backup(None, 100, int(plan.last_due(time.time())) + 1).name).mkdir(parents=True)
    rack.n1.supervise()
    assert problems(rack) == {} and list(rack.shared.glob("dump/*/SHA256SUMS"))
