"""HA guests keep running during a planned restart or an HA pause."""

from __future__ import annotations

import re
import signal
import time
from types import SimpleNamespace

import pytest

from guests.admin.planned_restart import planned_restart
from guests.qemu.paths import Process, read_record
from tests.guests.site import Site, needs_qemu
from tests.harness.examples import command_lines, example
from tests.harness.waiting import wait_until

pytestmark = [pytest.mark.system, needs_qemu]
GRACE_PERIOD = 2


def start_ha_guest(site: Site) -> int:
    vmid = site.start_guest(shared=True, direct=True)
    site.ha("add", vmid, "--grace-period", GRACE_PERIOD).succeeds()
    return vmid


def check_counting(site: Site, vmid: int) -> None:
    """Check that a guest counts on n1 for longer than the other nodes would wait without planned work."""
    end = time.monotonic() + GRACE_PERIOD + 2.5
    while time.monotonic() < end:
        site.wait_counting(vmid)
        assert site.qemus(vmid) == [1] and not site.qemu(vmid, 1).is_paused()


def test_a_protected_guest_does_not_notice_the_restart_of_all_services(site: Site) -> None:
    vmid = start_ha_guest(site)
    fencer = Process(*read_record(site.paths(1).run / "guard"))
    with site.cluster.client(1) as client, planned_restart(client, SimpleNamespace(is_default=False)):
        site.stop_service(1, signal.SIGTERM)
        site.cluster.stop(1)
        check_counting(site, vmid)
        site.boot(1)
    wait_until(lambda: "relaxed" not in site.read(f"ha/guests/{vmid}"), "the end of the mark")
    assert not fencer.exists()
    site.check_runs_only_on(vmid, 1)
    site.cluster.cut("1", "2,3")
    wait_until(lambda: 1 not in site.qemus(vmid), "the new guard to kill the guest")


def test_maintenance_suspends_fencing_until_the_guard_has_confirmed_its_end(site: Site) -> None:
    vmid = start_ha_guest(site)
    pause, resume = (line.split()[2:] for line in command_lines(example("docs/how-to/plan-maintenance.md", "ha pause")))
    answer = site.ha(*pause).succeeds()
    assert answer["unconfirmed"] == [] and "Pacemaker" in answer["warnings"][0]
    assert site.wait_problem("maintenance")["fix"] == "clusterctl ha resume"
    site.cluster.cut("1", "2,3")
    site.cluster.wait_ring(2, 3)
    site.cluster.wait_writable(3)
    assert site.ha(*resume).succeeds()["unconfirmed"] == ["n1"]
    check_counting(site, vmid)
    site.repair()
    wait_until(lambda: "relaxed" not in site.read(f"ha/guests/{vmid}"), "the end of the mark")
    site.check_runs_only_on(vmid, 1)
    assert site.ha("resume").succeeds()["changed"] is False
    site.cluster.cut("1", "2,3")
    wait_until(lambda: site.qemus(vmid) in ([2], [3]), "a restart elsewhere")


def follow(site: Site, advice: str, command: str) -> None:
    """Run the command of this name exactly as a hint or a fix gives it."""
    (line,) = re.findall(rf"`clusterctl ({command} [^`]*)`", advice)
    assert site.cluster.ctl(3, *line.split())[0] == 0, line


def test_no_node_sleeps_below_three_votes_until_the_guests_are_unprotected(site: Site) -> None:
    vmid = start_ha_guest(site)
    for option in ("--dry-run", "--yes"):
        status, answer, _ = site.cluster.ctl(3, "node", "sleep", "n1", option)
        assert status == 6
    assert site.qemus(vmid) == [1] and site.run("status", vmid)["grace_period_s"] == GRACE_PERIOD
    follow(site, answer["error"]["hint"], "ha remove")
    assert site.cluster.ctl(3, "node", "sleep", "n1", "--yes")[0] == 0
    assert site.cluster.ctl(3, "status")[1]["problems"] == []
    status, answer, _ = site.cluster.ctl(3, "ha", "add", str(vmid))
    assert status == 6
    site.boot(1)
    follow(site, answer["error"]["hint"], "node wake")
    site.ha("add", vmid).succeeds()
    site.check_runs_only_on(vmid, 1)


@pytest.mark.full
def test_the_fixes_for_guests_that_version_0_4_has_left_suspended_work(site: Site) -> None:
    """One guest is off, as after a power failure. The other one is not wanted back, and its node is offline."""
    wanted = site.add_guest(shared=True, direct=True)
    unwanted = site.add_guest(node=2)
    site.put("ha/unprotected", f"{wanted}: 7\n{unwanted}: 10\n")
    fix = site.wait_problem("guest_unprotected", guest=wanted)["fix"]
    follow(site, fix, "ha add")
    follow(site, fix, "guest start")
    assert site.qemus(wanted) == [1] and site.run("status", wanted)["grace_period_s"] == 7
    site.kill_node(2)
    site.cluster.wait_ring(1, 3)
    site.cluster.wait_writable(3)
    follow(site, site.wait_problem("guest_unprotected", guest=unwanted)["fix"], "ha remove")
    assert "guest_unprotected" not in [one["code"] for one in site.cluster.ctl(3, "status")[1]["problems"]]
    assert site.cluster.ctl(3, "fs", "cat", "ha/unprotected")[0] == 7
