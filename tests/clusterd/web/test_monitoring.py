"""The alert rules and the dashboard, applied to the metrics of a fake cluster."""

from __future__ import annotations

import json
import re
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from clusterd.web.app import HERE
from clusterd.web.metrics.cluster import cluster_metrics
from clusterd.web.metrics.exposition import write_metrics
from tests.clusterd.fake import FakeBackend
from tests.test_docs import commands, problem_with

RULES = HERE / "monitoring/prometheus-alerts.yml"
DASHBOARD = HERE / "monitoring/grafana-dashboard.json"
DAY, MINUTES = 86400, 90


class View:
    """The metrics of one node. Prometheus' clock starts at 0 in these tests."""

    def __init__(self, number: int) -> None:
        backend = FakeBackend()
        backend.node_id, backend.node_name = number, f"n{number}"
        self.status, self.links = backend.status(), backend.links()
        self.links["links"] = [row for row in self.links["links"] if row["peer"] != number]
        self.status["loop"] = {"late_s": 0.5}
        self.status["ring"]["token_s"] = 0.6
        self.certificate_end = 400.0 * DAY
        self.uptime = f"0+60x{MINUTES}"
        self.answers = True

    def set_members(self, members: list[int], quorate: bool = True) -> None:
        for node in self.status["nodes"]:
            node["online"] = node["id"] in members
        for row in self.links["links"]:
            row["state"] = "up" if row["peer"] in members else "down"
        self.status["quorum"]["votes"]["total"] = len(members)
        self.status["quorum"]["quorate"] = self.status["store"]["writable"] = quorate

    def series(self) -> Iterator[tuple[str, str]]:
        """Yield the name and the labels of each sample, and its values in promtool's notation."""
        yield 'up{job="clusterd"}', f"{int(self.answers)}+0x{MINUTES}"
        if not self.answers:
            return
        for line in write_metrics(cluster_metrics(self.status, self.links, self.certificate_end)).decode().splitlines():
            if not line.startswith("#"):
                name, labels, value = re.fullmatch(r"(\w+)(?:{(.*)})? (.*)", line).groups("")  # type: ignore[union-attr]
                yield f"{name}{{{labels}}}", self.uptime if "uptime" in name else f"{value}+0x{MINUTES}"


Cluster = dict[int, View]


def firing(cluster: Cluster, place: Path) -> set[str]:
    """Return the names of the alerts that a cluster causes if its state does not change."""
    series = [
        {"series": f'{name[:-1]},cluster="prod",instance="n{number}"}}'.replace("{,", "{"), "values": values}
        for number, view in cluster.items()
        for name, values in view.series()
    ]
    query = {"expr": 'count by (alertname) (ALERTS{alertstate="firing"})', "eval_time": f"{MINUTES}m"}
    tests = [
        {"interval": "1m", "input_series": series, "promql_expr_test": [{**query, "exp_samples": [{"value": -1}]}]}
    ]
    place.write_text(json.dumps({"rule_files": [str(RULES)], "evaluation_interval": "1m", "tests": tests}))
    done = subprocess.run(["promtool", "test", "rules", str(place)], capture_output=True, text=True, check=False)
    got = done.stderr.partition("got:")[2] or done.stdout.partition("got:")[2]
    assert got, done.stderr + done.stdout
    return set(re.findall(r'alertname=\\?"(\w+)', got))


def one_node_is_off(cluster: Cluster) -> None:
    cluster[3].answers = False
    for view in cluster.values():
        view.set_members([1, 2])


def one_node_sleeps(cluster: Cluster) -> None:
    one_node_is_off(cluster)
    for view in cluster.values():
        view.status["nodes"][2] |= {"mode": "sleeping", "votes": 0}
        view.status["quorum"]["votes"]["expected"] = 2


def a_web_service_is_off(cluster: Cluster) -> None:
    cluster[3].answers = False


def all_nodes_are_off(cluster: Cluster) -> None:
    for view in cluster.values():
        view.answers = False


def one_node_is_cut_off(cluster: Cluster) -> None:
    cluster[1].set_members([1, 2])
    cluster[2].set_members([1, 2])
    cluster[3].set_members([3], quorate=False)


def all_are_alone(cluster: Cluster) -> None:
    for number, view in cluster.items():
        view.set_members([number], quorate=False)


