"""Runs a lab in which the tree of each node is mounted: the daemons of cluster.py, and a clusterd-mount for each.

A call on a mount that does not answer cannot be interrupted; it ends only when the mount's process ends. Therefore
every test on mounts needs a `Watchdog`.
"""

from __future__ import annotations

import contextlib
import os
import signal
import stat
import subprocess
import tempfile
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.cluster import Cluster, labs
from tests.harness.processes import ROOT, start_process
from tests.harness.units import unit_command, write_program
from tests.harness.waiting import PATIENCE, wait_until

SETTINGS = "totem.token=2000", "uidgid.gid=www-data"
"""A longer timeout than the default, so that no node is excluded while these tests load the machine, and a group."""
ON_MOUNTS = [pytest.mark.full, pytest.mark.needs("root"), pytest.mark.hardware("FUSE")]
"""The markers of a test on mounts. Only root can mount for all users, and act as other users."""


class Mount:
    """The mounted tree of one node.

    The mount's process dies with the thread that started it, so start it from the longest-lived thread.
    """

    def __init__(self, path: Path, socket: str, log: Path) -> None:
        self.path, self.socket, self.log = path, socket, log
        self._process: subprocess.Popen[bytes] | None = None
        path.mkdir(exist_ok=True)

    @property
    def pid(self) -> int:
        assert self._process is not None
        return self._process.pid

    def is_running(self) -> bool:
        return self._process is not None and self._process.poll() is None

    def start(self, wait: bool = True) -> None:
        """Start the mount with the rights that its unit gives it, and wait until its files are present."""
        write_program("clusterd-mount", self.log.parent)
        options = {"--mount": str(self.path), "--socket": self.socket}
        command = unit_command("clusterd-mount", self.log.parent, options)
        self._process = start_process(command, self.log, cwd=ROOT)
        if wait:
            wait_until(self._is_ready, f"a mount at {self.path}; its log is {self.log}")

    def _is_ready(self) -> bool:
        assert self.is_running(), f"clusterd-mount has exited:\n{self.log.read_text(errors='replace')}"
        with contextlib.suppress(OSError):
            # The kernel caches names and attributes of a dead mount. The content of a special file is never cached.
            return os.path.ismount(self.path) and bool((self.path / ".members").read_bytes())
        return False

    def is_writable(self) -> bool:
        """Return True if the link `local` has its write bits set. Programs check this to see if they can write."""
        return bool((self.path / "local").lstat().st_mode & stat.S_IWUSR)

    def kill(self) -> None:
        """Send SIGKILL. Pending calls end with an error, and the path is unusable until the next start."""
        self._send_signal(signal.SIGKILL)

    def stop(self) -> None:
        """Send SIGTERM, which unmounts the tree."""
        self._send_signal(signal.SIGTERM)

    def _send_signal(self, number: signal.Signals) -> None:
        if self._process is not None:
            if self.is_running():
                self._process.send_signal(number)
            self._process.wait(PATIENCE)

    def abort(self) -> None:
        """End all pending calls on the mount. A thread that waits in the kernel would survive even a SIGKILL."""
        if self.is_running():
            os.kill(self.pid, signal.SIGKILL)
        subprocess.run(["umount", "--force", "--lazy", str(self.path)], capture_output=True, check=False)

    def remove(self) -> None:
        """Stop the process in any state, and unmount the tree."""
        self.abort()
        self.kill()


class Nodes:
    """A cluster and its mounts, numbered from 1."""

    def __init__(self, cluster: Cluster, where: Path, logs: Path) -> None:
        self.cluster = cluster
        self.mounts = {
            node: Mount(where / f"n{node}", cluster.lab.socket(node), logs / f"mount{node}.log")
            for node in cluster.lab.ids
        }

    def __getitem__(self, node: int) -> Path:
        """Return the mount point of a node."""
        return self.mounts[node].path

    def repair(self) -> Nodes:
        """Start all missing daemons and mounts, and wait until every mount is writable."""
        self.cluster.repair()
        for mount in self.mounts.values():
            if not mount.is_running():
                mount.start()
        self.wait_writable()
        return self

    def wait_writable(self) -> None:
        for node, mount in self.mounts.items():
            wait_until(mount.is_writable, f"the mount of node {node} writable")

    def kill_others(self, node: int) -> None:
        """Kill all other nodes, and wait until this node's mount is read-only."""
        self.cluster.kill(*(other for other in self.mounts if other != node))
        wait_until(lambda: not self.mounts[node].is_writable(), f"the mount of node {node} read-only")

    def kill_daemon(self, node: int) -> None:
        """Kill the daemon of a node, and wait until its mount is read-only."""
        self.cluster.kill(node)
        wait_until(lambda: not self.mounts[node].is_writable(), f"the mount of node {node} read-only")


@contextlib.contextmanager
def mounted_cluster(directory: Path, nodes: int) -> Iterator[Nodes]:
    """Start a cluster with its mounts, and remove both afterwards. Its files and logs are in `directory`.

    The mount points are in another directory, because other users cannot enter the directories of tests.
    """
    with tempfile.TemporaryDirectory(prefix="clusterd-mounted-") as where, labs(directory) as make:
        Path(where).chmod(0o755)
        made = Nodes(make(nodes, *SETTINGS), Path(where), directory)
        try:
            yield made.repair()
        finally:
            for mount in made.mounts.values():
                mount.remove()


class Watchdog:
    """Kills the mounts if a test takes too long. The test then fails with an error instead of hanging."""

    def __init__(self, nodes: Nodes, seconds: float) -> None:
        self._timer = threading.Timer(seconds, self._expire, (nodes,))
        self._timer.daemon = True
        self.expired = False

    def _expire(self, nodes: Nodes) -> None:
        self.expired = True
        for mount in nodes.mounts.values():
            mount.abort()

    def __enter__(self) -> Watchdog:
        self._timer.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._timer.cancel()
