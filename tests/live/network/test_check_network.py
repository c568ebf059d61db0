"""`link check` finds a firewall, a lossy link and a small MTU with real kernels (root only)."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from tests.harness.cluster import Cluster, clusterctl
from tests.harness.networks import connect, namespaces, run_inside
from tests.harness.processes import ROOT
from tests.harness.waiting import wait_until
from tests.harness.wired_cluster import start_wired_cluster

pytestmark = [pytest.mark.full, pytest.mark.needs("root")]
CLUSTERCTL = [sys.executable, "-m", "clusterd.cli.main"]
HERE = {**os.environ, "CLUSTERD_SOCKET": "/nowhere/clusterd.sock"}
"""An environment in which clusterctl finds no daemon on this machine."""


@pytest.fixture
def hosts() -> Iterator[list[str]]:
    """Yield two hosts without a daemon, connected by two links: host i has 10.78.K.i on ethK."""
    with namespaces(2) as names:
        for link in (0, 1):
            connect(names, f"eth{link}", [f"10.78.{link}.1/24", f"10.78.{link}.2/24"])
        yield names


def add_drop_rule(name: str, chain: str, rule: str) -> None:
    """Make the firewall of a namespace drop matching packets."""
    table = f"table inet test {{ chain {chain} {{ type filter hook {chain} priority 0; {rule} drop; }}; }}"
    run_inside(name, "nft", "-f", "-", input=table)


@contextmanager
def run_listener(name: str, *options: str) -> Iterator[tuple[str, subprocess.Popen[str]]]:
    """Run `link check --listen` in a namespace. Yield its code and the process."""
    command = ["ip", "netns", "exec", name, *CLUSTERCTL, "link", "check", "--listen", "--json", *options]
    listener = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, cwd=ROOT, env=HERE)
    try:
        assert listener.stdout is not None
        yield json.loads(listener.stdout.readline())["code"], listener
    finally:
        listener.kill()
        listener.communicate()


def check_network(name: str, *words: str, code: str = "") -> tuple[int, Any, str]:
    words = (*words, "--code-file", "-") if code else words
    command = ["ip", "netns", "exec", name, *CLUSTERCTL, "link", "check", *words, "--json"]
    done = subprocess.run(
        command, input=code, capture_output=True, text=True, timeout=60, cwd=ROOT, env=HERE, check=False
    )
    return done.returncode, json.loads(done.stdout), done.stderr


def messages(answer: Any) -> str:
    return " ".join(finding["message"] for finding in answer["findings"])


@pytest.mark.system
def test_two_hosts_without_a_cluster_can_be_checked(hosts: list[str]) -> None:
    """Both links between two hosts are measured, and the listener reports the results and exits."""
    with run_listener(hosts[1]) as (code, listener):
        status, answer, _ = check_network(hosts[0], "10.78.0.2", "10.78.1.2", code=code)
        assert status == 0, answer
        assert [(row["link"], row["mtu_there"], row["mtu_back"]) for row in answer["probes"]] == [
            (0, 1500, 1500),
            (1, 1500, 1500),
        ]
        assert all(row["answered"] == row["sent"] >= 50 for row in answer["probes"])
        results = json.loads(listener.communicate(timeout=10)[0])["heard"]
        assert [(each["link"], each["remote"], each["loss"]) for each in results] == [
            (0, "10.78.0.1:5405", 0),
            (1, "10.78.1.1:5406", 0),
        ]
        assert listener.returncode == 0


def test_a_blocked_port_is_reported(hosts: list[str]) -> None:
    """A blocked port is reported with the rule that opens it, and the other link is measured."""
    add_drop_rule(hosts[1], "input", "udp dport 5406")
    with run_listener(hosts[1]) as (code, _):
        status, answer, _ = check_network(hosts[0], "10.78.0.2", "10.78.1.2", code=code)
    assert status == 1
    (blocked,) = [finding for finding in answer["findings"] if finding["level"] == "bad"]
    assert blocked["message"] == "Link 1 to 10.78.1.2 does not work: no answer from UDP port 5406."
    assert blocked["command"] == "nft insert rule inet filter input udp dport 5406 accept"
    assert answer["probes"][0]["state"] == "measured"


def test_loss_and_a_small_mtu_are_reported_by_direction(hosts: list[str]) -> None:
    """A lossy link and a small MTU are reported for the direction in which they occur."""
    add_drop_rule(hosts[1], "input", "udp dport 5405 numgen inc mod 4 0")
    add_drop_rule(hosts[0], "input", "udp dport 5406 ip length > 1400")
    with run_listener(hosts[1]) as (code, _):
        status, answer, _ = check_network(hosts[0], "10.78.0.2", "10.78.1.2", code=code)
    lossy, small = answer["probes"]
    assert status == 1
    assert 0.2 <= lossy["loss_there"] <= 0.3 and lossy["loss_back"] == 0
    assert (small["mtu_there"], small["mtu_back"]) == (1500, 1400)
    assert "Link 0 to 10.78.0.2 loses 2" in messages(answer)
    assert "passes packets of up to 1400 bytes, but the local interface allows 1500" in messages(answer)


@pytest.mark.parametrize("filtering, lost", [(1, ["trains_there"]), (0, ["trains_back"])])
def test_a_filter_that_drops_trains_is_reported(hosts: list[str], filtering: int, lost: list[str]) -> None:
    """A firewall sees datagrams that are sent together as one long packet. It may drop only those."""
    add_drop_rule(hosts[filtering], "input", "udp dport 5405 meta length > 1500")
    with run_listener(hosts[1]) as (code, _):
        status, answer, _ = check_network(hosts[0], "10.78.0.2", "10.78.1.2", code=code)
    filtered, good = answer["probes"]
    assert status == 0 and filtered["answered"] == filtered["sent"]
    assert (filtered["mtu_there"], filtered["mtu_back"]) == (1500, 1500)
    assert [key for key in ("trains_there", "trains_back") if not filtered[key]] == lost
    assert good["trains_there"] and good["trains_back"]
    (finding,) = [finding for finding in answer["findings"] if finding["level"] == "usable"]
    assert finding["message"].startswith("Link 0 to 10.78.0.2 loses packets that are sent together")


def test_a_closed_port_and_a_port_in_use_are_reported(hosts: list[str]) -> None:
    """A port without a listener is reported as refused, and an occupied port with the process that uses it."""
    with run_listener(hosts[1], "--links", "0") as (code, _):
        status, answer, _ = check_network(hosts[0], "10.78.0.2", "10.78.1.2", code=code)
        assert status == 1
        assert [row["state"] for row in answer["probes"]] == ["measured", "refused"]
    with run_listener(hosts[1]) as (code, _):
        status, answer, stderr = check_network(hosts[1], "10.78.0.1", code=code)
    assert status == 1 and answer["error"]["code"] == "FAILED"
    assert "UDP port 5405 is in use by " in stderr and "(process " in stderr


def test_a_blocked_port_between_members_is_reported(tmp_path: Path) -> None:
    """A port that a firewall blocks between two members is reported on both sides, with the direction."""
    with start_wired_cluster(tmp_path / "wired") as (cluster, wires):
        host = wires.space(3)
        add_drop_rule(host, "input", "udp dport 5406 ip6 saddr fd77:1::1")
        wait_until(lambda: paths_down(cluster, 1) == {(3, 1)}, "link 1 down")
        status, answer, _ = cluster.ctl(1, "link", "check")
        assert status == 1
        states = {(row["name"], row["link"]): row["state"] for row in answer["probes"]}
        assert states == {("n2", 0): "measured", ("n2", 1): "measured", ("n3", 0): "measured", ("n3", 1): "silent"}
        assert "Link 1 to n3 does not work: no packet from this host arrives there." in messages(answer)
        status, answer, _ = cluster.ctl(3, "link", "check")
        assert "Link 1 to n1 does not work: packets arrive there, but no reply comes back." in messages(answer)


def paths_down(cluster: Cluster, node: int) -> set[tuple[int, int]]:
    return {(row["peer"], row["link"]) for row in cluster.links(node)["links"] if row["state"] != "up"}


def test_a_member_listens_on_its_own_ports(three: Cluster) -> None:
    """A member can listen on the ports that it already uses, while another member measures the network to it."""
    command = [*CLUSTERCTL, "--socket", three.lab.socket(2), "link", "check", "--listen", "--json"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, cwd=ROOT) as listener:
        assert listener.stdout is not None
        invitation = json.loads(listener.stdout.readline())
        words = [*invitation["command"].split()[1:], "--code-file", "-", "--json"]
        done = clusterctl("--socket", three.lab.socket(1), *words, stdin=invitation["code"].encode())
        answer = json.loads(done.stdout)
        assert done.returncode == 0, answer
        assert [(row["link"], row["loss_there"], row["loss_back"]) for row in answer["probes"]] == [
            (0, 0, 0),
            (1, 0, 0),
        ]
        assert all(row["trains_there"] and row["trains_back"] for row in answer["probes"])
        assert [each["loss"] for each in json.loads(listener.stdout.read())["heard"]] == [0, 0]
    assert three.dropped(2)["malformed"] == 0
