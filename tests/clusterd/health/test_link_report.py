"""Reports of each node's links, from which every node shows the whole network."""

from __future__ import annotations

from dataclasses import replace

from cfs.node_status.values import MAX_VALUE
from clusterd.health.link_report import INTERVAL, KEY, LinkReport, ReportedLink, decode, encode
from tests.transport.io.test_repeat import TimerLoop
from transport.link.status import PathRow

UP = PathRow(
    peer=2, name="n2", link=1, local=None, remote="", state="up", active=True, priority=1, latency_s=0.0012,
    latency_p99_s=None, jitter_s=None, loss=0.01, mtu=1500, since=10.0, reason=None,
    tx_packets=0, rx_packets=0, tx_bytes=0, rx_bytes=0,
)  # fmt: skip
DOWN = replace(UP, peer=3, state="down", active=False, latency_s=None, loss=1.0)


def test_a_report_contains_the_state_of_each_path() -> None:
    assert decode(encode([UP, DOWN], lambda then: then + 1000)) == [
        ReportedLink(2, 1, "up", True, 0.01, 0.0012, 1010),
        ReportedLink(3, 1, "down", False, 1.0, None, 1010),
    ]


def test_reports_of_later_versions_can_have_more_fields() -> None:
    width, row = encode([UP], lambda then: then)[0], encode([UP], lambda then: then)[1:]
    assert decode(bytes([width + 2]) + (row + b"ab") * 2) == decode(bytes([width]) + row * 2)
    assert decode(b"") == decode(b"\0") == decode(b"\5hello") == []


def test_the_largest_report_fits_into_a_status_value() -> None:
    assert len(encode([UP] * 64 * 8, lambda then: then)) < MAX_VALUE


def test_changed_states_are_published_at_once_and_latencies_rarely() -> None:
    clock, published, rows = TimerLoop(), list[tuple[str, bytes]](), [UP]
    report = LinkReport(lambda: list(rows), lambda then: then, lambda key, data: published.append((key, data)))
    clock.tasks.every(INTERVAL, lambda: report.publish_if_due(clock.now), first=0)
    rows[0] = replace(UP, latency_s=0.002)
    clock.run(clock.now + 10)
    assert len(published) == 1
    rows[0] = replace(DOWN, peer=2)
    clock.run(clock.now + 2)
    assert [decode(data)[0].state for key, data in published if key == KEY] == ["up", "down"]
    clock.run(clock.now + 31)
    assert len(published) == 3
