"""Hostile arbiters, and hosts with the wrong keys: they cost little, and the log names each of them in one line."""

from __future__ import annotations

import json
import os
import re
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass

import pytest

from quorum.device.credentials import PATH
from tests.harness.arbitrated import able_nodes, create_cluster, is_complete, set_up_arbiter, wait_complete
from tests.harness.corosync_peers import start_arbiter, stop_program
from tests.harness.hosts import NamespaceHost, hosts
from tests.harness.join_site import client_of
from tests.harness.waiting import wait_until
from tests.live.arbiter.hostile_arbiter import ATTACKS

pytestmark = [
    pytest.mark.full,
    pytest.mark.timeout(300),
    pytest.mark.needs("root"),
]
ATTEMPTS = 2
"""The number of times that each node is attacked."""
INTRUDER = """
import sys
from pathlib import Path
from clusterd.client import ClientError
from clusterd.jobs.arbiter_enrollment import connect
from quorum.device.credentials import DeviceCredentials
from quorum.device.types import Algorithm, TieBreaker
from quorum.device.wire import MessageKind, Message, encode
from transport.ids import RingId

key = DeviceCredentials.decode(Path(sys.argv[2]).read_bytes())
introduction = Message(
    MessageKind.INIT, seq=3, node=2, algorithm=Algorithm.FFSPLIT, heartbeat_ms=8000, ring=RingId(4, 2)
)
introduction.tie_breaker = TieBreaker()
for _ in range(20):
    try:
        with connect(sys.argv[1], 5403, "prod", key) as connection:
            connection.sendall(encode(introduction))
            if connection.recv(4096):
                print("accepted")
    except ClientError:
        pass
"""
"""Connects as node 2 of `prod` with the key in a file, 20 times."""


@dataclass
class Site:
    nodes: list[NamespaceHost]
    other: NamespaceHost
    arbiter: NamespaceHost


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    """Yield the cluster `prod` with an arbiter, and another host."""
    with hosts(tmp_path_factory.mktemp("hostile"), ["hp1", "hp2", "hp3", "pi"]) as (one, two, other, arbiter):
        start_arbiter(arbiter)
        create_cluster("prod", [one, two])
        set_up_arbiter(one, arbiter)
        yield Site([one, two], other, arbiter)


def daemon_of(host: NamespaceHost) -> int:
    """Return the daemon's pid, as seen by this process."""
    found = host.run("pgrep", "-f", "[c]lusterd --config|-m [c]lusterd( |$)").stdout.split()
    return int(found[0])


def usage(host: NamespaceHost) -> tuple[float, int]:
    """Return the processor time in seconds and the resident memory in KiB of the daemon on a host."""
    pid = daemon_of(host)
    stat = host.run("cat", f"/proc/{pid}/stat").stdout.rpartition(")")[2].split()
    status = host.run("cat", f"/proc/{pid}/status").stdout
    ticks = os.sysconf("SC_CLK_TCK")
    return (int(stat[11]) + int(stat[12])) / ticks, int(re.findall(r"VmRSS:\s+(\d+)", status)[0])


def log_lines(host: NamespaceHost, pattern: str) -> list[str]:
    log = host.run(
        "sh", "-c", "cat /var/lib/clusterd/clusterd.log /var/log/clusterd-qnetd.log 2>/dev/null", check=False
    )
    return [line for line in log.stdout.splitlines() if re.search(pattern, line)]


def attacks_on(host: NamespaceHost, arbiter: NamespaceHost) -> int:
    """Return how often the hostile arbiter has attacked a node."""
    return arbiter.run("cat", "/run/attacked").stdout.split().count(str(host.number))


