"""`make install-qnetd`: the arbiter with the rights of its unit, and its use of memory."""

from __future__ import annotations

import re
import socket
import subprocess
from pathlib import Path

import pytest

from clusterd.jobs.arbiter_enrollment import _receive, enroll
from quorum.device.credentials import DeviceCredentials
from quorum.device.types import Algorithm, TieBreaker
from quorum.device.wire import ListedNode, ListType, Message, MessageKind, encode
from tests.clusterd.qnetd.conftest import RunningArbiter, arbiter, connect
from tests.harness.hosts import NamespaceHost, hosts
from tests.harness.processes import ROOT
from tests.harness.systemd_host import boot_systemd
from tests.harness.waiting import wait_until
from transport.ids import RingId

__all__ = ["arbiter"]
pytestmark = [pytest.mark.full, pytest.mark.timeout(300)]
MAX_KIB = 45 << 10
CLUSTERS = 10
RING = RingId(4, 1)


def resident_kib(pid: int) -> int:
    """Return the resident memory of a process, shared pages included."""
    found = re.search(r"^Rss: +(\d+) kB", Path(f"/proc/{pid}/smaps_rollup").read_text(), re.MULTILINE)
    assert found is not None
    return int(found[1])


def test_ten_clusters_need_little_memory(arbiter: RunningArbiter) -> None:
    """With ten clusters of two nodes, the arbiter has less than 45 MiB, and each cluster has its vote."""
    connections = []
    for number in range(CLUSTERS):
        name = f"cluster-{number}"
        credentials = enroll("127.0.0.1", arbiter.port, name, arbiter.token(), frozenset())
        connections += [connect_node(arbiter.port, name, credentials, node) for node in (1, 2)]
    for connection in connections:
        report_ring(connection)
    wait_until(lambda: all(has_vote(cluster) for cluster in arbiter.ask("status")["clusters"]))
    assert arbiter.process is not None
    assert resident_kib(arbiter.process.pid) < MAX_KIB
    for connection in connections:
        connection.close()


def connect_node(port: int, cluster: str, credentials: DeviceCredentials, node: int) -> socket.socket:
    """Connect as a node of corosync."""
    connection = connect(port, credentials, cluster)
    init = Message(MessageKind.INIT, seq=3, node=node, algorithm=Algorithm.FFSPLIT, heartbeat_ms=60000, ring=RING)
    init.tie_breaker = TieBreaker()
    connection.sendall(encode(init))
    assert _receive(connection, MessageKind.INIT_REPLY).error == 0
    return connection


def report_ring(connection: socket.socket) -> None:
    """Report a configuration and a ring of two nodes."""
    nodes = ListedNode(1), ListedNode(2)
    connection.sendall(encode(Message(MessageKind.NODE_LIST, seq=4, list_type=ListType.INITIAL_CONFIG, nodes=nodes)))
    connection.sendall(
        encode(Message(MessageKind.NODE_LIST, seq=5, list_type=ListType.MEMBERSHIP, ring=RING, nodes=nodes))
    )


def has_vote(cluster: dict[str, object]) -> bool:
    nodes = cluster["nodes"]
    assert isinstance(nodes, list)
    return [node["vote"] for node in nodes] == [True, True]


@pytest.mark.system
@pytest.mark.needs("root")
@pytest.mark.needs("systemctl")
def test_the_installed_service(tmp_path: Path) -> None:
    """The unit starts at boot, with rights that suffice for certificates and records. `--remove` keeps its state."""
    with hosts(tmp_path, ["pi"]) as (made,):
        with boot_systemd(made) as host:
            assert "clusterd-qnetd is running" in install(host).stdout
            install(host)  # a second time changes nothing
            token = host.run("/usr/local/bin/clusterd-qnetd", "invite").stdout.split()[0]
            enrolled = "from clusterd.jobs.arbiter_enrollment import enroll; import sys\n"
            enrolled += "enroll('10.100.0.1', 5403, 'prod', sys.stdin.read(), frozenset())"
            host.run(str(ROOT / ".venv/bin/python"), "-c", enrolled, stdin=token)
            assert host.run("ps", "-o", "user:20=", "-C", "clusterd-qnetd").stdout.split() == ["clusterd-qnetd"]
            host.run("systemctl", "stop", "clusterd-qnetd")  # the next boot starts it
        with boot_systemd(made) as host:
            status = "/usr/local/bin/clusterctl", "qnetd", "status"
            wait_until(lambda: host.run(*status, check=False).returncode == 0)
            assert "Cluster prod: no node is connected" in host.run(*status).stdout
            assert host.run("journalctl", "--unit=clusterd-qnetd", "--priority=warning", "--quiet").stdout == ""
            install(host, "--remove")
            assert host.run("find", "/usr/local", "/etc/systemd", "-name", "*clusterd*").stdout == ""
            host.run("test", "-f", "/var/lib/clusterd-qnetd/identity.pem")


def install(host: NamespaceHost, *options: str) -> subprocess.CompletedProcess[str]:
    return host.run(str(ROOT / "packaging/install-qnetd.sh"), *options)
