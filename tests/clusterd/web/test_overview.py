"""The overview shows the worst problem in its bar, and draws only what the node knows."""

from __future__ import annotations

import json
import re
import time
from itertools import combinations
from typing import Any

import pytest

from clusterd.health.problems import error, warning
from clusterd.host import daily_backup
from clusterd.web import round_trips, topology
from tests.clusterd.web.invented import InventedCluster, served


def show(cluster: InventedCluster) -> str:
    with served(cluster) as browser:
        return browser.get("/").text.replace("\N{NO-BREAK SPACE}", " ")


@pytest.mark.parametrize(("makers", "color"), [((), "good"), ((warning,), "tight"), ((warning, error), "bad")])
def test_the_bar_has_the_color_of_the_worst_problem(monkeypatch: pytest.MonkeyPatch, makers: Any, color: str):
    """The cluster has votes to spare in each case."""
    cluster = InventedCluster(5, "healthy")
    status = {**cluster.status(), "problems": [make("links", None, "a", "b", code="link_down") for make in makers]}
    monkeypatch.setattr(cluster, "status", lambda: status)
    assert f'class="bar {color}"' in show(cluster)


def test_a_problem_leads_to_its_page_and_is_in_the_picture():
    page = show(InventedCluster(3, "problem"))
    assert re.findall(r'<a class="button" href="([^"]+)"', page) == ["/nodes/hp2", "/network"]
    assert "link 1 between hp1 and hp3: down" in page and "link 0 between hp1 and hp3: active" in page
    assert page.count('<g class="side ') == 2 and "between hp1 and hp2" not in page


def test_a_large_cluster_is_a_grid():
    page = show(InventedCluster(topology.MAX_NODES + 1, "problem"))
    assert 'class="grid"' in page and 'class="topology' not in page


@pytest.mark.parametrize("state", ["healthy", "problem", "lost"])
def test_no_node_covers_another(state: str):
    for count in range(3, topology.MAX_NODES + 1):
        dots = topology.lay_out(InventedCluster(count, state).status(), {}).dots
        assert len(dots) == count and all(20 < dot.x < topology.WIDTH - 20 for dot in dots)
        assert min(abs(complex(a.x - b.x, a.y - b.y)) for a, b in combinations(dots, 2)) >= 40


def test_the_chart_has_room_for_a_distant_peer():
    links = InventedCluster(3, "healthy").links()["links"]
    links[0]["latency_s"] = 0.14
    chart = round_trips.draw(links)
    assert chart is not None and [text for _, text in chart.ticks] == ["0", "50", "100", "150"]
    assert round_trips.TOP < chart.bars[0].y < chart.lan < chart.bars[1].y


def test_guests_and_the_latest_backup_have_tiles(monkeypatch: pytest.MonkeyPatch):
    cluster, now = InventedCluster(3, "healthy"), int(time.time())
    guests = {"ids": {number: {"node": "hp2", "type": "qemu"} for number in (100, 101)}}
    backups = [{"node": f"hp{node}", "data": b"%d" % (now - hours * 3600)} for node, hours in ((1, 30), (3, 9))]
    monkeypatch.setattr(cluster, "special", lambda name: {"name": name, "text": json.dumps(guests)})
    monkeypatch.setattr(cluster, "list_values", lambda key: {"values": backups if key == daily_backup.KEY else []})
    page = show(cluster)
    assert "<strong>2</strong> configured" in page and "<strong>9 h</strong> ago" in page and "on hp3</p>" in page


def test_the_files_that_a_command_wrote_are_no_news(monkeypatch: pytest.MonkeyPatch):
    cluster = InventedCluster(3, "healthy")
    note = cluster.log(10)["entries"][-1]
    files = [{**note, "tag": tag, "text": "wrote a file"} for tag in ("clusterd", "clusterd/file") * 10]
    monkeypatch.setattr(cluster, "log", lambda *_, **__: {"entries": [*files, note]})
    page = show(cluster)
    assert "added hp3" in page and "wrote a file" not in page
