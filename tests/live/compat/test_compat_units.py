"""The units named corosync.service and pve-cluster.service, with a real systemd and with programs that require them."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from clusterd.admin.processes.install import PROGRAMS
from tests.harness.hosts import NamespaceHost, hosts
from tests.harness.systemd_host import boot_systemd
from tests.harness.units import PACKAGES, write_program
from tests.harness.waiting import wait_until

pytestmark = [
    pytest.mark.full,
    pytest.mark.timeout(300),
    pytest.mark.needs("root"),
    pytest.mark.needs("corosync"),
]
PROGRAM = "/usr/local/lib/clusterd"
CTL = "/usr/local/bin/clusterctl"
CLIENT = """
[Unit]
Requires=corosync.service
After=corosync.service
[Service]
ExecStart=/bin/sleep infinity
"""
"""A unit that depends on corosync.service like that of Pacemaker."""


def provide_program(host: NamespaceHost, place: Path) -> None:
    """Put this checkout where `make install` installs the program.

    place: an empty directory for the start scripts.
    """
    folders = [f"{PROGRAM}/packages/{number}" for number in range(len(PACKAGES))]  # the units hide home directories
    for source, folder in zip(PACKAGES, folders, strict=True):
        host.run_line(f"mkdir -p {folder} && mount --bind {source} {folder}")
    host.run("/usr/bin/python3", "-m", "venv", "--without-pip", PROGRAM)
    host.run_line(f"cd {PROGRAM}/lib/python3*/site-packages && echo '{chr(10).join(folders)}' > clusterd.pth")
    if host.run(f"{PROGRAM}/bin/python", "-Ic", "import clusterd.daemon", check=False).returncode:
        pytest.skip("/usr/bin/python3 cannot use the packages of this checkout")
    for name in (*PROGRAMS, "clusterd-terminal", "clusterd-compat"):
        write_program(name, place, f"{PROGRAM}/bin/python", folders)
        host.run("cp", str(place / name), f"{PROGRAM}/bin")


@pytest.fixture
def host(tmp_path: Path) -> Iterator[NamespaceHost]:
    """Yield a host in a cluster of its own, on which the units and a client are installed and running."""
    (tmp_path / "programs").mkdir()
    (tmp_path / "hosts").mkdir()
    with hosts(tmp_path / "hosts", ["hp1"]) as (made,):
        provide_program(made, tmp_path / "programs")
        with boot_systemd(made) as inside:
            inside.run("tee", "/etc/systemd/system/client.service", stdin=CLIENT)
            inside.run("systemctl", "start", "corosync")  # as its package does
            inside.run(f"{PROGRAM}/bin/clusterctl", "install", "--compat")
            inside.run(CTL, "create", "prod")
            inside.run("systemctl", "enable", "--now", "corosync", "pve-cluster")
            inside.run("systemctl", "start", "client")
            yield inside


def pids(host: NamespaceHost, *units: str) -> list[str]:
    """Return the id of each service's process, or "0" for those that are not running."""
    return host.run("systemctl", "show", "--property=MainPID", "--value", *units).stdout.split()


@pytest.mark.system
def test_programs_work_with_the_rights_of_the_units(host: NamespaceHost) -> None:
    """corosync's tools reach clusterd, and `compat status` has no complaints."""
    assert "Quorate:          Yes" in host.run("corosync-quorumtool", "-s").stdout
    assert "totem.cluster_name (str) = prod" in host.run("corosync-cmapctl", "totem.cluster_name").stdout
    wait_until(lambda: "cluster_name: prod" in host.run("cat", "/etc/corosync/corosync.conf").stdout)
    assert json.loads(host.run(CTL, "compat", "status", "--json").stdout)["problems"] == []


def test_programs_outlive_restarts_of_clusterd(host: NamespaceHost) -> None:
    """Restarting or killing clusterd does not restart its programs. Stopping it stops them first."""
    before = pids(host, "client", "corosync")
    host.run(CTL, "restart")
    host.run("systemctl", "kill", "--signal=KILL", "clusterd")
    wait_until(lambda: "Yes" in host.run("corosync-quorumtool", "-s", check=False).stdout)
    assert pids(host, "client", "corosync") == before
    host.run(CTL, "stop")
    assert pids(host, "client", "corosync", "pve-cluster", "clusterd") == ["0"] * 4
    host.run(CTL, "start")
    running = pids(host, "client", "corosync", "pve-cluster", "clusterd")
    assert [pid != "0" for pid in running] == [False, True, True, True]


def test_disabling_corosync_leaves_clusterd_running(host: NamespaceHost) -> None:
    """`systemctl disable --now corosync`, which pcs runs, ends only the access of programs. Uninstalling clusterd
    restores the unit of the package."""
    host.run("systemctl", "disable", "--now", "corosync")
    assert pids(host, "client", "corosync") == ["0", "0"]
    assert host.run("systemctl", "is-enabled", "clusterd").stdout == "enabled\n"
    assert json.loads(host.run(CTL, "status", "--json").stdout)["quorum"]["quorate"]
    assert "clusterd-compat" in host.run("systemctl", "cat", "corosync").stdout
    host.run(CTL, "uninstall")
    assert "/usr/sbin/corosync" in host.run("systemctl", "cat", "corosync").stdout
    assert "clusterd" not in host.run("systemctl", "cat", "pve-cluster", check=False).stdout
