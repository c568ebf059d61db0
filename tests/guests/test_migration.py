"""Guests migrate, with and without their disks and their memory."""

from __future__ import annotations

import itertools
import os
import re
import select
import signal
import socket
import subprocess
from contextlib import ExitStack
from pathlib import Path

import pytest

from guests.config.guest_file import guest_path
from tests.guests.site import Site, needs_qemu
from tests.guests.wiretap import needs_root, wiretap
from tests.harness.waiting import wait_until

pytestmark = [pytest.mark.full, needs_qemu]
SECRET = b"a secret on the disk. " * 512 * 8


@pytest.mark.system
def test_r247_a_running_guest_moves_with_its_local_disks(site: Site) -> None:
    """Both disks arrive intact, the old ones are removed, and no count is missing."""
    content = os.urandom(2 << 20)
    vmid = site.add_guest(form="qcow2", direct=True, more=content)
    (site.images(vmid, 1) / "data.raw").write_bytes(content)
    site.put(path := guest_path("n1", vmid), site.read(path) + f"virtio1: local:{vmid}/data.raw\n")
    site.run("start", vmid)
    site.wait_counting(vmid)
    for node in (2, 1):
        moved = site.run("migrate", vmid, f"n{node}", "--online")
        assert moved["online"] and moved["pause_s"] > 0 and len(moved["disks"]) == 2
        site.check_runs_only_on(vmid, node)
        assert site.volumes(vmid, 3 - node) == []
    site.run("shutdown", vmid)
    assert site.read_disk(site.images(vmid, 1) / f"vm-{vmid}-disk-0.qcow2") == (site.counts(vmid)[-1], content)
    assert (site.images(vmid, 1) / "data.raw").read_bytes() == content
    assert not list(site.folder.glob("n?/guests/run/*/keys/*"))


@pytest.mark.parametrize("shared", [True, False], ids=["shared", "local"])
def test_r248_a_stopped_guest_moves_and_continues(site: Site, shared: bool) -> None:
    vmid = site.start_guest(shared=shared)
    assert "add --online" in site.attempt("migrate", vmid, "n2").fails(2)
    site.run("shutdown", vmid)
    assert not site.run("migrate", vmid, "n2")["online"]
    assert site.volumes(vmid, 1) == [] and site.qemus(vmid) == []
    site.run("start", vmid)
    site.check_runs_only_on(vmid, 2)


@needs_root
def test_r249_memory_is_encrypted_unless_the_type_is_insecure(site: Site) -> None:
    """The wire shows the guest's program only if it is insecure, and never the content of its disk."""
    vmid = site.start_guest(more=SECRET)
    program = bytes.fromhex("66ff060080b80043")
    for node, options, in_plain in ((2, (), False), (1, ("--type", "insecure"), True)):
        with wiretap(site.cluster.lab.base) as wire:
            site.run("migrate", vmid, f"n{node}", "--online", *options)
        assert len(wire.data) > 1 << 19
        assert (program in wire.data, SECRET[:44] in wire.data) == (in_plain, False)
        site.check_runs_only_on(vmid, node)


@needs_root
def test_r253_the_network_is_that_of_the_cluster_of_the_file_or_of_the_command(site: Site) -> None:
    vmid, base = site.start_guest(), site.cluster.lab.base
    for node, option, given, link in ((2, "", "", 0), (1, 3, "", 3), (2, 3, f"--network=127.{base}.4.0/24", 4)):
        site.put("datacenter.cfg", f"migration: secure,network=127.{base}.{option}.0/24\n" if option else "")
        with wiretap(base) as wire:
            site.run("migrate", vmid, f"n{node}", "--online", *filter(None, [given]))
        assert wire.addresses == {f"127.{base}.{link}.1", f"127.{base}.{link}.2"}
    assert "n2 has no address in 10.9.0.0/16" in site.attempt(
        "migrate", vmid, "n1", "--online", "--network=10.9.0.0/16"
    ).fails(1)
    site.check_runs_only_on(vmid, 2)


def test_r175_a_node_is_drained_with_several_migrations_at_once(site: Site) -> None:
    """A guest that cannot move stays, and does not stop the others."""
    running = [site.start_guest(shared=shared) for shared in (True, False)]
    stopped, stuck = site.add_guest(), site.add_guest(unused0="local:1/old.raw")
    with site.holding(2, "commit") as reached:
        draining = site.begin("drain", "n1", "--to", "n2")
        reached()
        wait_until(lambda: [site.state(vmid, 2) for vmid in running] == ["arriving"] * 2, "two at once")
    status, answer = draining.wait()
    assert (status, [row["node"] for row in answer["guests"]]) == (1, ["n2", "n2", "n2", None])
    assert "unused0" in answer["guests"][-1]["error"]["message"]
    for vmid in running:
        site.check_runs_only_on(vmid, 2)
    assert (site.owner(stopped), site.owner(stuck)) == ("n2", "n1")
    assert all(row["node"] in ("n1", "n3") for row in site.run("drain", "n2", "--dry-run")["guests"])


def test_a_busy_guest_gets_a_longer_pause_up_to_the_limit(site: Site) -> None:
    """At 2 MiB/s, the 512 KiB that it changes all the time need a quarter of a second.

    It takes several rounds, so it also shows that QEMU misses no change (guests/qemu/command_line.py, _UNALIGNED).
    """
    vmid = site.start_guest(shared=True, dirty=128)
    moving = site.begin("migrate", vmid, "n2", "--online", "--bwlimit", 2048, "--max-pause", 0.01)
    assert re.search(r"too fast for a pause of 0.01 s; VM \d+ continues to run on n1", moving.fails(1))
    site.check_runs_only_on(vmid, 1)
    site.run("migrate", vmid, "n2", "--online", "--bwlimit", 2048)
    site.check_runs_only_on(vmid, 2)


