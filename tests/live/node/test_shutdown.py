"""`clusterctl shutdown` on real daemons."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from clusterd.control.codes import STOP_RANK_KEY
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
    assert all("shutdown: n2 began it" in cluster.log(node) for node in (1, 2, 3))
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


@pytest.mark.full
def test_a_removed_node_stops_no_node_that_knows_of_its_removal(lab: Callable[..., Cluster]) -> None:
    """Node 4 is off while node 5 is removed. It obeys node 5, meets the others, and then stays on like them."""
    cluster = lab(5)
    cluster.stop(4)
    cluster.cut("5", "1,2,3")
    cluster.wait_ring(1, 2, 3)
    cluster.wait_writable(1)
    status, answer, _ = cluster.ctl(1, "node", "remove", "n5", "--yes")
    assert (status, answer["unaware"]) == (0, ["n4"])

    cluster.cut("4", "1,2,3")
    cluster.start(4)
    cluster.wait_ring(4, 5)
    with cluster.client(5) as removed:
        removed.set_value(STOP_RANK_KEY, (1).to_bytes(4, "big"))  # as for a running guest, which delays the shutdown
        removed.shut_down(300)
        wait_until(lambda: "shutdown: n5 began it" in cluster.log(4), "node 4 to obey")
        cluster.heal()
        cluster.wait_ring(1, 2, 3, 4)
        cluster.wait_writable(1, 2, 3, 4)

    with cluster.client(4) as client:
        client.put("after", b"x")
    assert cluster.log(4).count("shutdown: cancelled") == 1
    assert not any("shutdown:" in cluster.log(node) for node in (1, 2, 3))
