"""Reports this daemon's version and clock time to all nodes every ten seconds, or less often (report_rate.py).

Reports are sent as metrics, because metrics are stored with their arrival time. The receiver estimates the clock offset
as the reported time minus the arrival time. The ring's delay, a millisecond in a LAN, makes this estimate too low.

If a report is delayed while a new ring forms, the estimate is lower still. The receiver therefore uses the larger of
the last two estimates. It ignores older ones, because the clock may have been set back since.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import NamedTuple

from cfs.node_status.metrics import PREFIX
from transport.errors import Refused

KEY = "clusterd/"
"""The metric's name is this prefix, followed by the node's name."""
INTERVAL = 10.0
_ENOUGH = 2  # number of reports for an offset: one of them may have waited for the ring
_TOGETHER = INTERVAL / 2  # reports that arrive within this time have all waited for the ring, and count as one


class ReportedClock(NamedTuple):
    """A node's clusterd version and clock offset, according to its reports.

    ahead: seconds by which the node's clock is ahead of this node's; None if there are too few reports.
    """

    version: str
    ahead: float | None


def read_reports(lines: Iterable[tuple[float, str]]) -> ReportedClock | None:
    """Derive a node's version and clock offset from its reports. Return None if there is no valid report.

    lines: the reports as (arrival time, text), oldest first. The times come from this node's clock.
    """
    version, ahead, last = "", list[float](), float("-inf")
    for received, text in lines:
        reported_version, _, clock = text.rpartition(":")
        with suppress(ValueError):
            offset = float(clock) - received
            if received - last < _TOGETHER:
                offset = max(offset, ahead.pop())
            ahead.append(offset)
            version, last = reported_version, received
    return ReportedClock(version, max(ahead[-_ENOUGH:]) if len(ahead) >= _ENOUGH else None) if version else None


def publish_clock(set_value: Callable[[str, bytes], None], node: str, version: str, unix_time: float) -> None:
    """Publish a node's clusterd version and clock time once.

    set_value: a function that sets a status value. If it raises Refused, the report is skipped.
    node:      the node's name.
    """
    with suppress(Refused):  # this node's other status values have used up the available space
        set_value(f"{PREFIX}{KEY}{node}", f"{version}:{unix_time:.3f}".encode())
