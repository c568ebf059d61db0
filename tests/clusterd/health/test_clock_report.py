"""The version and clock reports that daemons send to each other."""

from __future__ import annotations

import pytest

from clusterd.health.clock_report import ReportedClock, publish_clock, read_reports
from tests.clusterd.memory import MemoryCluster
from tests.clusterd.server.handlers.views import views_of


def test_a_report_has_the_version_and_the_clock() -> None:
    published: dict[str, bytes] = {}
    publish_clock(published.__setitem__, "n1", "0.1.0", 1000.25)
    assert published == {"rrd/clusterd/n1": b"0.1.0:1000.250"}


@pytest.mark.parametrize(
    "lines, found",
    [
        ([], None),
        ([(5.0, "7200:0"), (6.0, "nonsense")], ReportedClock("7200", None)),  # one line is too few for a clock
        ([(100.0, "0.1.0:93.0"), (105.0, "0.1.0:105.002"), (115.0, "0.2.0:115.001")], ReportedClock("0.2.0", 0.002)),
        ([(100.0, "0.1.0:103.5"), (110.0, "0.1.0:113.4")], ReportedClock("0.1.0", 3.5)),
        ([(100.0, "0.1.0:90"), (110.0, "0.1.0:100")], ReportedClock("0.1.0", -10.0)),
        # two reports that waited for the same ring
        ([(90.0, "0.1.0:90"), (115.0, "0.1.0:100"), (115.0, "0.1.0:110")], ReportedClock("0.1.0", 0.0)),
    ],
)
def test_a_delayed_report_does_not_distort_the_offset(
    lines: list[tuple[float, str]], found: ReportedClock | None
) -> None:
    """The larger offset is used, because a report that had to wait for a ring can only make the offset smaller."""
    told = read_reports(lines)
    assert told is None if found is None else told is not None and told.version == found.version
    assert (told and told.ahead) == pytest.approx(found and found.ahead)


@pytest.mark.parametrize("step", [-3600.0, -2.0, 2.0, 3600.0])
def test_a_clock_that_was_set_is_noticed_after_two_reports(step: float) -> None:
    """Reports from before a clock was set, forward or back, do not hide its new offset."""
    before = [(when, f"0.1.0:{when}") for when in (10.0 * count for count in range(28))]
    after = [(when, f"0.1.0:{when + step}") for when in (280.0, 290.0)]
    assert read_reports(before + after) == ReportedClock("0.1.0", step)


@pytest.mark.parametrize(
    "round_trip, ahead, is_wrong", [(0.7, -1.5, False), (0.001, -1.5, True), (0.7, -4.0, True), (0.7, 1.5, True)]
)
def test_the_delay_of_a_far_ring_is_no_wrong_clock(
    monkeypatch: pytest.MonkeyPatch, round_trip: float, ahead: float, is_wrong: bool
) -> None:
    memory = MemoryCluster(3)
    memory.run(1.0)
    node = memory.hosts[1].node
    monkeypatch.setattr(node.endpoint.links, "round_trips", lambda _: {2: round_trip, 3: round_trip})
    monkeypatch.setattr("clusterd.health.clock_report.read_reports", lambda _: ReportedClock("0.1.0", ahead))
    assert bool(views_of(memory, node).problems._compare_clocks((1, 2, 3))) == is_wrong
