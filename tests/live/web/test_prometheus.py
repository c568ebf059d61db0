"""A real Prometheus finds and monitors a lab's nodes with the configuration in docs/how-to/monitor-a-cluster.md."""

from __future__ import annotations

import json
import shutil
import socket
import ssl
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any
from urllib.parse import urlencode
from urllib.request import urlopen

import pytest

from clusterd.web.app import HERE
from tests.harness.cluster import Cluster
from tests.harness.examples import example
from tests.harness.processes import DIE_WITH_US, ROOT
from tests.harness.waiting import wait_until

pytestmark = [
    pytest.mark.full,
    pytest.mark.timeout(120),
    pytest.mark.needs("prometheus"),
]


@pytest.mark.system
def test_prometheus_finds_and_monitors_all_nodes(lab: Callable[..., Cluster], tmp_path: Path):
    cluster = lab(2)
    nodes = {node: cluster.lab.addresses(node)[0] for node in (1, 2)}
    port = free_port(nodes[1])
    for node in nodes:
        status, _, problem = cluster.ctl(node, "updatecerts")
        assert status == 0, problem
    configure(tmp_path, cluster, {f"hp{node}:8006": f"{address}:{port}" for node, address in nodes.items()})
    with ExitStack() as services:
        for node, address in nodes.items():
            options = ["--socket", cluster.lab.socket(node), "--address", address, "--port", str(port)]
            services.enter_context(running(sys.executable, "-m", "clusterd.web", *options))
        trusted = ssl.create_default_context(cafile=tmp_path / "clusterd.pem")
        for address in nodes.values():
            wait_until(lambda url=f"https://{address}:{port}/join": read(url, trusted), "the web service answers")
        prometheus = services.enter_context(running_prometheus(tmp_path))
        names = {(cluster.status(1)["cluster"]["name"], node["name"]) for node in cluster.status(1)["nodes"]}
        wait_until(lambda: quorate_nodes(prometheus) == names, "both nodes are monitored")
        assert len(prometheus("targets")["activeTargets"]) == 2  # although both nodes list both
        wait_until(lambda: states_of_rules(prometheus("rules")) == {("ok", "inactive")}, "no alert is raised")
        for query in panel_queries():
            wait_until(lambda query=query: prometheus("query", query=query)["result"], f"data for {query}")


def configure(place: Path, cluster: Cluster, names: dict[str, str]) -> None:
    """Follow docs/how-to/monitor-a-cluster.md. names: name in the documentation -> address."""
    text = example("docs/how-to/monitor-a-cluster.md", "scrape_configs")
    for name, address in names.items():
        assert name in text
        text = text.replace(name, address)
    (place / "prometheus.yml").write_text(f"global: {{ scrape_interval: 1s, evaluation_interval: 1s }}\n{text}")
    shutil.copy(HERE / "monitoring/prometheus-alerts.yml", place)
    status, answer, problem = cluster.ctl(1, "api-token", "create", "prometheus")
    assert status == 0, problem
    (place / "clusterd.token").write_text(answer["token"])
    with cluster.client(1) as client:
        (place / "clusterd.pem").write_bytes(client.cat("pve-root-ca.pem")["data"])


@contextmanager
def running_prometheus(place: Path) -> Iterator[Callable[..., Any]]:
    """Yield a function that calls Prometheus' API: `call("query", query="up")`."""
    own = f"127.0.0.1:{free_port('127.0.0.1')}"
    options = [f"--config.file={place}/prometheus.yml", f"--storage.tsdb.path={place}/data", "--log.level=error"]
    with running("prometheus", *options, f"--web.listen-address={own}"):
        wait_until(lambda: read(f"http://{own}/-/ready"), "Prometheus answers")
        yield lambda path, **query: json.loads(read(f"http://{own}/api/v1/{path}?{urlencode(query)}"))["data"]


def read(url: str, trusted: ssl.SSLContext | None = None) -> bytes:
    """Return the response, or nothing if the server does not answer yet."""
    try:
        with urlopen(url, context=trusted) as response:
            return bytes(response.read())
    except OSError:
        return b""


def quorate_nodes(prometheus: Callable[..., Any]) -> set[tuple[str, str]]:
    rows = prometheus("query", query="clusterd_quorate == 1")["result"]
    return {(row["metric"]["cluster"], row["metric"]["instance"]) for row in rows}


def states_of_rules(answer: Any) -> set[tuple[str, str]]:
    return {(rule["health"], rule["state"]) for group in answer["groups"] for rule in group["rules"]}


def panel_queries() -> list[str]:
    """Return the queries of the dashboard, with values for its variables."""
    panels = json.loads((HERE / "monitoring/grafana-dashboard.json").read_text())["panels"]
    texts = [target["expr"] for panel in panels for target in panel["targets"]]
    return [text.replace("$cluster", ".+").replace("$__rate_interval", "10s") for text in texts]


@contextmanager
def running(*command: str) -> Iterator[None]:
    process = subprocess.Popen([*DIE_WITH_US, *command], cwd=ROOT)
    try:
        yield
    finally:
        process.terminate()
        process.wait(10)


def free_port(address: str) -> int:
    with socket.create_server((address, 0)) as server:
        return int(server.getsockname()[1])
