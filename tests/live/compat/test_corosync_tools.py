"""corosync-quorumtool and corosync-cfgtool print the same on clusterd as on corosync, with the same nodes."""

from __future__ import annotations

import re
from collections.abc import Iterator

import pytest

from tests.harness import corosync_peers
from tests.harness.arbitrated import create_cluster
from tests.harness.compat_hosts import start, start_listeners
from tests.harness.corosync_peers import Watcher, stop_program
from tests.harness.hosts import NamespaceHost, hosts
from tests.harness.waiting import wait_until

pytestmark = [
    pytest.mark.full,
    pytest.mark.timeout(300),
    pytest.mark.needs("root", *corosync_peers.PROGRAMS),
]
QUESTIONS = (
    "corosync-quorumtool",
    "corosync-quorumtool -siH",
    "corosync-quorumtool -l",
    "corosync-quorumtool -sp",
    "corosync-quorumtool -a",
    "corosync-cfgtool -s",
    "corosync-cfgtool -bs",
    "corosync-cfgtool -n",
    "corosync-cfgtool -a 2",
    "corosync-cfgtool -a 9",
    "corosync-quorumtool -e 1",
    "corosync-quorumtool -e 9",
    "corosync-quorumtool -v 1 -n 9",
    "corosync-cfgtool -k 9",
    "corosync-cfgtool -L",
    "corosync-cfgtool -R",
)
NODE = "node {{\nnodeid: {}\nname: {}\nring0_addr: {}\n}}\n"
CONFIGURATION = """\
totem {{
version: 2
cluster_name: prod
transport: knet
}}
nodelist {{
{nodes}}}
quorum {{
provider: corosync_votequorum
}}
logging {{
to_syslog: no
}}
"""
VARIABLE = re.compile(r"^(Date: +|Ring ID: +\d+\.).*$|(?<= mtu: )\d+|(?<=onwire \(min/max/cur\): ).*$", re.MULTILINE)
"""The parts that differ between two runs of one cluster, and knet's own numbers."""


def answers(host: NamespaceHost) -> dict[str, tuple[int, str, str]]:
    """Return the exit status, output and errors of each command on the host."""
    found = {}
    for question in QUESTIONS:
        done = host.run(*question.split(), check=False)
        found[question] = done.returncode, VARIABLE.sub(r"\1...", done.stdout), done.stderr
    return found


def nodes_at(host: NamespaceHost) -> str:
    """Return the line with the number of nodes, or "" if the services do not answer."""
    output = host.run("corosync-quorumtool", "-s", check=False).stdout
    return next((line for line in output.splitlines() if line.startswith("Nodes:")), "").split(":")[-1].strip()


@pytest.fixture(scope="module")
def trio(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[list[NamespaceHost], dict[str, dict]]]:
    """Yield a cluster of clusterd, and what the tools printed when the same hosts ran corosync."""
    with hosts(tmp_path_factory.mktemp("tools"), ["n1", "n2", "n3"]) as made:
        nodes = "".join(NODE.format(host.number, host.name, host.address()) for host in made)
        for host in made:
            host.run("sh", "-c", "cat > /etc/corosync/corosync.conf", stdin=CONFIGURATION.format(nodes=nodes))
            host.run("corosync")
        wait_until(lambda: all(nodes_at(host) == "3" for host in made))
        expected = {"all": answers(made[0])}
        stop_program(made[2], "corosync", "KILL")
        wait_until(lambda: nodes_at(made[0]) == "2")
        expected["two"] = answers(made[0])
        stop_program(made[1], "corosync", "KILL")
        wait_until(lambda: nodes_at(made[0]) == "1")
        expected["one"] = answers(made[0])
        stop_program(made[0], "corosync")
        create_cluster("prod", made)
        for host in made:
            start_listeners(host)
        yield made, expected


def test_the_tools_print_the_same(trio: tuple[list[NamespaceHost], dict[str, dict]]):
    """With all nodes, with a majority, and without quorum."""
    made, expected = trio
    assert answers(made[0]) == expected["all"]
    made[2].power_off()
    wait_until(lambda: nodes_at(made[0]) == "2")
    assert answers(made[0]) == expected["two"]
    made[1].power_off()
    wait_until(lambda: nodes_at(made[0]) == "1")
    assert answers(made[0]) == expected["one"]
    for host in made[1:]:
        start(host)
    wait_until(lambda: nodes_at(made[0]) == "3")


def test_a_node_is_stopped_from_another_one(trio: tuple[list[NamespaceHost], dict[str, dict]]):
    """Its programs are disconnected before it leaves. Otherwise, Pacemaker would stop all resources."""
    one, _, three = trio[0]
    watcher = Watcher(three)
    one.run("corosync-cfgtool", "-k", "3")
    wait_until(lambda: nodes_at(one) == "2")
    wait_until(lambda: not nodes_at(three))
    watcher.close()
    assert all(verdict.quorate for verdict in watcher.verdicts)
    three.control_service("start")
    wait_until(lambda: nodes_at(one) == "3")
