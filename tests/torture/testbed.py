"""Runs the daemons of the test with their files, processes, links and disks.

All nodes are on loopback addresses. The daemons drop the packets of cut links themselves (as in a lab), and a file size
limit replaces a full disk. For root, tests/torture/namespaces.py gives them networks and disks of their own.

Every daemon is a child process: only processes started here get signals, and the kernel kills them if this process
dies.
"""

from __future__ import annotations

import contextlib
import resource
import signal
import subprocess
from pathlib import Path
from typing import Any

from clusterd.client import Client, ClientError
from clusterd.lab import addresses, files, layout
from clusterd.lab.layout import Lab
from tests.harness.processes import start_daemon
from tests.torture.plan import KINDS, SHAPING, Step, Way


class Testbed:
    """Nodes 1..n on loopback addresses."""

    kind = "loopback addresses, links cut by the daemons"
    can: frozenset[str] = frozenset(KINDS) - SHAPING

    def __init__(self, directory: Path, nodes: int, links: int, settings: list[str]) -> None:
        self.directory = directory
        self._made = contextlib.ExitStack()
        self.lab = self._lab({"base": 0, "nodes": nodes, "links": links, "votes": [1] * nodes, "set": settings})
        files.write_node_files(self.lab)
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        self.obstacles: list[Step] = []
        self._full: set[int] = set()
        self._log_began: dict[int, int] = {}  # size of the log when the daemon was started

    def _lab(self, shape: dict[str, Any]) -> Lab:
        base = self._made.enter_context(addresses.reserve_base(None, shape["nodes"], shape["links"], set()))
        return Lab("torture", str(self.directory), {**shape, "base": base})

    @property
    def ids(self) -> list[int]:
        return self.lab.ids

    def client(self, node: int, timeout: float = 5.0) -> Client:
        return Client(self.lab.socket(node), timeout=timeout, name="torture")

    def log(self, node: int) -> str:
        path = Path(self.lab.log(node))
        return path.read_text(errors="replace") if path.exists() else ""

    def has_logged_nothing(self, node: int) -> bool:
        """Return True if the daemon has logged nothing since it was started."""
        path = Path(self.lab.log(node))
        return path.stat().st_size == self._log_began[node]

    # processes

    def start(self, node: int) -> None:
        """Start a daemon that is not running. It may take a moment to answer."""
        log = Path(self.lab.log(node))
        self._log_began[node] = log.stat().st_size if log.exists() else 0
        self.processes[node] = start_daemon(self.lab, node, prefix=self._wrap(node), cwd=self.directory)
        if node in self._full:
            self.fill(node)

    def _wrap(self, node: int) -> list[str]:
        return []

    def runs(self, node: int) -> bool:
        process = self.processes.get(node)
        return process is not None and process.poll() is None

    def send(self, node: int, number: signal.Signals) -> None:
        process = self.processes[node]
        if process.poll() is None:
            process.send_signal(number)

    def wait_end(self, node: int, seconds: float) -> int | None:
        """Wait for the daemon to end. Return its exit code, or None if it is still running after `seconds`."""
        try:
            return self.processes[node].wait(seconds)
        except subprocess.TimeoutExpired:
            return None

    # links

    def obstruct(self, step: Step) -> None:
        """Start dropping packets on the paths of the step."""
        self.obstacles.append(step)
        self._obstruct_now()

    def clear(self, step: Step) -> None:
        """Stop dropping packets for this step."""
        self.obstacles.remove(step)
        self._obstruct_now()

    def _obstruct_now(self) -> None:
        ways: set[Way] = {way for step in self.obstacles for way in step.ways}
        rows: list[Any] = [{"from": a, "to": b, "link": link} for a, b, link in sorted(ways)]
        layout.write_json(self.lab.cuts_file, rows)
        for node in self.ids:
            if self.runs(node):
                with contextlib.suppress(ClientError), self.client(node, 1.0) as client:
                    client.set_cuts(rows)

    # disks

    def fill(self, node: int) -> None:
        """Make the node's disk full."""
        self._full.add(node)
        if self.runs(node):
            resource.prlimit(self.processes[node].pid, resource.RLIMIT_FSIZE, (0, resource.RLIM_INFINITY))

    def free(self, node: int) -> None:
        self._full.discard(node)
        if self.runs(node):
            unlimited = (resource.RLIM_INFINITY, resource.RLIM_INFINITY)
            resource.prlimit(self.processes[node].pid, resource.RLIMIT_FSIZE, unlimited)

    def rss(self, node: int) -> int:
        """Return the memory of a daemon in bytes, 0 if it is not running."""
        with contextlib.suppress(OSError, KeyError):
            for line in Path(f"/proc/{self.processes[node].pid}/status").read_text().splitlines():
                if line.startswith("VmRSS:"):
                    return int(line.split()[1]) << 10
        return 0

    def close(self, keep_state: bool) -> None:
        """End all daemons and undo all changes to the system. The files stay, and with `keep_state` the stores too."""
        for process in self.processes.values():
            if process.poll() is None:
                process.kill()
        for process in self.processes.values():
            process.wait()
        self._undo(keep_state)
        self._made.close()

    def _undo(self, keep_state: bool) -> None:
        pass
