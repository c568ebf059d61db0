"""Storages, helpers and guests that are up, but unable to do their work."""

from __future__ import annotations

import ctypes
import os
import signal
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from guests.qemu.paths import write_record
from tests.guests.site import Site, needs_qemu
from tests.harness.waiting import wait_until

pytestmark = [pytest.mark.full, needs_qemu]


@pytest.fixture
def nas(site: Site) -> Iterator[Path]:
    """Yield the directory of the shared storage `nas`, which has 300 MiB."""
    (folder := site.folder / "nas").mkdir(exist_ok=True)
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=300m,mode=755", "nas", folder], check=True)
    site.put("storage.cfg", f"{site.read('storage.cfg')}\nnfs: nas\n\tpath {folder}\n")
    yield folder
    subprocess.run(["umount", "--lazy", "--quiet", folder], check=False)


@contextmanager
def hanging(folder: Path) -> Iterator[None]:
    """Cover a directory with a file system that never answers."""
    with Path("/dev/fuse").open("r+b", buffering=0) as device:
        options = b"fd=%d,rootmode=40000,user_id=0,group_id=0" % device.fileno()
        assert ctypes.CDLL(None).mount(b"hangs", bytes(folder), b"fuse", 0, options) == 0
        try:
            yield
        finally:
            ctypes.CDLL(None).umount2(bytes(folder), 2)  # MNT_DETACH


def children_of(pid: int) -> list[int]:
    return list(map(int, Path(f"/proc/{pid}/task/{pid}/children").read_text().split()))


@pytest.mark.needs("swtpm")
def test_a_tpm_that_has_died_is_reported_and_prevents_a_move(site: Site) -> None:
    vmid = site.add_guest(shared=True)
    site.run("set", vmid, "tpmstate0=shared:1")
    site.run("start", vmid)
    os.kill(children_of(children_of(site.qemu(vmid, 1).pid)[-1])[0], signal.SIGKILL)
    fix = site.wait_problem("guest_without_tpm", guest=vmid)["fix"]
    assert "has lost its TPM" in site.attempt("migrate", vmid, "n2", "--online").fails(6)
    site.wait_counting(vmid)
    for command in fix.split(" && "):
        site.run(*command.split()[2:])
    site.run("migrate", vmid, "n2", "--online")


@pytest.mark.needs("root", "/dev/fuse")
def test_a_hanging_storage_is_reported_and_blocks_neither_its_guest_nor_other_backups(site: Site, nas: Path) -> None:
    vmid = site.start_guest()
    good = site.run("backup", vmid)["backup"]
    with ExitStack() as faults:
        with site.holding(1, "finish") as reached:
            backup = site.begin("backup", vmid, "nas")
            reached()
            faults.enter_context(hanging(nas))
        assert "storage nas is not responding" in backup.fails(1)
        assert "n1" in site.wait_problem("storage_hangs", mentions="storage nas")["text"]
        listed = site.run("backups", vmid)
        assert [row["backup"] for row in listed["backups"]] == [good]
        site.run("stop", vmid)
        site.run("start", vmid)
    wait_until(lambda: not site.report(1).troubles, "the end of the problem")
    site.run("backup", vmid, "nas")


@pytest.mark.needs("root")
def test_a_storage_that_is_not_mounted_does_not_seem_empty(site: Site, nas: Path) -> None:
    subprocess.run(["umount", nas], check=True)
    assert "n1 cannot list nas: storage nas: nothing is mounted" in site.run("backups")["warnings"][0]


@pytest.mark.needs("root")
def test_a_node_that_cannot_write_to_the_disks_is_no_standby(site: Site, nas: Path) -> None:
    vmid = site.add_guest()
    site.run("set", vmid, "scsi0=nas:1M")
    site.run("replicate", vmid, "n2")
    subprocess.run(["mount", "-o", "remount,ro", nas], check=True)
    site.run("set", vmid, "cores=2")  # otherwise, the next check takes a minute
    site.wait_problem("guest_no_standby", guest=vmid, mentions="n2: storage nas is read-only")


@pytest.mark.needs("root")
def test_a_copy_leaves_room_for_the_guests_on_its_storage(site: Site, nas: Path) -> None:
    vmid = site.add_guest(more=os.urandom(1 << 20) * 100)
    for words in (("backup", vmid, "nas"), ("clone", vmid, site.next_vmid(), "--storage", "nas")):
        assert "storage nas is almost full" in site.attempt(*words).fails(1)
        assert not any(path.is_file() for path in nas.rglob("*"))
    (nas / "other").write_bytes(bytes(50 << 20))
    assert "storage nas is almost full" in site.attempt("backup", vmid, "nas").fails(1)


def test_the_rest_of_an_interrupted_backup_is_removed_by_the_next_service(site: Site) -> None:
    vmid = site.add_guest()
    with site.holding(1, "finish") as reached:
        backup = site.begin("backup", vmid, "shared")
        reached()
        site.stop_service(1)
        backup.fails(5)
    site.start_services(1)
    wait_until(lambda: not any(site.folder.glob(f"shared/dump/vm-{vmid}-*")), "the cleanup")


def test_a_storage_that_hangs_in_the_last_moment_does_not_keep_the_guest_paused(site: Site) -> None:
    vmid = site.add_guest()
    site.run("set", vmid, "scsi1=local:1M")
    site.run("start", vmid)
    site.wait_counting(vmid)
    with site.holding(1, "mirrored") as reached:
        backup = site.begin("backup", vmid)
        reached()
        site.paths(1).process(f"{vmid}-to").send(signal.SIGSTOP)
        site.wait_counting(vmid)
    assert "has not written the last blocks within 10 s" in backup.fails(1)
    site.check_runs_only_on(vmid, 1)


def test_the_end_of_a_qemu_is_reported_with_its_node_and_its_last_message(site: Site) -> None:
    vmid = site.add_guest()
    with site.holding(1, "attach") as reached:
        replica = site.begin("replicate", vmid, "n2")
        reached()
        (qemu := site.paths(1).process(f"{vmid}-disks")).send(signal.SIGTERM)
        wait_until(lambda: not qemu.exists(), "its end")
    error = replica.fails(1)
    assert "n1: QEMU" in error and "terminating on signal 15" in error


def test_an_unfinished_volume_on_a_removed_storage_does_not_block_its_guest(site: Site) -> None:
    vmid = site.add_guest()
    write_record(site.paths(1).record(vmid, "draft"), [f"gone:{vmid}/vm-{vmid}-disk-1.qcow2"])
    wait_until(lambda: site.attempt("set", vmid, "cores=2").wait()[0] == 0, "a change")


@pytest.mark.needs("root")
def test_an_error_of_a_file_system_names_its_node(site: Site, nas: Path) -> None:
    subprocess.run(["mount", "-o", "remount,ro", nas], check=True)
    assert site.attempt("backup", site.add_guest(2), "nas").fails(1).startswith(f"n2: {nas}/")
