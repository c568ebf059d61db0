"""Guests are changed, cloned, backed up and restored by commands, in clusterctl's words and in those of qm."""

from __future__ import annotations

import fcntl
import io
import os
import shlex
import signal
import subprocess
from contextlib import redirect_stderr, redirect_stdout
from pathlib import Path
from unittest.mock import patch

import pytest

from clusterd.cli.pvecm.__main__ import main
from clusterd.paths import backup_plan_path
from guests.cli.qm import COMMANDS
from guests.config.backup_plan import BackupPlan
from guests.config.counter import counter_disk
from guests.config.editing import list_identities
from guests.config.guest_file import guest_path
from guests.qemu.starter import execute_once
from tests.guests.site import Site, needs_qemu
from tests.guests.test_ha_and_replication import lose
from tests.harness.waiting import wait_until

pytestmark = [pytest.mark.full, needs_qemu]


@pytest.fixture
def image(tmp_path: Path) -> Path:
    (path := tmp_path / "counter.img").write_bytes(counter_disk())
    return path


def keys_of(site: Site, vmid: int) -> dict[str, str]:
    return site.run("status", vmid)["config"]


def qm(site: Site, line: str, status: int = 0) -> str:
    with (
        patch.dict(os.environ, CLUSTERD_SOCKET=site.cluster.lab.socket(1)),
        redirect_stdout(io.StringIO()) as printed,
        redirect_stderr(printed),
    ):
        assert main(shlex.split(line), COMMANDS) == status, printed.getvalue()
    return printed.getvalue()


@pytest.mark.needs("genisoimage", "openssl")
def test_the_usual_sequence_for_a_cloud_image(site: Site, image: Path, tmp_path: Path) -> None:
    (key := tmp_path / "id.pub").write_text("ssh-ed25519 AAAAC3Nz anna@example\n")
    qm(site, "create 9000 --name base --memory 32 --kvm 0 --scsihw virtio-scsi-pci")
    qm(site, f"set 9000 --scsi0 local:0,import-from={image}")
    qm(site, f"importdisk 9000 {image} local")
    qm(site, "set 9000 --scsi1 local:9000/vm-9000-disk-1.raw --ide2 local:cloudinit --boot order=scsi0")
    qm(site, "set 9000 --serial0 socket --vga serial0")
    qm(site, f"set 9000 --ciuser anna --cipassword secret --sshkeys {key} --ipconfig0 ip=dhcp")
    qm(site, "resize 9000 scsi0 +1G")
    qm(site, "template 9000")
    qm(site, "clone 9000 123 --name web")
    qm(site, "start 123")
    site.check_runs_only_on(123, 1)
    keys = keys_of(site, 123)
    assert keys["scsi0"] == "local:9000/vm-9000-disk-0.qcow2/123/vm-123-disk-0.qcow2,size=1025M"
    assert keys["ide2"] == "local:123/vm-123-cloudinit.qcow2,media=cdrom" and keys["cipassword"] == "*" * 10
    assert " $6$" in site.read("priv/cipassword/123") and "$6$" not in site.read(guest_path("n1", 123))
    assert not {"template", "unused0"} & keys.keys() and "$6$" not in qm(site, "config 123")


@pytest.mark.needs("genisoimage", "openssl")
def test_the_password_of_a_running_vm_is_hidden_and_replaced(site: Site) -> None:
    plain = "$ecret$pa$$word"
    vmid = site.start_guest(shared=True, ide2="shared:cloudinit,media=cdrom", cipassword=plain)
    assert plain not in str(site.run("status", vmid))
    assert site.wait_problem("guest_password_exposed")["fix"] == "clusterctl guest hide-passwords"

    assert site.run("hide-passwords")["guests"] == [vmid]
    assert plain not in site.read(guest_path("n1", vmid))
    assert not site.run("hide-passwords")["changed"]

    assert site.run("set", vmid, f"cipassword={plain}")["pending"] == ["cipassword"]
    assert " $6$" in site.read(f"priv/cipassword/{vmid}")
    site.run("migrate", vmid, "n2", "--online")
    site.check_runs_only_on(vmid, 2)


