"""A cluster is backed up, loses all its hosts, and is restored on new ones."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.hosts import NamespaceHost, hosts
from tests.harness.waiting import wait_until
from tests.live.joining.test_manual import member_names

pytestmark = [
    pytest.mark.full,
    pytest.mark.needs("root"),
]


@pytest.fixture
def three(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[NamespaceHost]]:
    with hosts(tmp_path_factory.mktemp("hosts"), ["one", "two", "new"]) as made:
        yield made


def add(host: NamespaceHost, member: NamespaceHost) -> None:
    token = member.run_line("clusterctl node invite").stdout.split()[0]
    host.ctl("add", member.address(), "--token-file", "-", stdin=token)


@pytest.mark.system
def test_a_lost_cluster_is_restored_on_a_new_host(three: list[NamespaceHost], tmp_path: Path) -> None:
    """The new host has all files, secrets included, and other hosts join it. A node of the lost cluster stays out."""
    one, two, new = three
    one.run_line("clusterctl create lost")
    add(two, one)
    one.run_line("echo 'dir: shared' > /etc/pve/storage.cfg; echo 'name: guest' > /etc/pve/qemu-server/100.conf")
    one.run_line("echo secret > /etc/pve/priv/own.key")
    done = one.ctl("backup", str(tmp_path / "backup"), "--passphrase-file", "-", stdin="three words here")
    assert "cluster lost at revision" in done.stdout
    files = one.run_line("cd /etc/pve && find nodes priv storage.cfg -type f | sort | xargs sha256sum").stdout
    for host in (one, two):
        host.power_off()

    restore = ("restore", str(tmp_path / "backup"), "--passphrase-file", "-", "--yes")
    refused = new.ctl(*restore, check=False, stdin="three words here")
    assert (refused.returncode, "add --as with one of one, two" in refused.stderr) == (2, True)
    assert new.ctl(*restore, "--as", "one", check=False, stdin="other words").returncode == 8
    assert not Path(f"/proc/{new.pid}/root/etc/clusterd/corosync.conf").exists()
    new.ctl(*restore, "--as", "one", stdin="three words here")
    assert member_names(new) == ["one"]
    now = new.run_line("cd /etc/pve && find nodes priv storage.cfg -type f | sort | xargs sha256sum").stdout
    renewed = {"nodes/one/pve-ssl.pem", "nodes/one/pve-ssl.key", "priv/pve-root-ca.key"}
    renewed |= {"nodes/two/pve-ssl.pem", "nodes/two/pve-ssl.key"}
    assert {line.split()[1] for line in {*files.splitlines()} ^ {*now.splitlines()}} <= renewed
    assert new.run_line("ls /etc/pve/ha/held").stdout == "100\n"
    assert "name: two" not in new.run_line("cat /etc/pve/corosync.conf").stdout
    assert "restored on one from a backup" in new.run_line("clusterctl log").stdout

    two.restart()
    two.control_service("start")  # it still has its old files
    assert json.loads(two.run_line("clusterctl quorum --json", check=False).stdout)["quorate"] is False
    assert member_names(new) == ["one"]
    two.run_line("clusterctl leave --alone --yes")
    add(two, new)
    wait_until(lambda: member_names(new) == ["one", "two"])
    assert two.run_line("cat /etc/pve/storage.cfg").stdout == "dir: shared\n"
