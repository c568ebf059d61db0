"""The page with the paths between all nodes."""

from __future__ import annotations

from tests.clusterd.web.invented import InventedCluster, served


def test_paths_that_are_down_come_first() -> None:
    """Paths to offline nodes are expected to be down, and do not count."""
    with served(InventedCluster(4, "problem")) as browser:
        text = browser.get("/network?link=1").text
    assert text.index("2 of 12 paths are down or slow") < text.index("Latency between nodes")
    assert text.count('<td class="bad">✕ down</td>') == 2


def test_a_node_without_a_report_is_named() -> None:
    """It has not reported yet. The other nodes' paths are shown."""
    with served(InventedCluster(10, "healthy")) as browser:
        text = browser.get("/network").text
    assert " hp10." in text and text.count("<td>?</td>") == 9


def test_large_clusters_show_states_without_latencies() -> None:
    with served(InventedCluster(64, "healthy")) as browser:
        text = browser.get("/network").text
    assert text.count("<td>·</td>") == 63 * 63 and "Paths between nodes" in text
    assert len(text) < 200_000
