"""An idle node of a large cluster sends its routine reports less often, and one of a small cluster as often as ever."""

from __future__ import annotations

from collections import Counter
from typing import Any, cast
from unittest import mock

import pytest

from clusterd.health import link_report, problems
from clusterd.health.report_rate import ReportRate
from clusterd.server.handlers.context import HandlerContext
from clusterd.server.handlers.node_values import NodeValues
from tests.clusterd.memory import MemoryCluster, config_text
from tests.clusterd.server.handlers.views import views_of
from tests.transport.io.test_repeat import TimerLoop
from transport.core import SilentLog


def test_the_rate_follows_a_cluster_that_grows_and_shrinks() -> None:
    nodes = mock.Mock(return_value=20)
    rate = ReportRate(nodes)
    assert [rate.tick() for _ in range(2)] == [True, True]
    nodes.return_value = 64
    assert [rate.tick() for _ in range(6)] == [False, False, False, True, False, False]
    nodes.return_value = 3
    assert [rate.tick() for _ in range(2)] == [True, True]


class CountingDriver:
    """Counts the status values that are set, by key."""

    def __init__(self) -> None:
        self.keys = Counter[str]()

    def call_core(self, _method: object, key: str, _data: bytes) -> None:
        self.keys[key] += 1


@pytest.mark.parametrize(("nodes", "metrics", "links"), [(3, 12, 5), (20, 12, 5), (64, 3, 2)])
def test_reports_in_two_minutes(nodes: int, metrics: int, links: int) -> None:
    """The clock and the links are also reported at the start."""
    memory = MemoryCluster(1, config_text(nodes))
    node = memory.hosts[1].node
    loop = TimerLoop()
    driver = CountingDriver()
    none = cast(Any, None)
    values = NodeValues(HandlerContext(cast(Any, loop), node, cast(Any, driver), views_of(memory, node), none, none))

    values.start_reports(loop.tasks, SilentLog())
    loop.run(loop.time() + 120.5)

    assert driver.keys == {"rrd/pve2-node/n1": metrics, "rrd/clusterd/n1": metrics + 1, link_report.KEY: links}


@pytest.mark.parametrize(("nodes", "count"), [(3, 8), (64, 2)])
def test_the_status_is_computed_less_often_without_a_client(nodes: int, count: int) -> None:
    memory = MemoryCluster(1, config_text(nodes))
    views = views_of(memory, memory.hosts[1].node)
    with mock.patch.object(views.problems, "_status", wraps=views.status) as status:
        for _ in range(8):
            views.problems.update()
    assert status.call_count == count


@pytest.mark.parametrize(("nodes", "count"), [(3, 40), (64, 2)])
def test_a_new_problem_is_published_at_once_but_its_changing_text_rarely(nodes: int, count: int) -> None:
    memory = MemoryCluster(1, config_text(nodes))
    views = views_of(memory, memory.hosts[1].node)
    published: list[bytes] = []

    def update() -> None:
        memory.run(1.0)
        views.problems._publish(lambda _key, data: published.append(data), SilentLog())

    for _ in range(5):
        update()
    published.clear()
    for seconds in range(40):
        views.problems.set_own("disk", problems.warning("disk", 1, f"silent for {seconds} s", None, code="disk_slow"))
        update()
        assert published
    assert len(published) == count

    views.problems.set_own("disk", None)
    update()
    assert not problems.NodeReport.decode(published[-1]).problems
