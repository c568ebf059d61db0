"""Tests backups and copies against a compromised QEMU, and against another user who can write to the storage."""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
from collections.abc import Callable
from itertools import count
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from clusterd.client import Failed
from clusterd.paths import backup_plan_path
from guests.admin import backups as admin
from guests.config.backup_plan import BackupPlan
from guests.config.guest_file import guest_path
from guests.config.storage import Storage
from guests.qemu import launcher
from guests.qemu.archive import Archive, Backup, parse_backup
from guests.qemu.volumes import Volumes
from guests.service.backup import backups
from guests.service.lifecycle import clone, power, settings
from tests.guests.service.fake_qemu import FakeQemu
from tests.guests.service.rack import SHARED, Rack

DAY = 86400


@pytest.fixture(autouse=True)
def local_copies(rack: Rack, monkeypatch: pytest.MonkeyPatch) -> None:
    """Let a copy on one node succeed. No data is copied."""

    async def ignore(*_: object) -> None: ...

    monkeypatch.setattr("guests.service.transfer.disk_transfer.Sender.attach_local", ignore)
    monkeypatch.setattr(FakeQemu, "_target", lambda _: SimpleNamespace(_disks=[Path(os.devnull)]))


def stall_copies(rack: Rack, monkeypatch: pytest.MonkeyPatch, vmids: range) -> None:
    """Start these VMs, with QEMUs whose copies advance forever, and schedule their backups."""
    for vmid in vmids:
        rack.add_guest(vmid=vmid)
        rack.put(backup_plan_path(vmid), BackupPlan("shared", DAY).text)
        rack.n1.call(power.start, vmid=vmid)

    progress = count(1)

    async def advance(instance: Any, _: float = 0) -> None:
        for job in rack.n1.qemus[instance.folder.name].jobs:
            job["current-progress"] = next(progress)
        await asyncio.sleep(10)

    async def read_jobs(sender: Any) -> list[dict[str, Any]]:
        return [job | {"status": "running"} for job in rack.n1.qemus[sender.instance.folder.name].jobs]

    monkeypatch.setattr("guests.qemu.instance.Instance.wait_change", advance)
    monkeypatch.setattr("guests.service.transfer.disk_transfer.Sender.read_jobs", read_jobs)
    monkeypatch.setattr("guests.qemu.free_space._MAX_INTERVAL", 100)
    monkeypatch.setattr("guests.qemu.free_space._MIN_INTERVAL", 100)


def test_an_endless_backup_does_not_stop_the_others(rack: Rack, monkeypatch: pytest.MonkeyPatch) -> None:
    stall_copies(rack, monkeypatch, range(100, 101))
    rack.put(guest_path("n1", 101), "kvm: 0\n")
    rack.put(backup_plan_path(101), BackupPlan("shared", DAY).text)
    rack.n1.spawn(backups.follow_plans(rack.n1.host))
    rack.wait(500)
    assert not list(rack.shared.glob("dump/vm-101-*"))
    rack.wait(200)
    assert list(rack.shared.glob("dump/vm-101-*Z")) and list(rack.n1.host.activities) == [100]


def test_few_backups_run_at_once_and_overdue_ones_are_reported(rack: Rack, monkeypatch: pytest.MonkeyPatch) -> None:
    stall_copies(rack, monkeypatch, range(100, 105))
    for vmid in range(100, 105):
        rack.put(backup_plan_path(vmid), BackupPlan("shared", 3000).text)
    rack.n1.spawn(backups.follow_plans(rack.n1.host))
    rack.wait(2900)
    assert list(rack.n1.host.activities) == [100, 101, 102, 103]
    assert not rack.n1.host._findings.get("backups")

    rack.wait(200)
    late = {one.guest: one.text for one in rack.n1.host._findings["backups"] if one.code == "guest_backup_late"}
    assert len(late) == 5 and "running" in late[100] and "waiting" in late[104]


@pytest.mark.parametrize(("line", "locking"), [("template: 1", "off"), (f"scsi0: {SHARED},ro=1", "off"), ("", "on")])
def test_a_copy_locks_only_what_its_vm_can_write(
    rack: Rack, monkeypatch: pytest.MonkeyPatch, line: str, locking: str
) -> None:
    seen: dict[str, list[str]] = {"100-disks": [], "100-to": []}

    def start(folder: Path, launch: Any, limits: object) -> Any:
        seen[folder.name] += [json.loads(one)["file"] for one in launch.command if one[0] == "{"]
        return rack._start_qemu(folder, launch, limits)

    monkeypatch.setattr(launcher, "_start_unit", start)
    rack.add_guest(line)
    rack.n1.call(backups.back_up, "shared", False)
    rack.n1.call(clone.clone, 101, None, True, None)
    assert [file["locking"] for file in seen["100-disks"]] == [locking] * 2
    assert [file["file"]["locking"] for file in seen["100-to"]] == ["on"] * 2


