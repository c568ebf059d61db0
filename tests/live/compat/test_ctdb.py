"""Debian's ctdb elects its leader with `clusterctl lock ctdb` as its cluster lock."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.harness.arbitrated import create_cluster
from tests.harness.examples import example
from tests.harness.hosts import NamespaceHost, hosts
from tests.harness.waiting import wait_until

pytestmark = [
    pytest.mark.full,
    pytest.mark.timeout(200),
    pytest.mark.needs("root", "ctdbd"),
]
CONFIG = """
[logging]
    location = file:/var/log/ctdb.log
[legacy]
    realtime scheduling = false
"""


def leader(members: list[NamespaceHost]) -> NamespaceHost | None:
    """Return the member that holds the lock, if all members have recovered with it as their leader."""
    locks = json.loads(members[0].ctl("lock", "list", "--json").stdout)["leases"]
    holders = [host for host in members for lock in locks if lock["holder"]["node_name"] == host.name]
    for host in members:
        status = host.run("ctdb", "status", check=False).stdout
        expected = ("Recovery mode:NORMAL", f"Size:{len(members)}\n", *(f"Leader:{one.number - 1}" for one in holders))
        if not holders or not all(text in status for text in expected):
            return None
    return holders[0]


@pytest.mark.system
def test_another_node_leads_after_the_leader_has_died(tmp_path: Path) -> None:
    lock = example("docs/reference/corosync-programs.md", "cluster lock").replace("/usr", str(tmp_path))
    with hosts(tmp_path, ["n1", "n2", "n3"]) as members:
        create_cluster("prod", members)
        for host in members:
            host.run("tee", "/etc/ctdb/ctdb.conf", stdin=CONFIG + lock)
            host.run("tee", "/etc/ctdb/nodes", stdin="".join(f"{one.address()}\n" for one in members))
            host.run("tee", "/etc/ctdb/ctdb.tunables", stdin="KeepaliveInterval=1\n")  # detects a death in 5 s, not 25
            host.run_line("mkdir /run/ctdb && ctdbd >/dev/null 2>&1")
        wait_until(lambda: leader(members), timeout=60)
        first = leader(members)
        assert first is not None
        first.power_off()
        wait_until(lambda: leader([host for host in members if host is not first]), timeout=90)
