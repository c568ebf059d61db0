"""The first contact between a host and the cluster that it will join."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any, cast

import pytest

from clusterd.admin.cluster import join_steps
from clusterd.control.codes import JOIN_VERSION


class Clock:
    now = 1000.0

    def time(self) -> float:
        return self.now

    monotonic = time


class Member:
    """A member whose clock is 0.2 s ahead. At the first connection, the user takes 40 s to compare its fingerprint."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._trusted = False
        self.host = "10.0.0.1"

    def get(self, _: str) -> dict[str, Any]:
        if not self._trusted:
            self._clock.now += 40.0
            self._trusted = True
        return {"join": JOIN_VERSION, "version": "0", "cluster": "prod", "time": self._clock.now + 0.2}


def test_comparing_the_fingerprint_does_not_change_the_measured_clock_difference(monkeypatch: pytest.MonkeyPatch):
    """The clocks are compared only after the user has confirmed the certificate, because confirming takes time."""
    clock = Clock()
    monkeypatch.setattr(join_steps, "time", clock)
    nothing, request = cast(Any, None), cast(Any, SimpleNamespace(site=""))
    joining = join_steps.JoinAttempt(nothing, nothing, cast(Any, Member(clock)), request, print)
    assert joining.contact_member() == "prod"
    assert joining._skew == pytest.approx(-0.2)
