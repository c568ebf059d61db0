"""Moves a cluster of corosync to clusterd and back on hosts with systemd."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.harness import corosync_peers
from tests.harness.hosts import NamespaceHost, hosts, run_parallel
from tests.harness.systemd_host import boot_systemd
from tests.harness.waiting import wait_until
from tests.live.compat.test_compat_units import CTL, PROGRAM, provide_program
from tests.live.importing.test_import import is_corosync_whole, write_corosync_files

pytestmark = [
    pytest.mark.full,
    pytest.mark.timeout(400),
    pytest.mark.needs("root", *corosync_peers.PROGRAMS),
]


def run_import(members: list[NamespaceHost], *options: str) -> None:
    run_parallel(*(lambda host=host: host.run(CTL, "import", "--yes", *options, timeout=200) for host in members))


def corosync_unit(host: NamespaceHost) -> tuple[str, str]:
    """Return the program that the unit starts, and the unit's state."""
    program = "clusterd-compat" if "clusterd-compat" in host.run("systemctl", "cat", "corosync").stdout else "corosync"
    return program, host.run("systemctl", "is-active", "corosync", check=False).stdout.strip()


def test_the_units_of_corosync_change_with_the_cluster(tmp_path: Path) -> None:
    """The unit of corosync starts clusterd-compat, and corosync again after the way back."""
    (tmp_path / "programs").mkdir()
    (tmp_path / "hosts").mkdir()
    with hosts(tmp_path / "hosts", ["hp1", "hp2"]) as made:
        for host in made:
            provide_program(host, tmp_path / "programs")
        write_corosync_files(made)
        with boot_systemd(made[0]) as one, boot_systemd(made[1]) as two:
            members = [one, two]
            for host in members:
                host.run("systemctl", "enable", "--now", "corosync")
                host.run(f"{PROGRAM}/bin/clusterctl", "install", "--compat")
            wait_until(lambda: all(is_corosync_whole(host, 2) for host in members))
            assert corosync_unit(one) == ("corosync", "active")
            run_import(members)
            assert corosync_unit(one) == ("clusterd-compat", "active")
            assert is_corosync_whole(two, 2)
            run_import(members, "--undo")
            assert corosync_unit(one) == ("corosync", "active")
            assert one.run("systemctl", "is-enabled", "clusterd", check=False).stdout == "disabled\n"
            one.run_line("touch /etc/pve/file && rm /etc/pve/file")
