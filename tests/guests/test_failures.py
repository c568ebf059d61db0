"""Nodes, networks, disks and quorum fail during a migration (docs/failures/a-vm-is-down.md).

Afterwards at most one instance of the guest runs, on the node that has its file, and no count is missing.
"""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
from functools import partial
from pathlib import Path

import pytest

from clusterd.client import AsyncClient
from guests.cluster import tree
from guests.config.guest_file import guest_path
from tests.guests.site import Site, needs_qemu
from tests.guests.steps import SOURCE, TARGET, check_target_is_clean, migrating, start_for
from tests.guests.wiretap import cut_transfers, needs_root
from tests.harness.cluster import labs
from tests.harness.waiting import wait_until

pytestmark = [pytest.mark.full, needs_qemu]


@pytest.mark.parametrize("part", ["qemu", "node"])
def test_a_source_that_dies_while_memory_is_copied_leaves_the_guest_down(site: Site, part: str) -> None:
    """The guest starts again from its disk, as after a crash."""
    vmid = start_for(site, "memory")
    with migrating(site, vmid, "memory") as moving:
        site.kill_qemu(vmid, SOURCE) if part == "qemu" else site.kill_node(SOURCE)
    moving.fails(1 if part == "qemu" else 5)
    check_target_is_clean(site, vmid)
    assert site.qemus(vmid) == [] and site.owner(vmid) == "n1"
    if part == "node":
        site.run("recover", vmid, "--from", "n1", "--yes")
    site.run("start", vmid)
    site.wait_counting(vmid)


def test_a_service_that_dies_before_it_commits_finishes_when_it_returns(site: Site) -> None:
    """Both services are killed while the target has everything. The target's returns first."""
    vmid = site.start_guest()
    with migrating(site, vmid, "commit") as moving:
        site.stop_service(SOURCE)
        site.stop_service(TARGET)
    moving.fails(5)
    site.start_services(TARGET)
    site.wait_counting(vmid)
    site.start_services(SOURCE)
    site.check_runs_only_on(vmid, TARGET)


def test_a_start_on_the_rebooted_source_voids_a_late_commit(site: Site) -> None:
    vmid = site.start_guest()
    with migrating(site, vmid, "commit") as moving:
        site.kill_node(SOURCE)
        site.repair()
        site.run("start", vmid)
    moving.fails(5)
    check_target_is_clean(site, vmid)
    assert site.owner(vmid) == "n1" and site.qemus(vmid) == [SOURCE]


def test_a_target_that_hangs_before_it_commits_loses_the_guest(site: Site) -> None:
    vmid = site.start_guest()
    with migrating(site, vmid, "commit") as moving:
        assert "within 5 s" in moving.fails(1)
        site.wait_counting(vmid)
    site.check_runs_only_on(vmid, SOURCE)
    check_target_is_clean(site, vmid)


def test_a_qemu_that_hangs_on_the_target_ends_the_pause(site: Site) -> None:
    """Its kernel still acknowledges the last blocks, so no connection fails."""
    vmid = site.start_guest()
    with site.holding(SOURCE, "mirrored") as reached:
        moving = site.begin("migrate", vmid, "n2", "--online", "--type=insecure", "--max-pause", 0.1)
        reached()
        site.qemu(vmid, TARGET).send(signal.SIGSTOP)
    assert "continues to run on n1" in moving.fails(1)
    site.check_runs_only_on(vmid, SOURCE)
    check_target_is_clean(site, vmid)