def a_disk_is_full(cluster: Cluster) -> None:
    cluster[1].status["store"]["writable"] = False


def a_network_is_down(cluster: Cluster) -> None:
    for view in cluster.values():
        for row in view.links["links"]:
            row["state"] = "down" if row["link"] == 1 else "up"


def a_network_is_slow(cluster: Cluster) -> None:
    cluster[1].links["links"][0]["latency_s"] = 0.2


def the_nodes_are_far_apart(cluster: Cluster) -> None:
    a_network_is_slow(cluster)
    for view in cluster.values():
        view.status["ring"]["token_s"] = 3.0


def a_network_loses_packets(cluster: Cluster) -> None:
    cluster[1].links["links"][0]["loss"] = 0.1


def the_arbiter_is_lost(cluster: Cluster) -> None:
    cluster[1].status["qdevice"] = {**FakeBackend().device(), "state": "connecting", "casting": False}


def the_daemon_crashes_again_and_again(cluster: Cluster) -> None:
    cluster[1].uptime = "0+60x10 " * 9


def a_certificate_ends(cluster: Cluster) -> None:
    cluster[1].certificate_end = 10.0 * DAY


def the_clocks_differ(cluster: Cluster) -> None:
    problem = {"severity": "warning", "node": 2, "text": "", "fix": None, "check": "clocks"}
    cluster[1].status["problems"] = [problem]


@pytest.mark.system
@pytest.mark.needs("promtool")
@pytest.mark.parametrize(
    ("happen", "alerts"),
    [
        (lambda cluster: None, set()),
        (one_node_is_off, {"ClusterdNodeOffline", "ClusterdNoSpareVote"}),
        (one_node_sleeps, set()),
        (a_web_service_is_off, {"ClusterdNoMetrics"}),
        (all_nodes_are_off, {"ClusterdNoMetrics"}),
        (one_node_is_cut_off, {"ClusterdNodeCutOff", "ClusterdNoSpareVote"}),
        (all_are_alone, {"ClusterdNoQuorum"}),
        (a_disk_is_full, {"ClusterdFilesReadOnly"}),
        (a_network_is_down, {"ClusterdLinkDown"}),
        (a_network_is_slow, {"ClusterdLinkSlow"}),
        (the_nodes_are_far_apart, set()),
        (a_network_loses_packets, {"ClusterdPacketsLost"}),
        (the_arbiter_is_lost, {"ClusterdArbiterLost"}),
        (the_daemon_crashes_again_and_again, {"ClusterdRestarts"}),
        (a_certificate_ends, {"ClusterdCertificateExpires"}),
        (the_clocks_differ, {"ClusterdProblem"}),
    ],
    ids=lambda value: value.__name__.replace("_", " ") if callable(value) else "",
)
def test_alerts(happen: Callable[[Cluster], None], alerts: set[str], tmp_path: Path):
    """Each failure causes its alerts and no others. A healthy cluster causes none."""
    cluster = {number: View(number) for number in (1, 2, 3)}
    happen(cluster)
    assert firing(cluster, tmp_path / "test.json") == alerts


def test_every_query_uses_our_metrics():
    """A renamed metric would leave a panel empty, and an alert silent."""
    view = View(1)
    view.status["problems"] = [{"severity": "warning", "node": 2, "text": "", "fix": None, "check": "clocks"}]
    view.status["qdevice"] = FakeBackend().device()
    known = {name.partition("{")[0] for name, _ in view.series()}
    for file in (RULES, DASHBOARD):
        used = set(re.findall(r"\b(clusterd_\w+)", file.read_text()))
        assert used and used <= known, file.name


def test_remedies_are_valid_commands():
    text = RULES.read_text()
    assert [problem for one in commands(text) if (problem := problem_with(one))] == []
    assert text.count("description: >-") == text.count("- alert:")


def test_documentation_lists_all_alerts_and_metrics():
    page = (HERE.parents[1] / "docs/reference/metrics-and-alerts.md").read_text()
    names = re.findall(r"- alert: (\w+)", RULES.read_text())
    names += {name.partition("{")[0] for name, _ in View(1).series()} - {"up"}
    assert [name for name in names if f"`{name}" not in page] == []
