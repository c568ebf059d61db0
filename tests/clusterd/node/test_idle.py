"""An idle node does all its periodic work together with the rotations of the token."""

from __future__ import annotations

from itertools import pairwise

import pytest

from tests.clusterd.memory import MemoryCluster, config_text

SECONDS = 3.0
PAUSE = 0.003  # seconds without input after which the next one counts as a new burst


@pytest.mark.slow
def test_an_idle_node_works_in_14_bursts_per_second(monkeypatch: pytest.MonkeyPatch):
    """The first wake-up after a pause costs most, because the caches are cold."""
    cluster = MemoryCluster(3, config_text(3, links=2))
    cluster.run(9.0)  # by then, the rotations have the same phase as the pings
    inputs: dict[int, list[float]] = {node: [] for node in cluster.hosts}
    process_output = cluster.process_output

    def record_input(node: int) -> None:
        inputs[node].append(cluster.now)
        process_output(node)

    monkeypatch.setattr(cluster, "process_output", record_input)
    cluster.run(SECONDS)
    for times in inputs.values():
        bursts = sum(later - earlier > PAUSE for earlier, later in pairwise(times))
        assert bursts / SECONDS == pytest.approx(14, abs=0.5)
