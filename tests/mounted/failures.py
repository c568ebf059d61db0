"""Kills and restarts daemons and mounts of a cluster while a load runs on them."""

from __future__ import annotations

import random
import time
from collections.abc import MutableSequence

from tests.harness.mounts import Nodes

CALM = 2.0  # average seconds between two failures
AWAY = 1.0  # average seconds until a killed process is restarted


class FailureInjector:
    """Causes failures. Use it only in a thread that outlives the mounts (tests/harness/mounts.py, Mount)."""

    def __init__(self, nodes: Nodes, draw: random.Random) -> None:
        self._nodes, self._draw = nodes, draw

    def inject(self, absences: MutableSequence[int], until: float) -> None:
        """Cause one failure after another until the given time, on the monotonic clock. Then repair everything.

        absences: incremented for a mount when it disappears and when it returns.
        """
        kinds = (self._kill_daemon, self._kill_others, self._kill_mount, self._kill_node)
        while time.monotonic() < until:
            time.sleep(self._draw.uniform(0, 2 * CALM))
            self._draw.choice(kinds)(absences, self._draw.choice(list(self._nodes.mounts)))
        self._nodes.repair()

    def _pause(self) -> None:
        time.sleep(self._draw.uniform(0, 2 * AWAY))

    def _kill_daemon(self, _: MutableSequence[int], node: int) -> None:
        """Kill one daemon. The other nodes continue."""
        self._nodes.cluster.kill(node)
        self._pause()
        self._nodes.cluster.start(node)

    def _kill_others(self, _: MutableSequence[int], node: int) -> None:
        """Kill all daemons but one, which loses quorum."""
        others = [other for other in self._nodes.mounts if other != node]
        self._nodes.cluster.kill(*others)
        self._pause()
        self._nodes.cluster.start(*others)

    def _kill_mount(self, absences: MutableSequence[int], node: int) -> None:
        absences[node - 1] += 1
        self._nodes.mounts[node].kill()
        self._pause()
        self._nodes.mounts[node].start()
        absences[node - 1] += 1

    def _kill_node(self, absences: MutableSequence[int], node: int) -> None:
        """Kill a daemon and its mount together, as in a power failure."""
        absences[node - 1] += 1
        self._nodes.cluster.kill(node)
        self._nodes.mounts[node].kill()
        self._pause()
        self._nodes.cluster.start(node)
        self._nodes.mounts[node].start()
        absences[node - 1] += 1
