"""Guests are created, started, watched and stopped, and survive what happens to their node's services."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from guests.config.counter import counter_disk
from guests.config.guest_file import guest_path
from tests.guests.site import Site, needs_qemu
from tests.harness.processes import ROOT
from tests.harness.waiting import wait_until

pytestmark = [pytest.mark.full, needs_qemu]


def test_a_guest_is_created_started_shut_down_and_destroyed(site: Site) -> None:
    """Each command works from any node, and the history names its user."""
    vmid = site.run("create", "--demo", node=1)["id"]
    assert site.run("start", vmid)["changed"] and not site.run("start", vmid)["changed"]
    site.check_runs_only_on(vmid, 1)
    (row,) = site.run("list", node=2)["guests"]
    assert (row["id"], row["name"], row["node"], row["state"]) == (100, "counter", "n1", "running")
    assert "is running" in site.attempt("destroy", vmid, "--yes").fails(6)
    site.run("shutdown", vmid)
    assert site.run("status", vmid)["state"] == "stopped" and site.qemus(vmid) == []
    assert site.read_disk(site.images(vmid, 1) / "vm-100-disk-0.qcow2")[0] == site.counts(vmid)[-1]
    assert "was shut down (by " in site.run("log", vmid)["lines"][-1]
    site.run("destroy", vmid, "--yes")
    assert site.volumes(vmid, 1) == [] and "no guest 100" in site.attempt("status", vmid).fails(7)


def test_r173_the_console_follows_a_guest_and_passes_keys(site: Site) -> None:
    """A console on a third node shows every count across a migration. The key `q` switches this guest off."""
    vmid = site.start_guest(shared=True)
    command = [
        sys.executable,
        "-m",
        "clusterd.cli",
        "--socket",
        site.cluster.lab.socket(3),
        "guest",
        "console",
        str(vmid),
    ]
    with subprocess.Popen(command, cwd=ROOT, stdin=-1, stdout=-1, stderr=-1) as console:
        assert b"on n1" in console.stderr.readline()
        site.run("migrate", vmid, "n2", "--online")
        assert b"on n2" in console.stderr.readline()
        output, errors = console.communicate(b"q", timeout=20)
    assert (console.returncode, errors) == (0, b"[VM %d is off]\n" % vmid)
    shown = list(map(int, output.split()[1:]))
    assert shown == site.counts(vmid)[shown[0] - 1 :]


def test_the_console_outlasts_restarts_and_shows_every_count_once(site: Site) -> None:
    vmid = site.start_guest()
    command = [sys.executable, "-m", "clusterd.cli", "--socket", site.cluster.lab.socket(1), "guest", "console"]
    with subprocess.Popen([*command, str(vmid)], cwd=ROOT, stdin=-1, stdout=-1, stderr=-1) as console:
        assert b"on n1" in console.stderr.readline()
        site.stop_service(1)
        assert b"waiting" in console.stderr.readline()
        site.cluster.kill(1)
        site.boot(1)
        assert b"on n1" in console.stderr.readline()
        output = console.communicate(b"q", timeout=20)[0]
    shown = list(map(int, output.split()[1:]))
    assert (console.returncode, shown) == (0, site.counts(vmid)[shown[0] - 1 :])


def test_a_guest_runs_on_while_its_service_and_its_daemon_restart(site: Site) -> None:
    vmid = site.start_guest()
    process = site.qemu(vmid, 1)
    assert site.stop_service(1, signal.SIGTERM) == 0
    assert site.run("status", vmid)["state"] is None
    assert "clusterd-guests is not running on n1" in site.attempt("stop", vmid).fails(1)
    assert "n1" in site.wait_problem("guests_service_down", mentions=f"VM {vmid}")["text"]
    site.start_services(1)
    site.stop_service(1)
    site.cluster.kill(1)
    site.boot(1)
    site.cluster.wait_complete()
    site.check_runs_only_on(vmid, 1)
    assert site.qemu(vmid, 1) == process
    site.run("migrate", vmid, "n2", "--online")
    site.check_runs_only_on(vmid, 2)


def test_without_quorum_guests_run_on_and_nothing_starts_or_moves(site: Site) -> None:
    running, stopped = site.start_guest(), site.add_guest()
    site.run("status", stopped, node=1)  # its file was written on n3, and must reach n1 before the cut
    site.cluster.cut("1", "2,3")
    site.cluster.wait_ring(1)
    site.attempt("start", stopped, node=1).fails(4)
    site.attempt("migrate", running, "n2", "--online", node=1).fails(4)
    site.wait_counting(running)
    assert site.run("status", running, node=1)["state"] == "running"
    site.run("stop", running, node=1)
    assert site.qemus(running) == site.qemus(stopped) == []


def test_a_crash_of_qemu_is_reported_until_the_next_start(site: Site) -> None:
    vmid = site.start_guest()
    site.kill_qemu(vmid, 1)
    assert site.wait_problem("guest_crashed", guest=vmid)["severity"] == "error"
    assert "has crashed or was killed" in site.run("log", vmid)["lines"][-1]
    site.run("start", vmid)
    assert site.report(1).troubles == []


def test_reset_and_stop(site: Site) -> None:
    """After a reset, the guest boots again in the same QEMU."""
    vmid = site.start_guest()
    process, disk = site.qemu(vmid, 1), site.images(vmid, 1) / f"vm-{vmid}-disk-0.raw"
    with disk.open("r+b") as file:  # the next boot prints `x` instead of digits
        file.seek(counter_disk().index(bytes.fromhex("80c230")))
        file.write(bytes.fromhex("b27890"))
    site.run("reset", vmid)
    wait_until(lambda: b"xx" in site.paths(1).console(vmid).read_bytes(), "a new boot")
    assert site.qemu(vmid, 1) == process
    assert site.run("stop", vmid)["changed"] and site.qemus(vmid) == []


def test_a_guest_that_ignores_its_power_button(site: Site) -> None:
    vmid = site.add_guest()
    deaf = counter_disk().replace(bytes.fromhex("f6c401"), bytes.fromhex("f6c400"))  # tests no bit of the ACPI status
    (site.images(vmid, 1) / f"vm-{vmid}-disk-0.raw").write_bytes(deaf)
    site.run("start", vmid)
    site.wait_counting(vmid)
    assert "still running after 0.2 s" in site.attempt("shutdown", vmid, "--timeout", 0.2).fails(124)
    site.run("shutdown", vmid, "--timeout", 0.2, "--force")
    assert site.qemus(vmid) == []


def test_a_guest_whose_file_has_gone_is_ended(site: Site) -> None:
    """One whose file is missing for a moment, as with some editors, is not."""
    moved, removed, edited = (site.start_guest() for _ in range(3))
    text = site.read(guest_path("n1", edited))
    with site.cluster.client(3) as client:
        client.mkdir("nodes/n2/qemu-server", parents=True)
        client.move(guest_path("n1", moved), guest_path("n2", moved))
        client.remove(guest_path("n1", edited))
        client.remove(guest_path("n1", removed))
        wait_until(lambda: len(site.report(1).troubles) == 2, "two warnings")
        client.put(guest_path("n1", edited), text.encode())
    wait_until(lambda: site.qemus(moved) == site.qemus(removed) == [], "their end")
    site.check_runs_only_on(edited, 1)


@pytest.mark.parametrize(
    "keys",
    [
        {
            "machine": "q35",
            "scsihw": "virtio-scsi-single",
            "agent": 1,
            "vga": "std",
            "bus": "scsi1",
            "ide2": "none,media=cdrom",
        },
        {"machine": "pc-i440fx-7.0+pve0", "sockets": 2, "numa": 1, "cpu": "x86-64-v2-AES", "bus": "sata0"},
        {"ostype": "win10", "smbios1": "base64=1,product=YSxi", "cpu": "host", "bus": "virtio1", "serial1": "socket"},
        {"bus": "scsi0", "vmgenid": "8a2c5b9e-1d34-4c57-9f0a-6b7c8d9e0f12", "scsi1": "none,media=cdrom"},
    ],
    ids=lambda keys: keys["bus"],
)
def test_the_hardware_of_proxmox_files_boots_and_migrates(site: Site, keys: dict[str, object]) -> None:
    vmid = site.add_guest(**{key: value for key, value in keys.items() if key != "bus"})
    path = guest_path("n1", vmid)
    site.put(path, site.read(path).replace("ide0:", f"{keys['bus']}:").replace(".raw", ".raw,iothread=1"))
    assert site.run("start", vmid)["warnings"] == ["not applied: iothread of sata0"] * (keys["bus"] == "sata0")
    site.wait_counting(vmid)
    site.run("migrate", vmid, "n2", "--online")
    site.check_runs_only_on(vmid, 2)


def test_a_file_that_cannot_work_is_refused_with_its_key(site: Site) -> None:
    assert "hostpci0: passthrough is not supported" in site.attempt("start", site.add_guest(hostpci0="01:00")).fails(2)
    assert "machine: this host's QEMU lacks" in site.attempt("start", site.add_guest(machine="pc-q35-99.0")).fails(2)
    assert "no-such-cpu" in site.attempt("start", site.add_guest(cpu="no-such-cpu")).fails(1)
    assert "lock: backup" in site.attempt("start", site.add_guest(lock="backup")).fails(6)


def test_an_image_is_imported_unless_it_refers_to_other_files(site: Site, tmp_path: Path) -> None:
    (tmp_path / "base.raw").write_bytes(counter_disk() + b"more")
    linked = [
        "qemu-img",
        "create",
        "-q",
        "-f",
        "qcow2",
        "-F",
        "raw",
        "-b",
        tmp_path / "base.raw",
        tmp_path / "top.qcow2",
    ]
    subprocess.run(linked, check=True)
    assert "refers to other files" in site.attempt("create", "--import", tmp_path / "top.qcow2").fails(2)
    vmid = site.run("create", "--import", tmp_path / "base.raw", "--disk", "shared:3M", "--disk", "local:1")["id"]
    assert site.read_disk(site.images(vmid, None) / f"vm-{vmid}-disk-0.qcow2")[1] == b"more".ljust(2 << 20, b"\0")
    assert site.volumes(vmid, 3) == [f"vm-{vmid}-disk-1.qcow2"]
    site.run("destroy", vmid, "--yes")


def test_r242_simultaneous_commands_get_different_numbers(site: Site) -> None:
    commands = [site.begin(word, node=node) for node in (1, 2, 3) for word in ("next-id", "create")]
    assert sorted(command.succeeds()["id"] for command in commands) == list(range(100, 106))
    reserved = int(site.read("reserved-ids").split()[0])
    assert site.run("create", reserved)["id"] == reserved
    assert f"{reserved} already exists" in site.attempt("create", reserved, node=1).fails(6)


def test_r246_the_range_of_numbers_is_not_a_limit(site: Site) -> None:
    site.put("datacenter.cfg", "next-id: lower=7000,upper=7002\n")
    assert [site.run("next-id", "--dry-run")["id"], site.run("create")["id"], site.run("next-id")["id"]] == [
        7000,
        7000,
        7001,
    ]
    assert "from 7000 to 7001" in site.attempt("create").fails(9)
    assert site.run("create", 200)["id"] == 200


def test_qm_has_the_words_of_proxmox(site: Site) -> None:
    def qm(line: str) -> tuple[int, str]:
        environment = {**os.environ, "CLUSTERD_SOCKET": site.cluster.lab.socket(1)}
        command = [sys.executable, "-m", "guests.cli.qm", *line.split()]
        done = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False)
        return done.returncode, done.stdout + done.stderr

    assert qm("create 106 --name web --memory 64 --scsi0 shared:1 --onboot 1")[0] == 0
    assert qm("list")[1].split() == ["VMID", "NAME", "STATUS", "MEM(MB)", "106", "web", "stopped", "64"]
    assert "onboot: 1\n" in qm("config 106")[1] and qm("status 106") == (0, "status: stopped\n")
    site.put(guest_path("n1", 106), site.read(guest_path("n1", 106)) + "kvm: 0\n")  # this host may have none
    assert qm("migrate 106 n2 --with-local-disks")[0] == 0 and qm("list") == (0, "")
    assert qm("destroy 106")[0] == 0
    assert qm("start 106") == (255, "there is no guest 106 (run `clusterctl guest list`)\n")
    assert qm("migrate 106")[1] == "400 not enough arguments\nqm migrate <vmid> <target> [OPTIONS]\n"


def test_we_stand_back_where_proxmox_manages_the_guests(site: Site) -> None:
    """Its pvestatd runs on one node. Neither a command nor a boot starts a guest on any node."""
    vmid = site.add_guest(onboot=1)
    with site.cluster.client(2) as client:
        client.set_value("kv/version-info", b"{}")
        site.kill_node(1)
        site.cluster.start(1)
        site.cluster.wait_complete()
        site.start_services(1, wait=False)
        wait_until(lambda: "not managing guests" in (site.folder / "n1/services.log").read_text(), "the service")
        assert "Proxmox VE runs on n2" in site.attempt("start", vmid).fails(6)
        assert site.qemus(vmid) == []
        client.set_value("kv/version-info", b"")
    site.wait_counting(vmid)


def test_a_repeated_command_changes_nothing(site: Site) -> None:
    vmid = site.add_guest(shared=True, direct=True)
    for command in (
        site.attempt("start", vmid),
        site.attempt("migrate", vmid, "n2", "--online"),
        site.ha("add", vmid),
        site.ha("remove", vmid),
        site.attempt("shutdown", vmid),
        site.attempt("stop", vmid),
    ):
        command.succeeds()
        before = site.cluster.wait_equal()
        command.succeeds()  # runs it again
        assert site.cluster.wait_equal() == before, command.words
