"""Protected guests neither pause nor die during a planned restart or maintenance."""

from __future__ import annotations

import io
import json
import signal
import time
from contextlib import redirect_stdout
from types import SimpleNamespace

import pytest

from clusterd.cli.main import main
from guests.admin.planned_restart import planned_restart
from guests.qemu.paths import Process, read_record
from tests.guests.site import Site, needs_qemu
from tests.harness.cluster import Row
from tests.harness.examples import command_lines, example
from tests.harness.waiting import wait_until

pytestmark = [pytest.mark.system, needs_qemu]
PATIENCE = 2


def start_protected(site: Site) -> int:
    vmid = site.start_guest(shared=True, direct=True)
    site.run("protect", vmid, "--patience", PATIENCE)
    return vmid


def check_counting(site: Site, vmid: int) -> None:
    """Check that a guest counts on n1 for longer than the other nodes would wait without planned work."""
    end = time.monotonic() + PATIENCE + 2.5
    while time.monotonic() < end:
        site.wait_counting(vmid)
        assert site.qemus(vmid) == [1] and not site.qemu(vmid, 1).is_paused()


def maintenance(site: Site, *words: str) -> Row:
    with redirect_stdout(io.StringIO()) as printed:
        assert main(["--socket", site.cluster.lab.socket(3), "--json", "maintenance", *words]) == 0
    return json.loads(printed.getvalue())


def test_a_protected_guest_does_not_notice_the_restart_of_all_services(site: Site) -> None:
    vmid = start_protected(site)
    guard = Process(*read_record(site.paths(1).run / "guard"))
    with site.cluster.client(1) as client, planned_restart(client, SimpleNamespace(is_default=False)):
        site.stop_service(1, signal.SIGTERM)
        site.cluster.stop(1)
        check_counting(site, vmid)
        site.boot(1)
    wait_until(lambda: "relaxed" not in site.read(f"ha/guests/{vmid}"), "the end of the mark")
    assert not guard.exists()
    site.check_runs_only_on(vmid, 1)
    site.cluster.cut("1", "2,3")
    wait_until(lambda: 1 not in site.qemus(vmid), "the new guard to kill the guest")


def test_maintenance_suspends_fencing_until_the_guard_has_confirmed_its_end(site: Site) -> None:
    vmid = start_protected(site)
    on, off = (line.split()[2:] for line in command_lines(example("docs/how-to/plan-maintenance.md", "maintenance on")))
    answer = maintenance(site, *on)
    assert answer["unconfirmed"] == [] and "Pacemaker, DLM and sbd" in answer["warnings"][0]
    assert site.wait_problem("maintenance until")["code"] == "maintenance"
    site.cluster.cut("1", "2,3")
    site.cluster.wait_ring(2, 3)
    site.cluster.wait_writable(3)
    assert maintenance(site, *off)["unconfirmed"] == ["n1"]
    check_counting(site, vmid)
    site.repair()
    wait_until(lambda: "relaxed" not in site.read(f"ha/guests/{vmid}"), "the end of the mark")
    site.check_runs_only_on(vmid, 1)
    assert maintenance(site, "off")["changed"] is False
    site.cluster.cut("1", "2,3")
    wait_until(lambda: site.qemus(vmid) in ([2], [3]), "a restart elsewhere")


def test_a_protected_guest_stays_usable_down_to_one_node_and_is_protected_again(site: Site) -> None:
    def node(*words: str) -> None:
        assert site.cluster.ctl(3, "node", *words)[0] == 0, words

    def wake(number: int) -> None:
        site.boot(number)
        wait_until(lambda: site.cluster.status(3)["nodes"][number - 1]["votes"], "its vote")

    vmid = start_protected(site)
    node("sleep", "n1", "--yes")
    node("sleep", "n2", "--yes")
    site.check_runs_only_on(vmid, 3)
    assert site.cluster.ctl(3, "status")[1]["problems"] == []
    site.run("stop", vmid)
    site.run("start", vmid)
    wake(2)
    wake(1)
    site.wait_problem(f"the protection of guest {vmid} is still suspended")
    node("wake", "n1")
    assert site.qemus(vmid) == [1] and site.run("status", vmid)["patience_s"] == PATIENCE
    node("wake", "n2")
    assert site.cluster.ctl(3, "fs", "cat", "ha/unprotected")[0] == 7