@pytest.mark.parametrize("attack", ATTACKS)
def test_a_hostile_arbiter_costs_little(site: Site, attack: str) -> None:
    """The nodes stay quorate without it, and use the real arbiter as soon as it is back."""
    wait_complete(site.nodes)
    stop_program(site.arbiter, "clusterd-qnetd")
    before = [(usage(host), len(log_lines(host, "device:"))) for host in site.nodes]
    words = sys.executable, "-m", "tests.live.arbiter.hostile_arbiter", attack
    began = time.monotonic()
    site.arbiter.run(
        "sh", "-c", 'setsid "$@" >/run/attacked 2>/var/log/hostile & echo $! >/run/hostile.pid', "sh", *words
    )
    wait_until(lambda: all(attacks_on(host, site.arbiter) >= ATTEMPTS for host in site.nodes), timeout=60)
    duration = time.monotonic() - began
    after = [(usage(host), log_lines(host, "device:")) for host in site.nodes]
    able = able_nodes(site.nodes)
    site.arbiter.run("sh", "-c", "kill $(cat /run/hostile.pid)")
    start_arbiter(site.arbiter)
    wait_complete(site.nodes)
    assert site.arbiter.run("cat", "/var/log/hostile").stdout == ""
    assert len(able) == 2
    for ((seconds, memory), known), ((seconds_after, memory_after), lines) in zip(before, after, strict=True):
        print(attack, duration, seconds_after - seconds, memory_after - memory, lines[known:])
        assert seconds_after - seconds < duration / 2
        assert memory_after - memory < 20 << 10
        assert len(lines[known:]) <= 2 and "no connection to the arbiter" in lines[-1]


def restart_arbiter(site: Site) -> None:
    """Restart the arbiter, which otherwise logs only one line per address and minute."""
    stop_program(site.arbiter, "clusterd-qnetd")
    start_arbiter(site.arbiter)
    wait_complete(site.nodes)


def arbiters_log(site: Site, pattern: str) -> list[str]:
    log = site.arbiter.run("cat", "/var/log/clusterd-qnetd.log").stdout
    return re.findall(f".*{pattern}.*", log)


def intrude(site: Site, key: bytes) -> str:
    """Connect to the arbiter from the other host, as a node of `prod`. Return "accepted" for each success."""
    file = site.other.place / "key"
    file.write_bytes(key)
    return site.other.run(sys.executable, "-c", INTRUDER, site.arbiter.address(), str(file)).stdout


def test_another_cluster_cannot_take_the_name_or_its_votes(site: Site) -> None:
    """A second cluster `prod` is refused. A cluster with a valid key cannot speak for `prod`."""
    restart_arbiter(site)
    site.other.ctl("create", "prod")
    token = json.loads(site.arbiter.run("clusterd-qnetd", "invite", "--json").stdout)["token"]
    setup = "qdevice", "setup", site.arbiter.address(), "--token-file", "-"
    refused = site.other.ctl(*setup, stdin=token, check=False)
    assert "another cluster named prod already uses this arbiter" in refused.stderr
    assert len(arbiters_log(site, "another cluster named prod")) == 1
    restart_arbiter(site)
    site.other.ctl("leave", "--yes")
    site.other.ctl("create", "test")
    site.other.ctl(*setup, stdin=token)
    with client_of(site.other) as client:
        own = client.cat(PATH)["data"]
    assert intrude(site, own) == ""
    site.other.ctl("leave", "--yes")
    assert len(arbiters_log(site, "no certificate of cluster 'prod'")) == 1
    assert is_complete(site.nodes)


def test_the_key_of_a_removed_node_is_refused(site: Site) -> None:
    wait_complete(site.nodes)
    member = site.nodes[0]
    token = member.ctl("node", "invite", "--ttl", "1h").stdout.split()[0]
    site.other.ctl("add", member.address(), "--token-file", "-", stdin=token)
    with client_of(site.other) as client:
        stolen = client.cat(PATH)["data"]
    site.other.ctl("leave", "--yes")
    with client_of(member) as client:
        wait_until(lambda: client.cat(PATH)["data"] != stolen)
    restart_arbiter(site)
    assert intrude(site, stolen) == ""
    assert len(arbiters_log(site, "revoked key, perhaps from a node that was removed .* cluster=prod")) == 1
    assert is_complete(site.nodes)