@pytest.mark.needs("genisoimage")
def test_other_lines_of_common_guides(site: Site, image: Path, tmp_path: Path) -> None:
    (key := tmp_path / "id.pub").write_text("ssh-ed25519 AAAAC3Nz anna@example\n")
    qm(site, "create 8000 --memory 32 --core 1 --socket 1 --kvm 0 --serial0 socket --agent enabled=1")
    assert "No such file" in qm(site, f"create 8001 --scsi0 local:0,import-from={tmp_path}/missing", 255)
    qm(site, f"disk import 8000 {image} local")
    assert "such as local:8000/vm-8000-disk-0.raw" in qm(site, "set 8000 --ide0 local:vm-8000-disk-0", 255)
    assert "expected 0 or 1" in qm(site, "set 8000 --protection enabled=1", 255)
    assert "no drive for cloud-init" in qm(site, "cloudinit update 8000", 255)
    assert "cannot boot from ide0" in site.run("set", 8000, "boot=order=ide0")["warnings"][0]
    qm(site, "set 8000 --ide0 local:8000/vm-8000-disk-0.raw --boot c --bootdisk ide0 --ide2 local:cloudinit")
    qm(site, f"set 8000 --sshkey {key}")
    qm(site, "cloudinit update 8000")
    qm(site, "clone 8000 135 --full true")
    assert "is not running" in qm(site, "reboot 135", 255)
    qm(site, "start 135")
    site.wait_counting(135)
    before = site.qemu(135, 1)
    qm(site, "reboot 135")
    assert site.qemu(135, 1) not in (None, before)


def test_a_template_stays_as_it_is_while_clones_are_linked_to_it(site: Site) -> None:
    base = site.add_guest(form="qcow2", smbios1="uuid=00000000-0000-0000-0000-000000000001")
    site.run("template", base)
    linked, full = (site.run("clone", base, site.next_vmid(), *more)["id"] for more in ((), ("--full",)))
    assert not list_identities(keys_of(site, base)) & list_identities(keys_of(site, linked))
    for words in (("set", "template=0"), ("destroy", "--yes"), ("resize", "ide0", "1G"), ("migrate", "n2")):
        assert f"linked clones (VM {linked})" in site.attempt(words[0], base, *words[1:]).fails(6)
    site.put(guest_path("n1", base), site.read(guest_path("n1", base)).replace("template: 1\n", ""))
    assert "cannot be started" in site.attempt("start", base).fails(6)
    site.run("start", linked)
    site.wait_counting(linked)
    site.run("migrate", linked, "n2", "--online")  # which makes it independent
    site.run("destroy", base, "--yes")
    site.check_runs_only_on(linked, 2)
    for vmid in (linked, full):
        site.run("stop", vmid)
        site.run("start", vmid)
        site.wait_counting(vmid)


def test_a_lock_on_a_template_stops_no_clone_and_no_copy(site: Site) -> None:
    """The QEMU of any linked clone can take this lock."""
    base = site.add_guest(form="qcow2")
    site.run("template", base)
    linked = site.run("clone", base, site.next_vmid())["id"]
    name = f"vm-{base}-disk-0.qcow2"
    with (site.images(base, 1) / name).open("rb") as image:
        fcntl.lockf(image, fcntl.LOCK_SH, 200, 100)
        site.run("backup", linked)
        site.run("start", linked)
        site.run("backup", base)
        site.run("clone", base, site.next_vmid(), "--full")
        site.run("set", linked, f"scsi1=local:0,import-from=local:{base}/{name}")


