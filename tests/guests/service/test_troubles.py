"""The service dates the problems of its guests."""

from __future__ import annotations

import time

import pytest

from guests.cluster.reports import Trouble
from tests.guests.service.rack import Rack


def test_a_problem_keeps_its_time_until_it_is_another_one(rack: Rack, monkeypatch: pytest.MonkeyPatch) -> None:
    host, found = rack.n1.host, []
    for now, text, code in (10, "a", "guest_task_failed"), (20, "b", "guest_task_failed"), (30, "b", "guest_crashed"):
        monkeypatch.setattr(time, "time", lambda now=now: now)
        host.set_trouble(100, "run", Trouble("error", text, code=code))
        found += [(one.guest, one.since) for one in host.troubles.values()]
    assert found == [(100, 10), (100, 10), (100, 30)]
