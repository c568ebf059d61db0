"""Guests of a lost node are recovered by hand or automatically, from shared disks or from replicas."""

from __future__ import annotations

import os
import time

import pytest

from guests.config.guest_file import guest_path
from tests.guests.site import Site, needs_qemu
from tests.harness.waiting import wait_until

pytestmark = [pytest.mark.full, needs_qemu]


def lose(site: Site, node: int = 1) -> None:
    site.kill_node(node)
    site.cluster.wait_ring(*sorted({1, 2, 3} - {node}))
    site.cluster.wait_writable(3)


def isolate(site: Site) -> None:
    site.cluster.cut("1", "2,3")
    site.cluster.wait_ring(2, 3)
    site.cluster.wait_writable(3)


def first_count_of_last_start(site: Site, vmid: int) -> int:
    site.wait_counting(vmid)
    return int(max(site.folder.glob(f"consoles/{vmid}.*")).read_bytes().split()[0])


def test_a_guest_is_taken_only_from_a_node_that_is_off(site: Site) -> None:
    shared, local = site.start_guest(shared=True, direct=True), site.add_guest()
    assert "n1 is online" in site.attempt("recover", shared, "--from", "n1", "--yes").fails(6)
    lose(site)
    assert f"guest recover {shared} --from n1" in site.attempt("start", shared).fails(1)
    assert "guest recover" not in site.attempt("start", local).fails(1)
    fix = site.wait_problem("guests_offline", mentions="n1")["fix"]
    assert f"the disks of VM {local}" in fix and f"guest recover {shared} --from n1 --to n2" in fix
    assert "is only on n1" in site.attempt("recover", local, "--from", "n1", "--yes").fails(1)
    assert "n1 powered off?" in site.attempt("recover", shared, "--from", "n1").fails(2)
    last = site.counts(shared)[-1]
    site.run("recover", shared, "--from", "n1", "--to", "n2", "--yes")
    site.run("start", shared)
    assert site.qemus(shared) == [2] and first_count_of_last_start(site, shared) - last in (1, 2)


def test_the_image_lock_stops_a_second_copy_of_a_guest_that_was_only_cut_off(site: Site) -> None:
    """The command says so. When the node returns, it kills its copy."""
    vmid = site.start_guest(shared=True, direct=True)
    isolate(site)
    warnings = site.run("recover", vmid, "--from", "n1", "--yes")["warnings"]
    assert "keeps running there" in warnings[0] and "locks" in warnings[1]
    assert 'Failed to get "write" lock' in site.attempt("start", vmid).fails(1)
    site.cluster.heal()
    wait_until(lambda: site.qemus(vmid) == [], "the end of the old copy")
    site.run("start", vmid)


@pytest.mark.system
def test_a_protected_guest_is_killed_before_another_node_restarts_it(site: Site) -> None:
    """Its service is dead too, so only the guard acts. An ordinary guest runs on."""
    vmid, ordinary = site.start_guest(shared=True, direct=True), site.start_guest(shared=True, direct=True)
    site.ha("add", vmid, "--grace-period", 1).succeeds()
    site.stop_service(1)
    isolate(site)
    seen = []
    wait_until(lambda: seen.append(site.qemus(vmid)) or seen[-1] not in ([1], []), "a restart")
    assert seen[0] == [1] and [] in seen and len(seen[-1]) == 1
    old = min(site.folder.glob(f"consoles/{vmid}.*")).read_bytes().split(b"\r\n")[-2]
    wait_until(lambda: site.state(vmid, seen[-1][0]) == "running", "running")
    assert first_count_of_last_start(site, vmid) - int(old) in (1, 2)
    site.repair()
    assert site.qemus(vmid) == seen[-1]
    site.check_runs_only_on(ordinary, 1)


def test_a_protected_guest_runs_through_a_short_outage(site: Site) -> None:
    """The protection moves with the guest."""
    vmid = site.start_guest(2, shared=True, direct=True)
    site.ha("add", vmid, "--grace-period", 30).succeeds()
    site.run("migrate", vmid, "n1", "--online")
    isolate(site)
    for _ in range(3):
        site.wait_counting(vmid)
    assert f"fs rm ha/guests/{vmid}" in site.attempt("recover", vmid, "--from", "n1", "--yes").fails(6)
    site.repair()
    site.check_runs_only_on(vmid, 1)
    site.ha("remove", vmid).succeeds()
    isolate(site)
    site.wait_counting(vmid)