def test_a_linked_clone_is_replicated_moved_back_and_forth_and_taken(site: Site) -> None:
    base = site.add_guest(form="qcow2", more=(data := os.urandom(1 << 20)))
    site.run("template", base)
    site.run("start", vmid := site.run("clone", base, site.next_vmid())["id"])
    site.wait_counting(vmid)
    site.run("replicate", vmid, "n2", "--every", "1d")
    site.run("migrate", vmid, "n2", "--online")
    site.run("replicate", vmid, "n1")
    assert any("keeps the old disks" in one for one in site.run("migrate", vmid, "n1", "--online")["steps"])
    site.run("destroy", base, "--yes")
    site.check_runs_only_on(vmid, 1)
    site.run("replicate", vmid, "n2")
    lose(site)
    site.run("recover", vmid, "--from", "n1", "--yes", "--use-replica")
    assert site.read_disk(site.images(vmid, 2) / f"vm-{vmid}-disk-0.qcow2")[1] == data
    site.run("start", vmid)
    site.wait_counting(vmid)


def test_a_drain_moves_a_template_after_its_linked_clones(site: Site) -> None:
    site.run("template", vmid := site.add_guest())
    clone = site.run("clone", vmid, site.next_vmid())["id"]
    site.run("drain", "n1")
    assert "n1" not in (site.owner(vmid), site.owner(clone))


def test_changes_of_a_running_guest_are_pending_except_for_ejecting(site: Site) -> None:
    (cd := site.folder / "n1/guests/storage/local/template/iso/install.iso").parent.mkdir(parents=True, exist_ok=True)
    cd.write_bytes(bytes(1 << 20))
    vmid = site.start_guest(shared=True, ide2="local:iso/install.iso,media=cdrom")
    assert site.run("set", vmid, "memory=64", "onboot=1")["pending"] == ["memory"]
    wait_until(lambda: site.run("status", vmid)["pending"] == ["memory"], "the report")
    assert "ide2: the volume" in site.attempt("migrate", vmid, "n2", "--online").fails(1)
    assert site.run("eject", vmid)["pending"] == ["memory"]
    site.run("migrate", vmid, "n2", "--online")
    site.check_runs_only_on(vmid, 2)


def test_a_removed_disk_stays_until_it_is_removed_again(site: Site) -> None:
    vmid = site.start_guest()
    volume = f"local:{vmid}/vm-{vmid}-disk-0.raw"
    assert site.run("set", vmid, "--delete", "ide0")["keys"] == {"ide0": None, "unused0": volume}
    assert "until its next start" in site.attempt("set", vmid, "--delete", "unused0", "--yes").fails(6)
    site.run("stop", vmid)
    assert site.run("set", vmid, f"scsi0={volume}")["keys"] == {"scsi0": volume, "unused0": None}
    site.run("set", vmid, "--delete", "scsi0")
    assert site.volumes(vmid, 1)
    site.run("set", vmid, "--delete", "unused0", "--yes")
    assert site.volumes(vmid, 1) == []


@pytest.mark.parametrize(
    ("setting", "reason"),
    [
        ("Cores=2", "is not a key"),
        ("cores=many", "cores: expected a whole number"),
        ("hostpci0=01:00", "passthrough is not supported"),
        ("scsi1=local:1/vm-1-disk-0.raw", "does not belong to"),
        ("scsi1=nowhere:1", "there is no such storage"),
        ("scsi1=local:0,import-from=local:import/none.qcow2", "does not exist"),
        ("name=a\nargs: -drive", "line break"),
    ],
)
def test_a_wrong_setting_changes_nothing(site: Site, setting: str, reason: str) -> None:
    vmid = site.add_guest()
    before = keys_of(site, vmid), site.volumes(vmid, 1)
    assert reason in site.attempt("set", vmid, "scsi0=local:1M", setting).wait()[1]["error"]["message"]
    assert (keys_of(site, vmid), site.volumes(vmid, 1)) == before