@pytest.mark.parametrize(("line", "locks"), [("template: 1", False), ("", True)])
def test_an_import_locks_only_what_a_vm_can_write(
    rack: Rack, monkeypatch: pytest.MonkeyPatch, line: str, locks: bool
) -> None:
    def measure(_: object, __: str, source: Any) -> None:
        raise Failed(f"locks: {source.locks}")

    monkeypatch.setattr("guests.qemu.image_import.measure_image", measure)
    rack.add_guest(line)
    rack.put(guest_path("n1", 101), "kvm: 0\n")
    with pytest.raises(Failed, match=f"locks: {locks}"):
        rack.n1.call(settings.change, {"scsi0": f"shared:0,import-from={SHARED}"}, {}, vmid=101)


def after(monkeypatch: pytest.MonkeyPatch, step: str, attack: Callable[[Path], None]) -> None:
    """Attack a volume's file as soon as this method of Volumes has returned for the first time."""
    original = getattr(Volumes, step)

    def attacked(volumes: Volumes, volume: Any, *arguments: Any, **named: Any) -> Any:
        monkeypatch.setattr(Volumes, step, original)
        result = original(volumes, volume, *arguments, **named)
        attack(volumes.path(volume))
        return result

    monkeypatch.setattr(Volumes, step, attacked)


def swap_folder(path: Path) -> None:
    path.parent.rename(path.parent.with_name("stolen"))
    path.parent.mkdir()
    path.touch()


def swap_file(path: Path) -> None:
    """Most file systems would give the new file the inode number of the old one."""
    path.unlink()
    path.touch()


@pytest.mark.parametrize("attack", [swap_folder, swap_file])
@pytest.mark.parametrize("step", ["create", "sync"])
def test_a_backup_fails_if_its_image_is_replaced(
    rack: Rack, monkeypatch: pytest.MonkeyPatch, step: str, attack: Callable[[Path], None]
) -> None:
    rack.add_guest()
    after(monkeypatch, step, attack)
    with pytest.raises(Failed, match="has replaced"):
        rack.n1.call(backups.back_up, "shared", False)
    assert not list(rack.shared.glob("dump/vm-*"))
    assert step == "sync" or not rack.launches


def test_a_clone_is_not_written_to_a_replaced_image(rack: Rack, monkeypatch: pytest.MonkeyPatch) -> None:
    rack.add_guest()
    after(monkeypatch, "create", swap_folder)
    with pytest.raises(Failed, match="has replaced"):
        rack.n1.call(clone.clone, 101, None, True, None)
    assert not rack.launches and not rack.owner(101)


def test_a_backup_does_not_read_an_enlarged_image(rack: Rack, monkeypatch: pytest.MonkeyPatch) -> None:
    rack.add_guest()
    after(monkeypatch, "sync", lambda path: os.truncate(path, 200 << 20))
    with pytest.raises(Failed, match="has enlarged"):
        rack.n1.call(backups.back_up, "shared", False)


def test_a_verification_shows_its_progress_and_ends_although_the_image_grows(rack: Rack) -> None:
    rack.add_guest()
    name = rack.n1.call(backups.back_up, "shared", False)["backup"].partition("/")[2]
    folder = rack.shared / "dump" / name
    os.truncate(folder / "scsi0.qcow2", 2 << 20)
    manifest = json.loads((folder / "backup.json").read_text()) | {"files": {"scsi0": 2 << 20}}
    (folder / "backup.json").write_text(json.dumps(manifest))
    subprocess.run("sha256sum backup.json guest.conf scsi0.qcow2 >SHA256SUMS", shell=True, cwd=folder, check=True)
    shown = []

    def grow(state: str = "") -> None:
        shown.append(state)
        os.truncate(folder / "scsi0.qcow2", 4 << 20)

    storage = Storage("shared", "dir", str(rack.shared), shared=True)
    Archive(rack.n1.host.volumes, storage).verify(parse_backup(storage, name), grow)
    assert len(shown) == 2 and " of 2" in shown[0]


def test_forged_backups_hide_no_other_without_a_warning(rack: Rack, monkeypatch: pytest.MonkeyPatch) -> None:
    for number in range(501):
        (rack.shared / "dump" / Backup(None, 100, number).name).mkdir(parents=True)
    rows = rack.n1.call(backups.list_backups)["backups"]
    assert "only the newest 500" in rack.n1.warnings[0]

    async def collect(*_: object) -> Any:
        return rows, {}

    monkeypatch.setattr(admin, "_collect_backups", collect)
    assert rack.n1.run(admin._find_holders(None, "shared:backup/vm-100-19700101T000000Z", "n2")) == ["n2"]
