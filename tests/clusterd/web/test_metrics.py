"""Metrics of a node, and the list of nodes that Prometheus monitors."""

from __future__ import annotations

import datetime as dt
import subprocess
from collections.abc import Callable
from typing import Any

import pytest

from clusterd.auth import certificates
from clusterd.client import Client
from clusterd.host.certificate_fields import read_certificate
from clusterd.web.metrics.exposition import gauge, write_metrics
from tests.clusterd.conftest import ServedNode
from tests.clusterd.web.browser import Browser, FakeUsers

PATHS = ("/metrics", "/metrics/ha_cluster", "/metrics/pve")
GUEST = "60:web:running:0:1795345182:2:0.25:2048:1024:4096:U:7:8:9:10"


@pytest.fixture
def node(serve: Callable[..., ServedNode]) -> ServedNode:
    """A served fake node with users."""
    return serve(users=FakeUsers())


def scrape(node: ServedNode, path: str) -> set[str]:
    """Return the lines that a viewer's token can read."""
    answer = Browser(node.path, user="").get(path, headers={"authorization": "Bearer anna:secret"})
    assert answer.status_code == 200 and answer.headers["content-type"].startswith("text/plain; version=0.0.4")
    return set(answer.text.splitlines())


def test_own_metrics(node: ServedNode):
    """Every sample has a type, and a value from the node's status."""
    node.run_in_loop(lambda: node.backend.members.remove(3))
    lines = scrape(node, "/metrics")
    assert {
        "# TYPE clusterd_quorate gauge",
        "clusterd_quorate 1",
        'clusterd_votes{type="quorum"} 2',
        'clusterd_votes{type="total"} 2',
        'clusterd_node_online{node="n2"} 1',
        'clusterd_node_online{node="n3"} 0',
        'clusterd_node_lag_messages{node="n2"} 0',
        'clusterd_link_up{peer="n2",link="0"} 1',
        'clusterd_link_up{peer="n3",link="1"} 0',
        'clusterd_link_latency_seconds{peer="n2",link="0"} 0.0002',
        "# TYPE clusterd_link_bytes_total counter",
        'clusterd_link_bytes_total{peer="n2",link="0",direction="sent"} 123456',
        'clusterd_dropped_total{reason="replayed"} 0',
        "clusterd_store_writable 1",
        'clusterd_info{node="n1",version="0.1.0"} 1',
    } <= lines


def test_unknown_values_are_left_out(node: ServedNode):
    """A node that is offline has no lag, and without a path there is no latency. Zero would look perfect."""
    node.run_in_loop(lambda: node.backend.members.remove(3))
    names = "".join(line for line in scrape(node, "/metrics") if 'node="n3"' in line or 'peer="n3"' in line)
    assert "lag" not in names and "latency" not in names


def test_the_end_of_the_certificate(node: ServedNode):
    """It is reported also after the certificate has expired."""
    before = dt.datetime.now(dt.UTC) - dt.timedelta(days=4000)
    authority = certificates.create_authority("prod", before)
    pair = certificates.create_node_certificate(authority, "n1", ["n1"], before)
    with Client(node.path) as client:
        client.mkdir("nodes/n1", parents=True)
        client.put("nodes/n1/pve-ssl.pem", pair.certificate + authority.certificate)
    (line,) = (line for line in scrape(node, "/metrics") if line.startswith("clusterd_certificate_end_seconds "))
    end = float(line.split()[1])
    assert end == read_certificate(pair.certificate).end
    assert before.timestamp() < end < dt.datetime.now(dt.UTC).timestamp()


def test_problems_are_counted(node: ServedNode, monkeypatch: pytest.MonkeyPatch):
    """Their texts are no labels, because they change all the time."""
    problem = {"severity": "warning", "node": 2, "text": 'a "text"', "fix": None, "check": "disk space"}
    status = {**node.backend.status(), "problems": [problem, {**problem, "node": 3}]}
    monkeypatch.setattr(node.backend, "status", lambda: status)
    assert 'clusterd_problems{check="disk_space",severity="warning"} 2' in scrape(node, "/metrics")


def test_names_of_ha_cluster_exporter(node: ServedNode):
    """A link is faulty only if a member cannot be reached on it."""
    node.run_in_loop(lambda: node.backend.members.remove(3))
    assert {
        "ha_cluster_corosync_quorate 1",
        'ha_cluster_corosync_quorum_votes{type="expected_votes"} 3',
        'ha_cluster_corosync_member_votes{node_id="1",node="n1",local="true"} 1',
        'ha_cluster_corosync_rings{ring_id="1.1a8",node_id="1",number="1",address="127.77.1.1"} 1',
        "ha_cluster_corosync_ring_errors 0",
        'ha_cluster_pacemaker_nodes{node="n1",type="member",status="dc"} 1',
        'ha_cluster_pacemaker_nodes{node="n3",type="member",status="online"} 0',
    } <= scrape(node, "/metrics/ha_cluster")