def test_a_container_and_a_volume_of_ceph_are_refused_by_name(site: Site) -> None:
    site.put(f"nodes/n1/lxc/{(vmid := site.next_vmid())}.conf", "arch: amd64\n")
    assert "is a container" in site.attempt("start", vmid).fails(7)
    with site.cluster.client(3) as client:
        client.remove(f"nodes/n1/lxc/{vmid}.conf")
    site.put("storage.cfg", f"{site.read('storage.cfg')}\nrbd: ceph\n\tpool rbd\n")
    assert "the type rbd is not supported" in site.attempt("set", site.add_guest(), "scsi0=ceph:1").fails(2)


def test_an_uploaded_image_is_imported_unless_it_names_another_file(site: Site, image: Path) -> None:
    (folder := site.folder / "shared/import").mkdir(exist_ok=True)
    subprocess.run(["qemu-img", "convert", "-O", "vmdk", image, folder / "good.vmdk"], check=True)
    subprocess.run(["qemu-img", "create", "-qf", "qcow2", "-F", "raw", "-b", image, folder / "bad.qcow2"], check=True)
    vmid = site.add_guest(2)
    assert "refers to other files" in site.attempt("import", vmid, "shared:import/bad.qcow2", "local").fails(2)
    site.run("import", vmid, "shared:import/good.vmdk", "local", "--as", "ide0")
    site.run("start", vmid)
    site.check_runs_only_on(vmid, 2)


@pytest.mark.parametrize("form", ["raw", "qcow2"])
def test_a_disk_grows_and_never_shrinks(site: Site, form: str) -> None:
    vmid = site.add_guest(form=form)
    assert site.run("resize", vmid, "ide0", "+1M")["bytes"] == 2 << 20
    assert not site.run("resize", vmid, "ide0", "2M")["changed"]
    assert "can only grow" in site.attempt("resize", vmid, "ide0", "1M").fails(2)
    assert len(site.read_disk(site.images(vmid, 1) / f"vm-{vmid}-disk-0.{form}")[1]) == 1 << 20


@pytest.mark.parametrize("form", ["raw", "qcow2"])
def test_a_disk_grows_while_its_guest_runs(site: Site, form: str) -> None:
    """The larger second disk spares raising QEMU's limit for files, which needs a capability."""
    vmid = site.add_guest(form=form)
    site.run("set", vmid, "ide1=local:64M,cache=writeback")
    site.run("start", vmid)
    site.run("resize", vmid, "ide0", "+1M")
    assert site.run("status", vmid)["pending"] == []
    site.run("migrate", vmid, "n2", "--online")
    site.check_runs_only_on(vmid, 2)
    site.run("stop", vmid)
    assert len(site.read_disk(site.images(vmid, 2) / f"vm-{vmid}-disk-0.{form}")[1]) == 1 << 20


def test_a_crash_during_a_clone_leaves_nothing(site: Site) -> None:
    vmid, new = site.start_guest(), site.next_vmid()
    with site.holding(1, "finish") as reached:
        cloning = site.begin("clone", vmid, new)
        reached()
        site.stop_service(1)
        cloning.fails(5)
    site.start_services(1)
    wait_until(lambda: not site.paths(1).record(new, "draft").exists(), "the cleanup")
    assert site.volumes(new, 1) == [] and "no guest" in site.attempt("status", new).fails(7)
    site.check_runs_only_on(vmid, 1)


def test_a_backup_opens_with_standard_tools_and_is_restored_beside_its_original(site: Site) -> None:
    vmid = site.start_guest(more=(data := os.urandom(1 << 20)), smbios1="uuid=00000000-0000-0000-0000-000000000001")
    name = site.run("backup", vmid)["backup"]
    site.check_runs_only_on(vmid, 1)
    folder = site.folder / "n1/guests/storage/local/dump" / name.partition("/")[2]
    subprocess.run(["sha256sum", "--quiet", "-c", "SHA256SUMS"], cwd=folder, check=True)
    count, rest = site.read_disk(folder / "ide0.qcow2")
    assert count and rest == data
    assert [(row["backup"], row["nodes"]) for row in site.run("backups", vmid)["backups"]] == [(name, ["n1"])]
    assert "already exists" in site.attempt("restore", name, vmid).fails(6)
    new = site.run("restore", name, site.next_vmid(), "--on", "n2")["id"]
    assert not list_identities(keys_of(site, vmid)) & list_identities(keys_of(site, new))
    assert site.read_disk(site.images(new, 2) / f"vm-{new}-disk-0.qcow2") == (count, data)


