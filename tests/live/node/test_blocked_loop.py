"""A daemon reports how late its event loop has been. See docs/failures/the-cluster-is-slow.md."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from tests.harness.cluster import Cluster

pytestmark = pytest.mark.full


def test_a_pause_shows_as_a_late_timer(lab: Callable[..., Cluster]) -> None:
    cluster = lab(2)
    before = cluster.status(1)["loop"]
    cluster.pause(1)
    cluster.wait_ring(2)
    cluster.resume(1)
    cluster.wait_complete()
    after = cluster.status(1)["loop"]
    assert after["late"] > before["late"] and after["late_s"] > before["late_s"] + 0.3