def test_a_protected_guest_is_restarted_after_a_crash_but_not_after_a_stop(site: Site) -> None:
    crashing, stopped = site.start_guest(shared=True, direct=True), site.start_guest(shared=True, direct=True)
    for vmid in (crashing, stopped):
        site.ha("add", vmid, "--grace-period", 1).succeeds()
    site.run("stop", stopped)
    for _ in range(4):
        wait_until(lambda: site.qemu(crashing, 1) and site.state(crashing, 1) == "running", "running")
        site.kill_qemu(crashing, 1)
    site.wait_problem("guest_task_failed", guest=crashing, mentions="3 times")
    lose(site)
    wait_until(lambda: site.qemus(crashing), "a restart elsewhere")
    assert site.owner(stopped) == "n1" and site.qemus(stopped) == []


def test_protection_is_refused_with_every_missing_condition(site: Site) -> None:
    vmid = site.add_guest(virtio1="shared:1/more.raw,cache=writeback")
    refusal = site.ha("add", vmid).fails(6)
    assert "virtio1 needs cache=none" in refusal and "ide0 is neither on shared storage nor replicated" in refusal
    vmid = site.add_guest(shared=True, direct=True)
    assert site.ha("add", vmid, "--dry-run").succeeds()["nodes"] == ["n2", "n3"]
    assert site.run("status", vmid)["grace_period_s"] is None


@pytest.mark.system
def test_r176_only_changed_blocks_are_copied_also_after_a_restart(site: Site) -> None:
    content = os.urandom(4 << 20)
    vmid = site.start_guest(form="qcow2", more=content)
    replica = site.images(vmid, 2) / f"vm-{vmid}-disk-0.qcow2.copy"
    assert site.run("replicate", vmid, "n2", "--every", "1h")["bytes"] > len(content)
    site.wait_counting(vmid)
    before = site.counts(vmid)[-1]
    assert site.run("replicate", vmid, "n2")["bytes"] < 128 << 10  # one block
    count, rest = site.read_disk(replica)
    assert before <= count <= site.counts(vmid)[-1] and rest == content
    site.run("shutdown", vmid)
    site.run("start", vmid)
    site.wait_counting(vmid)
    site.run("shutdown", vmid)
    assert site.run("replicate", vmid, "n2")["bytes"] < 128 << 10  # one block
    assert site.read_disk(replica) == (site.counts(vmid)[-1], content)
    site.run("replicate", vmid, "n2", "--remove")
    assert site.volumes(vmid, 2) == [] and site.run("status", vmid)["replicas"] == []


def test_a_stopped_raw_disk_is_copied_again_only_if_it_has_changed(site: Site) -> None:
    vmid = site.add_guest(more=os.urandom(1 << 20))
    disk = site.images(vmid, 1) / f"vm-{vmid}-disk-0.raw"
    assert [site.run("replicate", vmid, "n2")["bytes"] > 64 << 10 for _ in range(2)] == [True, False]
    with disk.open("r+b") as file:
        file.write(counter := disk.read_bytes()[:512] + b"\7\0\0\0")
    site.run("replicate", vmid, "n2")
    assert (site.images(vmid, 2) / f"{disk.name}.copy").read_bytes()[:516] == counter


def test_r084_the_direction_turns_with_a_migration(site: Site) -> None:
    """The old disks become the copy, so only changes follow, by the schedule."""
    vmid = site.start_guest(more=(content := os.urandom(1 << 20)))
    site.run("replicate", vmid, "n2", "--every", "1h")
    site.run("migrate", vmid, "n2", "--online")
    assert site.read("replication.cfg") == f"local: {vmid}-0\n\ttarget n1\n\tschedule */1:00\n\tsource n2\n"
    disk = f"vm-{vmid}-disk-0.raw"
    assert (site.volumes(vmid, 1), site.volumes(vmid, 2)) == ([f"{disk}.copy"], [disk])
    assert site.run("replicate", vmid, "n1", "--every", "1s")["bytes"] < 128 << 10  # one block
    since = time.time()
    wait_until(lambda: site.report(1).replicas[vmid] > since, "a scheduled copy")
    site.check_runs_only_on(vmid, 2)
    site.run("stop", vmid)
    site.run("replicate", vmid, "n1", "--every", "1h")
    assert site.read_disk(site.images(vmid, 1) / f"{disk}.copy") == site.read_disk(site.images(vmid, 2) / disk)
    assert site.read_disk(site.images(vmid, 2) / disk)[1] == content
    site.run("destroy", vmid, "--yes")
    assert site.volumes(vmid, 1) == site.volumes(vmid, 2) == []