def test_progress_is_shown_and_ctrl_c_aborts(site: Site) -> None:
    vmid = site.start_guest(more=os.urandom(8 << 20))
    moving = site.begin("migrate", vmid, "n2", "--online", "--bwlimit", 512)
    wait_until(lambda: (state := site.report(1).guests[vmid]).detail.endswith(" sent") and state.peer, "progress")
    row = site.run("status", vmid)
    assert (row["state"], row["peer"]) == ("moving", "n2")
    assert "migrating to n2" in site.attempt("migrate", vmid, "n3", "--online").fails(6)
    moving.process.send_signal(signal.SIGINT)
    assert "aborted on request" in moving.fails(1)
    site.check_runs_only_on(vmid, 1)
    wait_until(lambda: site.volumes(vmid, 2) == [], "no leftovers")


@needs_root
def test_strangers_and_other_programs_on_the_source_get_no_answer(site: Site) -> None:
    """They stay silent on both ports throughout the migration."""
    vmid, base = site.start_guest(), site.cluster.lab.base
    with ExitStack() as opened:
        strangers = [opened.enter_context(socket.socket()) for _ in range(4)]
        with site.holding(1, "attach") as reached:
            moving = site.begin("migrate", vmid, "n2", "--online")
            reached()
            for stranger, (node, port) in zip(strangers, itertools.product((1, 3), (60000, 60001)), strict=True):
                stranger.bind((f"127.{base}.0.{node}", 0))
                stranger.setblocking(False)
                stranger.connect_ex((f"127.{base}.0.2", port))
            for refused in select.select([], strangers, [], 0.1)[1]:  # the port for memory may be closed already
                assert refused.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
        moving.succeeds()
    site.check_runs_only_on(vmid, 2)


def test_a_wrong_key_is_refused_even_without_the_packet_filter(site: Site, tmp_path: Path) -> None:
    """The migration is not disturbed."""
    vmid, network = site.start_guest(), f"127.{site.cluster.lab.base}.0"
    (tmp_path / "keys.psk").write_text(f"guest:{'00' * 32}\n")
    key = ["--object", f"tls-creds-psk,id=k,dir={tmp_path},username=guest,endpoint=client"]
    with site.holding(2, "filter"), site.holding(1, "attach") as reached:
        moving = site.begin("migrate", vmid, "n2", "--online", "--type", "insecure")
        reached()
        export = "driver=nbd,server.type=fd,server.str=0,export=ide0"
        for words, reason in (([export], "TLS"), ([f"{export},tls-creds=k", *key], "handshake failed")):
            with socket.create_connection((f"{network}.2", 60000), source_address=(f"{network}.1", 0)) as connection:
                command = ["qemu-img", "info", "--image-opts", *words]
                done = subprocess.run(command, stdin=connection, capture_output=True, text=True, check=False)
            assert done.returncode and reason in done.stderr
    moving.succeeds()
    site.check_runs_only_on(vmid, 2)


def test_what_the_target_lacks_is_found_before_anything_is_copied(site: Site) -> None:
    vmid = site.add_guest()
    site.put("storage.cfg", "dir: local\n\tpath /var/lib/vz\n\tnodes n1,n3\n")
    assert "n2 cannot run" in (text := site.attempt("migrate", vmid, "n2").fails(2)) and "does not include n2" in text
    assert site.run("migrate", vmid, "n3", "--dry-run")["disks"] and site.owner(vmid) == "n1"
    site.put(path := guest_path("n1", vmid), site.read(path) + "[before-update]\n")
    assert "snapshots of the local volume" in site.attempt("migrate", vmid, "n3").fails(2)
    site.attempt("migrate", vmid, "n9").fails(7)


def test_an_old_volume_on_the_target_is_kept(site: Site) -> None:
    vmid = site.add_guest()
    site.images(vmid, 2).mkdir(parents=True)
    (site.images(vmid, 2) / f"vm-{vmid}-disk-0.raw").write_bytes(b"only here")
    (warning,) = site.run("migrate", vmid, "n2")["warnings"]
    assert Path(warning.rpartition(": ")[2]).read_bytes() == b"only here"


def test_an_edit_during_a_migration_keeps_the_guest_on_its_node(site: Site) -> None:
    vmid = site.start_guest()
    with site.holding(2, "commit") as reached:
        moving = site.begin("migrate", vmid, "n2", "--online")
        reached()
        site.put(path := guest_path("n1", vmid), site.read(path) + "onboot: 1\n")
    assert "configuration has changed" in moving.fails(1)
    site.check_runs_only_on(vmid, 1)


def test_a_shared_storage_that_is_not_marked_as_such_is_not_emptied(site: Site) -> None:
    """The target would rename the running guest's disk, and the source would remove the new one."""
    vmid = site.start_guest()
    disk = f"vm-{vmid}-disk-0.raw"
    site.images(vmid, 2).mkdir(parents=True, exist_ok=True)
    (site.images(vmid, 2) / disk).hardlink_to(site.images(vmid, 1) / disk)
    assert "add `shared 1` to local" in site.attempt("migrate", vmid, "n2", "--online").fails(2)
    assert site.volumes(vmid, 1) == [disk]
