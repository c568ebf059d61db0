"""An unmodified corosync-qdevice casts the vote of a corosync-qnetd for programs on clusterd."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from tests.harness import corosync_peers
from tests.harness.arbitrated import create_cluster
from tests.harness.compat_hosts import start_listeners
from tests.harness.corosync_peers import CorosyncCluster, Watcher, start_qnetd
from tests.harness.hosts import NamespaceHost, hosts
from tests.harness.waiting import wait_until

pytestmark = [
    pytest.mark.full,
    pytest.mark.timeout(300),
    pytest.mark.needs("root", *corosync_peers.PROGRAMS),
]
FILE = "/etc/clusterd/corosync.conf"


def configure_device(host: NamespaceHost, votes: int) -> None:
    """Give the cluster a quorum device without an arbiter of clusterd, with corosync's own command."""
    text = re.sub(r"(?s)\n *device \{.*?\}", "", host.run("cat", FILE).stdout)
    text = re.sub(r"config_version: (\d+)", lambda found: f"config_version: {int(found[1]) + 1}", text)
    text = text.replace("quorum {", f"quorum {{\n device {{\n  model: net\n  votes: {votes}\n }}")
    host.run("sh", "-c", f"cat > {FILE}", stdin=text)
    host.run("corosync-cfgtool", "-R")


def test_the_vote_keeps_a_single_node_quorate(tmp_path: Path):
    """The programs never receive a loss of quorum, but clusterd's own clients do."""
    with hosts(tmp_path, ["n1", "n2", "qnetd"]) as (one, two, arbiter):
        create_cluster("prod", [one, two])
        for host in (one, two):
            start_listeners(host)
        authority = start_qnetd(arbiter)
        CorosyncCluster("prod", [one, two], arbiter.address()).set_up(authority)
        configure_device(one, 0)
        configure_device(one, 1)
        for host in (one, two):
            for key, value in (("host", arbiter.address()), ("algorithm", "ffsplit")):
                host.run("corosync-cmapctl", "-s", f"quorum.device.net.{key}", "str", value)
            host.run("mkdir", "-p", "/run/corosync-qdevice")
            host.run("corosync-qdevice")
        wait_until(lambda: one.run("corosync-quorumtool", "-s").stdout.count("    A,V,NMW ") == 2)
        watcher = Watcher(one)
        two.power_off()
        wait_until(lambda: watcher.verdicts[-1].nodes == 1)
        watcher.close()
        assert all(verdict.quorate for verdict in watcher.verdicts)
        assert "counts only for programs written for corosync" in one.ctl("quorum", check=False).stdout
