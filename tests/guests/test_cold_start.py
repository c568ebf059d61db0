"""After a power failure, each node waits for quorum and then starts its guests."""

from __future__ import annotations

import pytest

from clusterd.config import held_guests
from clusterd.paths import HELD_GUESTS, hold_path
from tests.guests.site import NODES, Site, needs_qemu
from tests.harness.waiting import wait_until

pytestmark = [pytest.mark.full, needs_qemu]


@pytest.mark.system
def test_r240_guests_start_in_order_once_there_is_quorum(site: Site) -> None:
    last, second = site.add_guest(onboot=1), site.add_guest(onboot=1, startup="order=2")
    first, never = site.add_guest(onboot=1, startup="order=1,up=1"), site.add_guest()
    for node in NODES:
        site.kill_node(node)
    site.boot(1)
    assert "waiting for quorum" in (site.folder / "n1/services.log").read_text().splitlines()[-1]
    site.boot(2)
    site.wait_counting(last)
    starts = {int(path.stem): int(path.suffix[1:]) / 1e9 for path in site.folder.glob("consoles/*")}
    assert starts[first] + 1 < starts[second] < starts[last] and never not in starts
    site.run("stop", first, node=1)
    site.stop_service(1)
    site.start_services(1)
    site.run("reset", second, node=1)
    assert site.qemus(first) == []  # a restart of the service is not a boot


def test_a_guest_that_has_moved_meanwhile_is_not_started_twice(site: Site) -> None:
    """The returning node still has the old file on its disk while it waits for quorum."""
    moved, stayed = site.start_guest(shared=True, onboot=1), site.add_guest(onboot=1)
    site.kill_node(1)
    site.cluster.wait_ring(2, 3)
    site.cluster.wait_writable(3)
    site.run("recover", moved, "--from", "n1", "--yes")
    site.cluster.cut("1", "2,3")
    site.boot(1)
    site.cluster.heal()
    site.wait_counting(stayed)
    assert site.qemus(moved) == [] and len(list(site.folder.glob(f"consoles/{moved}.*"))) == 1


def test_a_late_storage_is_waited_for_and_then_reported(site: Site) -> None:
    late, missing, local = (site.add_guest(shared=shared, onboot=1) for shared in (True, True, False))
    for vmid in (late, missing):
        site.images(vmid, None).rename(site.folder / f"away-{vmid}")
    site.kill_node(1)
    site.boot(1)
    wait_until(lambda: [one.severity for one in site.report(1).troubles] == ["warning"] * 2, "two warnings")
    (site.folder / f"away-{late}").rename(site.images(late, None))
    site.check_runs_only_on(local, 1)
    site.check_runs_only_on(late, 1)
    assert "does not exist" in site.wait_problem("guest_not_started", guest=missing, severity="error")["text"]


def test_a_protected_guest_that_cannot_start_does_not_delay_the_others(site: Site) -> None:
    """One node of three has returned, and the administrator has lowered the expected votes."""
    protected, ordinary = site.start_guest(shared=True, direct=True), site.add_guest(onboot=1)
    site.ha("add", protected).succeeds()
    site.cluster.wait_equal()
    site.cluster.stop(3)
    site.cluster.stop(2)
    site.kill_node(1)
    site.boot(1)
    with site.cluster.client(1) as client:
        wait_until(lambda: client.set_expected(1), "a lower quorum")
    site.wait_counting(ordinary)
    trouble = site.report(1).troubles[0]
    assert trouble.guest == protected and "clusterctl ha remove" in trouble.fix and site.qemus(protected) == []


def test_release_starts_the_held_guests_that_would_start_after_a_boot(site: Site) -> None:
    wanted, other = site.add_guest(onboot=1), site.add_guest()
    with site.cluster.client(1) as client:
        client.mkdir(HELD_GUESTS, parents=True)
        for vmid in (wanted, other):
            client.put(hold_path(vmid), held_guests.TEXT)
        assert "guest release" in site.wait_problem("guests_held")["fix"]
        site.run("release", "--dry-run")
        assert site.qemus(wanted) == []
        assert site.run("release", "--yes")["started"] == [wanted]
        site.wait_counting(wanted)
        assert (site.qemus(other), client.ls(HELD_GUESTS)["entries"]) == ([], [])
