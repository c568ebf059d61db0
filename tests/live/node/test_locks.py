"""`clusterctl lock run` with real daemons: the order of the holders, and the ways in which a lock ends."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from clusterd.client import Conflict
from tests.harness.cluster import Cluster
from tests.harness.processes import ROOT
from tests.harness.waiting import wait_until

pytestmark = pytest.mark.full


class LockedCommand:
    """A command that waits for the lock `job`, writes its token to `file`, and keeps the lock until terminated."""

    def __init__(self, cluster: Cluster, node: int, file: Path, *options: str) -> None:
        self.file = file
        script = f'echo "$CLUSTERD_LOCK_TOKEN" > {file}.new; mv {file}.new {file}; exec sleep 600'
        line = [sys.executable, "-m", "clusterd.cli", "--socket", cluster.lab.socket(node), "lock", "run", "job"]
        self.process = subprocess.Popen(
            [*line, *options, "--", "sh", "-c", script], cwd=ROOT, stderr=subprocess.PIPE, text=True
        )

    @property
    def token(self) -> int:
        """The fencing token, or 0 while the command does not have the lock."""
        return int(self.file.read_text()) if self.file.exists() else 0

    def terminate(self) -> None:
        self.process.terminate()
        self.process.communicate(timeout=20)


def lock_queue(cluster: Cluster, node: int) -> list[Any]:
    """Return the nodes in the queue for the lock, holder first."""
    found = cluster.ctl(node, "lock", "list")[1]["leases"]
    return [place["node"] for row in found for place in (row["holder"], *row["waiting"])]


@pytest.mark.system
def test_a_lock_passes_on_when_its_holder_ends(three: Cluster, tmp_path: Path) -> None:
    """If a command, its daemon or its node dies, the next command in the queue gets the lock."""
    first = LockedCommand(three, 1, tmp_path / "1")
    wait_until(lambda: first.token, "the first has it")
    second = LockedCommand(three, 2, tmp_path / "2")
    wait_until(lambda: lock_queue(three, 3) == [1, 2], "the second waits")
    third = LockedCommand(three, 3, tmp_path / "3")
    wait_until(lambda: lock_queue(three, 3) == [1, 2, 3], "the third waits")
    try:
        os.kill(first.process.pid, signal.SIGKILL)
        wait_until(lambda: second.token, "the second has it")
        assert not third.token

        three.kill(2)
        assert second.process.wait(20) == 128 + signal.SIGTERM
        assert second.process.stderr is not None
        assert "lock job was lost: this node's daemon has exited" in second.process.stderr.read()
        wait_until(lambda: third.token, "the third has it")
        assert 0 < first.token < second.token < third.token

        three.start(2)
        three.wait_complete()
        assert lock_queue(three, 2) == [3]
        assert three.ctl(2, "lock", "run", "job", "--no-wait", "true")[0] == 6
        assert three.ctl(2, "lock", "release", "job")[0] == 0
        assert third.process.wait(20) == 128 + signal.SIGTERM
        assert lock_queue(three, 1) == []
    finally:
        for one in (first, second, third):
            one.terminate()


def test_a_disconnected_node_loses_its_lock_first(three: Cluster, tmp_path: Path) -> None:
    """A command on a disconnected node is terminated before another one gets its lock."""
    first, second = LockedCommand(three, 1, tmp_path / "1"), None
    try:
        wait_until(lambda: first.token, "the first has it")
        second = LockedCommand(three, 2, tmp_path / "2")
        wait_until(lambda: lock_queue(three, 3) == [1, 2], "the second waits")
        three.cut("1", "all")
        assert first.process.wait(20) == 128 + signal.SIGTERM
        wait_until(lambda: second is not None and second.token, "the second has it")
        three.heal()
        three.wait_complete()
        with three.client(1) as client:
            late = {"op": "put", "path": "result", "data": b"of the first"}
            with pytest.raises(
                Conflict, match=f"lease job: held with token {second.token}, expected token {first.token}"
            ):
                client.transaction([late], {"priv/lease/job": first.token})
            client.transaction([late], {"priv/lease/job": second.token})
    finally:
        for one in (first, second):
            if one is not None:
                one.terminate()
