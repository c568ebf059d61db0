"""Restarts one of two real daemons beside an arbiter, while clients on the other one look for an interruption (L9)."""

from __future__ import annotations

import json
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from threading import Timer

import pytest

from tests.clusterd.qnetd.conftest import RunningArbiter, arbiter
from tests.harness.cluster import Cluster, Writer, check_written
from tests.harness.waiting import wait_until
from tests.live.arbiter.test_quorum_device import arbitrated
from tests.live.node.test_locks import LockedCommand

__all__ = ["arbiter", "arbitrated"]
pytestmark = pytest.mark.system
SLOW = 0.9  # seconds for which the arbiter is paused: longer than a lease, shorter than its vote


@contextmanager
def watching(cluster: Cluster, node: int, file: Path) -> Iterator[None]:
    """Run `quorum --watch`, and require that it shows the other node's absence and no loss of quorum."""
    words = [sys.executable, "-m", "clusterd.cli", "--socket", cluster.lab.socket(node), "quorum", "--watch", "--json"]
    with file.open("w") as output, subprocess.Popen(words, stdout=output) as watch:
        try:
            wait_until(file.read_text, "the first verdict")
            yield
        finally:
            watch.terminate()
    verdicts = [json.loads(line) for line in file.read_text().splitlines()]
    assert [verdict["reason"] for verdict in verdicts if not verdict["quorate"]] == []
    assert [node] in [verdict["members"] for verdict in verdicts]


def test_nobody_notices_that_the_nodes_restart_in_turn(
    arbitrated: Cluster, arbiter: RunningArbiter, tmp_path: Path
) -> None:
    """The second time, the arbiter needs longer for its vote than the lease of the node that stays would last."""
    for leaving, staying in ((1, 2), (2, 1)):
        wait_until(lambda: arbitrated.status(1)["may_fail"]["nodes"] == [1, 2], "that either node may fail")
        locked = LockedCommand(arbitrated, staying, tmp_path / f"token{staying}")
        try:
            wait_until(lambda: locked.token, "the lock")  # noqa: B023
            with (
                watching(arbitrated, staying, tmp_path / f"verdicts{staying}"),
                Writer(arbitrated, staying, "w") as writer,
            ):
                writer.wait_writes(5)
                if leaving == 2:
                    assert arbiter.process is not None
                    arbiter.process.send_signal(signal.SIGSTOP)
                    Timer(SLOW, arbiter.process.send_signal, (signal.SIGCONT,)).start()
                arbitrated.stop(leaving)
                writer.wait_writes(5)
                arbitrated.start(leaving)
                arbitrated.wait_complete()
                writer.wait_writes(5)
            assert (writer.problems, locked.process.poll()) == ([], None)
            check_written(arbitrated, leaving, writer.acknowledged)
        finally:
            locked.terminate()