@pytest.mark.parametrize("damage", ["flip", "cut", "configuration"])
def test_a_damaged_backup_is_refused(site: Site, damage: str) -> None:
    name, new = site.run("backup", site.add_guest(), "shared")["backup"], site.next_vmid()
    path = (
        site.folder
        / "shared/dump"
        / name.partition("/")[2]
        / ("guest.conf" if damage == "configuration" else "ide0.qcow2")
    )
    path.write_bytes(path.read_bytes()[:-1] + (b"" if damage == "cut" else b"\x01"))
    assert "damaged" in site.attempt("restore", name, new).fails(1)
    assert "no guest" in site.attempt("status", new).fails(7)


def test_a_schedule_keeps_the_newest_backups_and_those_made_by_hand(site: Site) -> None:
    vmid = site.add_guest()

    def names() -> list[str]:
        return [row["backup"] for row in site.run("backups", vmid)["backups"]]

    by_hand = site.run("backup", vmid, "shared")["backup"]
    first = wait_until(
        lambda: site.attempt("backup", vmid, "shared", "--every", "2s", "--keep", 2).wait()[1].get("backup")
    )
    wait_until(lambda: first not in names(), "the expiry of the first one", 60)
    site.run("backup", vmid, "--remove")
    wait_until(lambda: len(names()) == 3, "two scheduled backups")
    assert names()[0] == by_hand


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL])
def test_a_scheduled_backup_is_repeated_after_a_restart_of_the_service(site: Site, number: int) -> None:
    site.run("set", vmid := site.add_guest(), "ide1=local:1M")
    site.run("start", vmid)
    with site.holding(1, "finish") as reached:  # with two disks, the guest is paused there
        site.put(backup_plan_path(vmid), BackupPlan("shared", 86400).text)
        reached()
        site.stop_service(1, number)
    assert number == signal.SIGKILL or execute_once(site.paths(1).run / str(vmid), "query-status")["running"]
    site.start_services(1)
    (backup,) = wait_until(lambda: site.run("backups", vmid)["backups"], "the backup")
    assert backup["bytes"] and not list(site.folder.glob(f"shared/dump/vm-{vmid}-*.partial"))
    site.check_runs_only_on(vmid, 1)


def test_a_move_of_a_stopped_guest_to_its_copy_sends_only_changes(site: Site) -> None:
    vmid = site.start_guest(form="qcow2", more=(data := os.urandom(8 << 20)))
    site.run("replicate", vmid, "n2", "--every", "1d")
    site.wait_counting(vmid)
    site.run("shutdown", vmid)
    assert any("changed blocks of ide0" in one and "KiB" in one for one in site.run("migrate", vmid, "n2")["steps"])
    assert site.read_disk(site.images(vmid, 2) / f"vm-{vmid}-disk-0.qcow2") == (site.counts(vmid)[-1], data)


def test_a_guest_that_cannot_boot_is_reported_and_its_console_says_why(site: Site) -> None:
    vmid, good = site.add_guest(vga="serial0"), site.start_guest()
    (site.images(vmid, 1) / f"vm-{vmid}-disk-0.raw").write_bytes(bytes(1 << 20))
    site.run("start", vmid)
    assert site.wait_problem("guest_not_booted", guest=vmid)["fix"] == f"clusterctl guest console {vmid}"
    wait_until(lambda: b"No bootable device" in site.paths(1).console(vmid).read_bytes(), "the firmware's message")
    assert not any(one.guest == good for one in site.report(1).troubles)
