"""Tests the order of the faults in the suite `failover`."""

from __future__ import annotations

from collections import Counter
from contextlib import AbstractContextManager, nullcontext
from unittest.mock import MagicMock

import pytest

from bench.arguments import parse
from bench.clusterd import Clusterd
from bench.contest import Figures
from bench.report import Report
from bench.suites import failover


def test_no_node_fails_so_often_that_its_hold_down_grows(monkeypatch: pytest.MonkeyPatch) -> None:
    """After its seventh failure, a node stays out of the ring for longer than the benchmark waits."""
    failures: list[Counter[int]] = [Counter()]  # since each start of the daemons

    def restart() -> AbstractContextManager[None]:
        failures.append(Counter())
        return nullcontext()

    ring = MagicMock(Clusterd, ids=[1, 2, 3], cluster=MagicMock(stopped=restart))
    ring.name = Clusterd.name
    monkeypatch.setattr(failover, "FAULTS", {"fault": lambda _, node: failures[-1].update([node])})
    monkeypatch.setattr(failover._Fault, "took", lambda _: [1])
    report = Report(None)
    failover._all_faults(parse(["--full"]), [ring], report, Figures(report, "failover"))
    assert sum(one.total() for one in failures) == 20
    assert max(count for one in failures for count in one.values()) == 2