def test_a_copy_is_used_only_after_its_age_was_confirmed(site: Site) -> None:
    """The automatic restart only offers it. The returning node keeps its newer disk, and gets a copy."""
    vmid = site.start_guest()
    site.run("replicate", vmid, "n2", "--every", "1h")
    site.ha("add", vmid, "--grace-period", 1).succeeds()
    count, _ = site.read_disk(site.images(vmid, 2) / f"vm-{vmid}-disk-0.raw.copy")
    lose(site)
    problem = site.wait_problem("guest_down_with_copy", guest=vmid)
    assert problem["fix"].endswith(f"clusterctl guest recover {vmid} --from n1 --to n2")
    assert "0 min old" in problem["text"] and site.owner(vmid) == "n1"
    assert "--use-replica" in site.attempt("recover", vmid, "--from", "n1", "--yes").fails(2)
    assert site.run("recover", vmid, "--from", "n1", "--use-replica")["node"] == "n2"
    wait_until(lambda: site.state(vmid, 2) == "running", "running")
    assert first_count_of_last_start(site, vmid) == count + 1
    site.repair()
    wait_until(lambda: vmid in site.report(1).replicas, "a copy on n1")
    assert site.volumes(vmid, 1) == [f"vm-{vmid}-disk-0.raw", f"vm-{vmid}-disk-0.raw.copy"]


@pytest.mark.parametrize(("node", "point", "is_new"), [(1, "mirrored", False), (2, "merge", True)])
def test_an_interrupted_update_leaves_the_old_copy_or_the_new_one(
    site: Site, node: int, point: str, is_new: bool
) -> None:
    vmid = site.start_guest(form="qcow2")
    site.run("replicate", vmid, "n2", "--every", "1h")
    old, _ = site.read_disk(site.images(vmid, 2) / f"vm-{vmid}-disk-0.qcow2.copy")
    site.wait_counting(vmid)
    with site.holding(node, point) as reached:
        copying = site.begin("replicate", vmid, "n2")
        reached()
        site.stop_service(node)
        lose(site)
    copying.wait()
    site.start_services(2)
    site.run("recover", vmid, "--from", "n1", "--yes", "--use-replica")
    site.run("start", vmid)
    assert (first_count_of_last_start(site, vmid) > old + 1) == is_new
    assert site.volumes(vmid, 2) == [f"vm-{vmid}-disk-0.qcow2"]


def test_a_job_for_a_node_that_is_gone_is_reported_and_can_be_removed(site: Site) -> None:
    vmid = site.add_guest()
    site.put("replication.cfg", f"local: {vmid}-0\n\ttarget old\n")
    problem = site.wait_problem("guest_copy_target_silent", guest=vmid)
    assert f"replicate {vmid} old --remove" in problem["fix"]
    assert site.run("replicate", vmid, "old", "--remove")["changed"]
    wait_until(lambda: not any(one.code == problem["code"] for one in site.report(1).troubles), "no problem")
    assert site.read(guest_path("n1", vmid))


def test_taking_a_guest_on_a_shared_block_device_warns_that_two_may_run(site: Site) -> None:
    """A stand-in lists the volume, because this machine may have no LVM."""
    (lvm := site.folder / "bin/lvm").write_text("#!/bin/sh\necho vm-1-disk-0\n")
    lvm.chmod(0o755)
    site.put("storage.cfg", "lvm: san\n\tvgname san\n\tshared 1\n")
    vmid = site.add_guest(ide0="san:vm-1-disk-0")
    isolate(site)
    assert "block devices are not locked" in site.run("recover", vmid, "--from", "n1", "--dry-run")["warnings"][1]
