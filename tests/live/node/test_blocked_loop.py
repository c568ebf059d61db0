"""A daemon whose event loop is blocked by its own code reports the function.

See docs/failures/the-cluster-is-slow.md.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from tests.harness.cluster import Cluster
from tests.harness.processes import start_daemon
from tests.harness.waiting import wait_until

pytestmark = pytest.mark.full


def test_a_blocked_loop_reports_the_function(lab: Callable[..., Cluster], tmp_path: Path) -> None:
    """The function that blocks the event loop is in the status, with its times, and once in the log at debug level."""
    cluster = lab(1)
    cluster.stop(1)
    module = "tests.live.node.slow_links"
    daemon = start_daemon(cluster.lab, 1, "--log-level", "debug", module=module, log=tmp_path / "log")
    try:
        wait_until(lambda: cluster.status(1), "an answer")
        for _ in range(3):
            cluster.links(1)
        loop = cluster.status(1)["loop"]
    finally:
        daemon.terminate()
        status = daemon.wait(20)
    [culprit] = [one for one in loop["culprits"] if one["where"] == "slow_on_purpose"]
    assert culprit["times"] == 3 and culprit["longest_s"] >= 0.029
    assert loop["held"] >= 3 and loop["held_longest_s"] >= 0.029
    lines = [line for line in (tmp_path / "log").read_text().splitlines() if "slow_on_purpose" in line]
    assert len(lines) == 1 and "event loop blocked for" in lines[0]
    assert status == 0
