"""A guest that the previous version has started keeps running and migrating while the nodes are updated one by one."""

from __future__ import annotations

import os
import signal
import subprocess
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.guests.site import NODES, Site, needs_qemu
from tests.harness.cluster import Cluster, Row
from tests.harness.previous_version import OtherVersion
from tests.harness.waiting import wait_until
from tests.live.install.test_upgrade import cluster, former  # noqa: F401  fixtures

pytestmark = [pytest.mark.full, needs_qemu, pytest.mark.needs("root", "/dev/net/tun")]
BRIDGE = "br-former"


@pytest.fixture
def site(former: OtherVersion, cluster: Cluster) -> Iterator[Site]:  # noqa: F811
    """Yield three nodes of the previous version, and a bridge."""
    subprocess.run(["ip", "link", "add", BRIDGE, "up", "type", "bridge"], check=True)
    try:
        with closing(Site(cluster)) as made:
            made.put("storage.cfg", "")
            made.start_services(*NODES, sources=former.directory)
            yield made
            made.remove_guests()
    finally:
        subprocess.run(["ip", "link", "delete", BRIDGE], check=True)


def update(site: Site, node: int) -> None:
    site.stop_service(node, signal.SIGTERM)
    site.cluster.stop(node)
    site.boot(node)
    site.cluster.wait_complete()


def read_hardware(site: Site, vmid: int, node: int) -> list[bytes]:
    words = Path(f"/proc/{site.qemu(vmid, node).pid}/cmdline").read_bytes().split(b"\0")
    return [words[index + 1] for index, word in enumerate(words) if word in (b"-cpu", b"-device")]


def test_a_guest_moves_between_the_versions(former: OtherVersion, site: Site) -> None:  # noqa: F811
    def run_old(*words: object) -> Row:
        status, answer, errors = former.clusterctl("--socket", site.cluster.lab.socket(1), "guest", *map(str, words))
        assert status == 0, errors
        return answer

    def check_on(node: int) -> None:
        site.check_runs_only_on(vmid, node)
        assert read_hardware(site, vmid, node) == hardware

    nic, disk = f"virtio=02:00:00:00:00:01,bridge={BRIDGE},mtu=1", "local:501/vm-501-disk-1.raw,cache=writeback"
    vmid = site.add_guest(form="qcow2", vga="std", net0=nic, virtio1=disk)
    (site.images(vmid, 1) / "vm-501-disk-1.raw").write_bytes(data := os.urandom(1 << 20))
    run_old("start", vmid)
    run_old("replicate", vmid, "n2", "--every", "1d")
    hardware = read_hardware(site, vmid, 1)
    assert [(row["state"], len(row["replicas"])) for row in site.run("list")["guests"]] == [("running", 1)]

    update(site, 2)
    site.run("migrate", vmid, "n2", "--online")  # from old to new
    check_on(2)
    assert run_old("status", vmid)["state"] == "running"
    assert run_old("replicate", vmid, "n1")["bytes"] < 1 << 20  # from new to old, and only the changed blocks
    run_old("migrate", vmid, "n1", "--online")  # from new to old
    check_on(1)
    assert site.run("replicate", vmid, "n2")["bytes"] < 1 << 20  # from old to new

    update(site, 1)  # its new service takes over a QEMU of the old one
    site.run("backup", vmid)
    assert any("changed blocks" in step for step in site.run("migrate", vmid, "n2", "--online")["steps"])
    check_on(2)
    assert (site.images(vmid, 2) / "vm-501-disk-1.raw").read_bytes() == data

    site.run("start", new := run_old("create", "--demo")["id"])
    site.wait_counting(new)
    site.attempt("migrate", new, "n3", "--online").fails(6)  # the previous version would give it another CPU
    site.check_runs_only_on(new, 1)
    update(site, 3)
    site.run("migrate", new, "n3", "--online")
    site.check_runs_only_on(new, 3)


@pytest.mark.parametrize("updated", [(2, 3), (1, 2)], ids=["old fencer", "new fencer"])
def test_an_ha_guest_of_the_previous_version_is_fenced_and_fails_over(
    former: OtherVersion,  # noqa: F811
    site: Site,
    updated: tuple[int, ...],
) -> None:
    """The previous version has started the guest on n1. One node still runs that version."""
    site.put("storage.cfg", f"dir: shared\n\tpath {site.folder}/shared\n\tshared 1\n")
    vmid = site.add_guest(shared=True, direct=True)
    for words in (f"start {vmid}", f"protect {vmid} --patience 15"):
        status, _, errors = former.clusterctl("--socket", site.cluster.lab.socket(1), "guest", *words.split())
        assert status == 0, errors
    qemu = site.qemu(vmid, 1)
    fencer_record = site.paths(1).run / "guard"
    old_fencer = fencer_record.read_text()

    for node in updated:
        update(site, node)
    if 1 in updated:
        wait_until(lambda: fencer_record.read_text() != old_fencer, "the replacement of the fencer")
    assert qemu.exists()

    site.stop_service(1)  # only the fencer is left to stop the guest
    site.cluster.cut("1", "2,3")
    wait_until(lambda: not qemu.exists(), "self-fencing", timeout=30)
    assert site.qemus(vmid) == []
    (node,) = wait_until(lambda: site.qemus(vmid), "the failover", timeout=30)
    site.wait_counting(vmid)
    assert site.owner(vmid, node) == f"n{node}"