def test_without_quorum_at_the_commit_both_sides_stay_paused(site: Site) -> None:
    vmid = site.start_guest()
    with migrating(site, vmid, "commit") as moving:
        site.cluster.cut("all", "all")
    wait_until(lambda: site.state(vmid, SOURCE) == site.state(vmid, TARGET) == "undecided", "undecided")
    counted = site.counts(vmid)
    assert site.run("status", vmid, node=SOURCE)["state"] == "undecided"
    site.wait_problem("guest_undecided", guest=vmid, node=SOURCE)
    assert "is busy" in site.attempt("start", vmid, node=SOURCE).fails(6)
    assert site.counts(vmid) == counted and site.qemus(vmid) == [SOURCE, TARGET]
    site.repair()
    moving.fails(5)
    (winner,) = wait_until(lambda: len(found := site.qemus(vmid)) == 1 and found, "one QEMU")
    site.check_runs_only_on(vmid, winner)


@needs_root
@pytest.mark.parametrize("step", ["disks", "memory"])
def test_a_cut_network_aborts_the_migration_while_the_guest_runs(site: Site, step: str) -> None:
    vmid = start_for(site, step)
    with migrating(site, vmid, step) as moving, cut_transfers(site.cluster.lab.base):
        site.wait_counting(vmid)
        assert "continues to run on n1" in moving.fails(1)
        site.check_runs_only_on(vmid, SOURCE)
        check_target_is_clean(site, vmid)


@needs_root
def test_a_full_disk_on_the_target_aborts_the_migration(site: Site) -> None:
    vmid = site.start_guest(more=os.urandom(4 << 20))
    site.images(vmid, TARGET).mkdir(parents=True)
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=2m", "tmpfs", site.images(vmid, TARGET)], check=True)
    try:
        assert f"No space left on device; VM {vmid}" in site.attempt("migrate", vmid, "n2", "--online").fails(1)
        site.check_runs_only_on(vmid, SOURCE)
        check_target_is_clean(site, vmid)
    finally:
        subprocess.run(["umount", "--lazy", site.images(vmid, TARGET)], check=True)


async def test_a_commit_and_a_take_back_at_the_same_time_have_one_winner(site: Site) -> None:
    vmid, winners = site.add_guest(), set()
    async with AsyncClient(site.cluster.lab.socket(1)) as one, AsyncClient(site.cluster.lab.socket(2)) as two:
        for race in range(50):
            guest = await tree.require_guest(one, vmid)
            source, target = (one, two) if guest.node == "n1" else (two, one)
            change = await tree.plan_move(target, guest, await tree.require_node(target))

            async def plan(change: tree.Change = change) -> tree.Change:
                return change

            async def after(delay: float, attempt: object) -> bool:
                await asyncio.sleep(delay)
                return await attempt

            delay = race % 10 / 1000
            kept, moved = await asyncio.gather(
                after(delay * (race % 2), tree.void(source, guest, lambda: None)),
                after(delay * (1 - race % 2), tree.decide(target, guest, plan, lambda: None)),
            )
            assert kept != moved and moved == ((await tree.require_guest(one, vmid)).node != guest.node)
            winners.add(moved)
    assert winners == {True, False}


async def test_with_two_node_neither_half_decides(tmp_path: Path) -> None:
    """Both halves are quorate and accept writes, so both would win."""
    with labs(tmp_path) as make:
        cluster = make(2, "quorum.two_node=1")
        async with AsyncClient(cluster.lab.socket(1)) as one, AsyncClient(cluster.lab.socket(2)) as two:
            await tree.prepare_store(one, "n1")
            await one.put(guest_path("n1", 100), b"")
            guest, doubts = await tree.require_guest(two, 100), []
            cluster.cut("1", "2")
            for node in (1, 2):
                cluster.wait_ring(node)
                assert cluster.status(node)["quorum"]["quorate"]
            plan = partial(tree.plan_move, two, guest, await tree.require_node(two))
            both = asyncio.gather(
                tree.void(one, guest, partial(doubts.append, 1)),
                tree.decide(two, guest, plan, partial(doubts.append, 2)),
            )
            await asyncio.to_thread(wait_until, lambda: doubts.count(1) > 2 and doubts.count(2) > 2, "doubts")
            cluster.heal()
            assert sorted(await both) == [False, True]
