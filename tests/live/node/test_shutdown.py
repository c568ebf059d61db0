"""`clusterctl shutdown` on real daemons."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from tests.harness.cluster import Cluster
from tests.harness.examples import example
from tests.harness.waiting import wait_until

pytestmark = pytest.mark.system


def test_all_nodes_stop_and_a_majority_is_writable_again(lab: Callable[..., Cluster]) -> None:
    cluster = lab(3)
    words = example("docs/how-to/start-and-stop.md", "clusterctl shutdown").split()[1:]
    status, answer, _ = cluster.ctl(2, *words)
    assert (status, [one["off"] for one in answer["nodes"]]) == (0, [True] * 3)
    wait_until(lambda: [cluster.exit_status(node) for node in (1, 2, 3)] == [0] * 3, "the end of all daemons")
    cluster.start(1, 3)
    cluster.wait_writable(1, 3)


@pytest.mark.full
def test_a_node_without_quorum_stops_and_names_the_others(lab: Callable[..., Cluster]) -> None:
    cluster = lab(3)
    cluster.cut("1", "2,3")
    cluster.wait_ring(1)
    status, _, errors = cluster.ctl(1, "shutdown")
    assert status == 1 and "n2, n3" in errors
    wait_until(lambda: cluster.exit_status(1) == 0, "the end of node 1")
    cluster.wait_writable(2, 3)
