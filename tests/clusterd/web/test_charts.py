"""Small lines of the last five minutes."""

from __future__ import annotations

from clusterd.web.charts import draw
from tests.clusterd.web.invented import InventedCluster, served


def test_a_line_ends_at_the_right_and_grows_upwards() -> None:
    chart = draw("Memory", [(700.0, 0.0), (850.0, 0.5), (1000.0, 7.0)])
    assert chart is not None
    assert chart.points == "0,23.0 75,12.0 150,1.0"
    assert chart.text == "Memory in the last five minutes: 0\xa0% to 100\xa0%"
    assert draw("Memory", [(700.0, 0.0)]) is None


def test_a_nodes_page_shows_its_load_as_lines_with_a_sentence() -> None:
    """Lines of other nodes whose names start the same are not part of it."""
    with served(InventedCluster(12, "healthy")) as browser:
        text = browser.get("/nodes/hp1").text
    assert text.count("<polyline") == 2 and "5\xa0% to 23\xa0%" in text
    assert text.partition('points="')[2].partition('"')[0].count(" ") == 29