def test_names_of_the_exporter_for_proxmox(node: ServedNode, monkeypatch: pytest.MonkeyPatch):
    """Guests are included if a program reports their usage."""
    metrics = [*node.backend.metrics("", False)["metrics"], {"node": "n1", "key": "pve2.3-vm/100", "text": GUEST}]
    monkeypatch.setattr(node.backend, "metrics", lambda key, history: {"metrics": [{"time": 1.5} | m for m in metrics]})
    listed = '{"version": 1, "ids": {"100": {"node": "n1", "type": "qemu", "version": 1}}}'
    monkeypatch.setattr(node.backend, "special", lambda name: {"name": name, "text": listed})
    lines = scrape(node, "/metrics/pve")
    assert {
        'pve_up{id="cluster/lab"} 1',
        'pve_up{id="node/n1"} 1',
        'pve_up{id="qemu/100"} 1',
        'pve_node_info{id="node/n1",level="",name="n1",nodeid="1"} 1',
        'pve_cluster_info{id="cluster/lab",nodes="3",quorate="1",version="1"} 1',
        'pve_cpu_usage_ratio{id="node/n1"} 0.25',
        'pve_memory_size_bytes{id="node/n1"} 8589934592',
        'pve_uptime_seconds{id="node/n1"} 7200',
        'pve_memory_usage_bytes{id="qemu/100"} 1024',
        'pve_network_receive_bytes_total{id="qemu/100"} 7',
        'pve_guest_info{id="qemu/100",node="n1",name="web",type="qemu",template="0",tags=""} 1',
    } <= lines
    assert not any(line.startswith('pve_disk_usage_bytes{id="qemu/100"}') for line in lines)  # reported as unknown


def test_special_characters():
    """Any text can be a label, and it stays on its line."""
    metric = gauge("a", "One\nline")
    metric.add(0.5, name='a "b" \\ c\nd \ud800')
    assert write_metrics([metric, gauge("empty", "No samples")]) == (
        b'# HELP a One\\nline\n# TYPE a gauge\na{name="a \\"b\\" \\\\ c\\nd ?"} 0.5\n'
    )


@pytest.mark.system
@pytest.mark.needs("promtool")
@pytest.mark.parametrize("path", PATHS)
def test_prometheus_accepts_the_metrics(node: ServedNode, path: str):
    """promtool finds neither syntax errors nor names that break Prometheus' conventions."""
    text = "\n".join(Browser(node.path).get(path).text.splitlines()) + "\n"
    done = subprocess.run(["promtool", "check", "metrics"], input=text, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout + done.stderr) == (0, "")


@pytest.mark.parametrize("path", [*PATHS, "/metrics/targets", "/api2/json/version"])
def test_only_users_may_read(node: ServedNode, path: str):
    for headers in (
        {},
        {"authorization": "Bearer nobody:secret"},
        {"authorization": "PVEAPIToken=a@pve!nobody=secret"},
    ):
        assert Browser(node.path, user="").get(path, headers=headers).status_code == 401
    node.stop()
    assert Browser(node.path).get(path).status_code == 503


@pytest.mark.parametrize(
    ("base", "targets"),
    [
        ("https://127.77.1.1:8006", ["127.77.1.1:8006", "127.77.1.2:8006", "127.77.1.3:8006"]),
        ("https://n1", ["n1:8006", "n2:8006", "n3:8006"]),
        ("https://n1.example.com:9000", ["n1.example.com:9000", "n2.example.com:9000", "n3.example.com:9000"]),
        ("https://[fd00::1]", ["[fd00::1]:8006", "127.77.0.2:8006", "127.77.0.3:8006"]),
    ],
    ids=["address of a link", "name", "name with domain", "other address"],
)
def test_targets_are_in_the_network_of_the_request(node: ServedNode, base: str, targets: list[str]):
    """Prometheus may not reach the cluster's own networks."""
    browser = Browser(node.path, user="")
    del browser.headers["sec-fetch-site"]
    groups: Any = browser.get(f"{base}/metrics/targets", headers={"authorization": "Bearer anna:secret"}).json()
    assert [group["targets"] for group in groups] == [[one] for one in targets]
    assert [group["labels"] for group in groups] == [{"cluster": "lab", "instance": f"n{i}"} for i in (1, 2, 3)]
