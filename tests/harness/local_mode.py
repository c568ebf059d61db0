"""Starts a daemon in local mode on the files of a node, as an administrator does by hand."""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Iterator
from pathlib import Path

from tests.harness.cluster import Cluster
from tests.harness.processes import killed_at_end, start_process
from tests.harness.waiting import PATIENCE, wait_until


def local_command(cluster: Cluster, node: int, *options: str) -> list[str]:
    """Return the command line of `clusterd --local` for a node of a lab. Later options override earlier ones."""
    files = ["--config", str(cluster.config(node)), "--state", str(cluster.state_dir(node))]
    return [sys.executable, "-m", "clusterd", "--local", *files, "--socket", cluster.lab.socket(node), *options]


@contextlib.contextmanager
def run_locally(cluster: Cluster, node: int, log: Path, *options: str) -> Iterator[int]:
    """Start the daemon and yield its pid once it accepts writes. Check that it then stops with status 0."""
    log.unlink(missing_ok=True)
    with killed_at_end(start_process(local_command(cluster, node, *options), log)) as process:
        wait_until(lambda: process.poll() is not None or cluster.status(node)["store"]["writable"], "a writable tree")
        assert process.poll() is None, log.read_text()
        yield process.pid
        process.terminate()
        assert process.wait(PATIENCE) == 0, log.read_text()
