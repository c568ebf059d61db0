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


def read_devices(site: Site, vmid: int, node: int) -> list[bytes]:
    words = Path(f"/proc/{site.qemu(vmid, node).pid}/cmdline").read_bytes().split(b"\0")
    return [words[index + 1] for index, word in enumerate(words) if word == b"-device"]


def test_a_guest_moves_between_the_versions(former: OtherVersion, site: Site) -> None:  # noqa: F811
    def run_old(*words: object) -> Row:
        status, answer, errors = former.clusterctl("--socket", site.cluster.lab.socket(1), "guest", *map(str, words))
        assert status == 0, errors
        return answer

    def check_on(node: int) -> None:
        site.check_runs_only_on(vmid, node)
        assert read_devices(site, vmid, node) == devices

    nic, disk = f"virtio=02:00:00:00:00:01,bridge={BRIDGE},mtu=1", "local:501/vm-501-disk-1.raw,cache=writeback"
    vmid = site.add_guest(form="qcow2", vga="std", net0=nic, virtio1=disk)
    (site.images(vmid, 1) / "vm-501-disk-1.raw").write_bytes(data := os.urandom(1 << 20))
    run_old("start", vmid)
    run_old("replicate", vmid, "n2", "--every", "1d")
    devices = read_devices(site, vmid, 1)
    assert [(row["state"], len(row["replicas"])) for row in site.run("list")["guests"]] == [("running", 1)]

    update(site, 2)
    site.run("migrate", vmid, "n2", "--online")  # from old to new
    check_on(2)
    assert run_old("status", vmid)["state"] == "running"
    run_old("replicate", vmid, "n1")
    run_old("migrate", vmid, "n1", "--online")  # from new to old
    check_on(1)

    update(site, 1)  # its new service takes over a QEMU of the old one
    site.run("backup", vmid)
    assert any("changed blocks" in step for step in site.run("migrate", vmid, "n2", "--online")["steps"])
    check_on(2)
    assert (site.images(vmid, 2) / "vm-501-disk-1.raw").read_bytes() == data

    site.run("start", new := run_old("create", "--demo")["id"])
    site.wait_counting(new)
    site.run("migrate", new, "n3", "--online")  # started by this version, and moved to the previous one
    site.check_runs_only_on(new, 3)
