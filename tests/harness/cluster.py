"""Runs labs of real daemons for tests, through the product's own client and command line.

Every wait is for a condition and has a deadline. A wait that fails reports the last value.
"""

from __future__ import annotations

import contextlib
import itertools
import json
import os
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from clusterd.client import Client, ClientError
from clusterd.lab import actions, layout, process, waiting
from clusterd.lab.layout import Lab
from tests.harness.processes import ROOT, check_build
from tests.harness.waiting import PATIENCE, wait_until

Row = dict[str, Any]
_numbers = itertools.count()  # unique in this process, which may have several lab makers
_SWEEPER = 'while read -r n; do all="$all $n"; done; for n in $all; do "$0" -m clusterd.cli --lab $n lab down; done'
"""Reads the names of labs, and removes them once its input ends. Their daemons are detached, and would run forever."""


def no_progress() -> waiting.Progress:
    return waiting.Progress(lambda what: None)


def deadline(timeout: float = PATIENCE) -> float:
    return time.monotonic() + timeout


def clusterctl(*words: str, stdin: bytes = b"", timeout: float = 60.0) -> subprocess.CompletedProcess[bytes]:
    command = [sys.executable, "-m", "clusterd.cli.main", *words]
    return subprocess.run(command, cwd=ROOT, input=stdin, capture_output=True, timeout=timeout, check=False)


class Cluster:
    """A lab with nodes 1 to N. Each method returns once its effect is visible."""

    def __init__(self, name: str, lab: Lab) -> None:
        self.name, self.lab = name, lab

    @classmethod
    def up(
        cls,
        name: str,
        directory: Path,
        nodes: int = 3,
        links: int = 2,
        *settings: str,
        votes: Any = None,
        sites: str = "",
    ) -> Cluster:
        """Start a lab and wait until it is complete."""
        settings = ("system.sched_rr=no", *settings)
        until = deadline(40.0)
        lab = actions.up(
            name, nodes, links, None, str(directory), votes, list(settings), until, no_progress(), sites=sites
        )
        cluster = cls(name, lab)
        waiting.wait_until_complete(lab, until, no_progress())
        check_build(cluster.status(1))
        return cluster

    # queries

    def client(self, node: int, timeout: float = 5.0) -> Client:
        return Client(self.lab.socket(node), timeout=timeout, name="live test")

    def status(self, node: int) -> Any:
        with self.client(node) as client:
            return client.status()

    def members(self, node: int) -> list[int]:
        return list(self.status(node)["ring"]["members"])

    def links(self, node: int) -> Any:
        with self.client(node) as client:
            return client.links()

    def dropped(self, node: int) -> dict[str, int]:
        return dict(self.links(node)["dropped"])

    def ring(self, node: int = 1) -> str:
        return str(self.status(node)["ring"]["id"])

    def log(self, node: int) -> str:
        return Path(self.lab.log(node)).read_text(errors="replace")

    def count_lines(self, node: int) -> int:
        return len(self.log(node).splitlines())

    def pid(self, node: int) -> int:
        pid = process.read_state(self.lab.node_dir(node)).pid
        assert pid is not None
        return pid

    def exit_status(self, node: int) -> int | None:
        return process.read_state(self.lab.node_dir(node)).exit

    def state_dir(self, node: int) -> Path:
        return Path(self.lab.node_dir(node)) / "state"

    def config(self, node: int) -> Path:
        return Path(self.lab.config(node))

    def ctl(self, node: int, *words: str, stdin: bytes = b"") -> tuple[int, Row, str]:
        """Run clusterctl with --json. Return the exit status, the object and stderr."""
        done = clusterctl("--socket", self.lab.socket(node), *words, "--json", stdin=stdin)
        text = done.stdout.decode()
        return done.returncode, json.loads(text) if text.strip() else {}, done.stderr.decode()

    # actions

    def kill(self, *nodes: int) -> float:
        """Send SIGKILL to these nodes. Return the Unix time just before the first signal."""
        return float(actions.kill(self.lab, list(nodes))[0]["time"])

    def stop(self, *nodes: int) -> float:
        return float(actions.stop(self.lab, list(nodes))[0]["time"])

    def pause(self, *nodes: int) -> None:
        actions.pause(self.lab, list(nodes))

    def resume(self, *nodes: int) -> None:
        actions.resume(self.lab, list(nodes))

    def start(self, *nodes: int) -> None:
        """Start nodes and wait until each of them answers."""
        actions.start(self.lab, list(nodes), deadline(), no_progress())

    def wait_complete(self, timeout: float = PATIENCE) -> None:
        """Wait until all nodes are members of one ring, quorate, synced and writable."""
        waiting.wait_until_complete(self.lab, deadline(timeout), no_progress())

    def repair(self) -> Cluster:
        """Undo everything that a test may have left: cuts, delays, paused nodes and stopped nodes."""
        for delay in actions.status(self.lab)["delays"]:
            self.delay(*(str(node or "arbiter") for node in delay["nodes"]), 0)
        actions.heal(self.lab, None, None, None, False)
        self.resume(*(node for node in self.lab.ids if process.read_state(self.lab.node_dir(node)).state == "paused"))
        self.start(*self.lab.ids)
        self.wait_complete()
        return self

    def wait_ring(self, *nodes: int, timeout: float = PATIENCE) -> None:
        """Wait until each of these nodes reports a ring of exactly these members."""
        wait_until(
            lambda: (
                len({self.ring_of(node, nodes) for node in nodes} - {""}) == 1
                and all(self.ring_of(node, nodes) for node in nodes)
            ),
            f"one ring of {nodes}",
            timeout,
        )

    def ring_of(self, node: int, wanted: tuple[int, ...]) -> str:
        ring = self.status(node)["ring"]
        return str(ring["id"]) if ring["phase"] == "operational" and ring["members"] == sorted(wanted) else ""

    def wait_writable(self, *nodes: int, timeout: float = PATIENCE) -> None:
        for node in nodes:
            wait_until(lambda node=node: self.status(node)["store"]["writable"], f"node {node} writable", timeout)

    def wait_confirmed(self, node: int = 1) -> None:
        """Wait until all nodes have confirmed the configuration, so that stopping one does not roll it back."""
        with self.client(node) as client:
            ended = client.config_confirmed(timeout=PATIENCE)
        assert ended["confirmed"], ended

    def cut(self, first: str, second: str, link: int | None = None, one_way: bool = False) -> None:
        actions.cut(self.lab, first, second, link, one_way)

    def heal(self) -> None:
        actions.heal(self.lab, None, None, None, False)

    def delay(self, first: str, second: str, milliseconds: float) -> None:
        actions.delay(self.lab, first, second, milliseconds)

    def wait_equal(self, *nodes: int, timeout: float = PATIENCE) -> tuple[int, str]:
        """Wait until all these nodes have the same revision and digest, and return them."""

        def trees() -> set[tuple[int, str]]:
            stores = [self.status(node)["store"] for node in nodes or self.lab.ids]
            return {(store["revision"], store["digest"]) for store in stores}

        found: set[tuple[int, str]] = wait_until(lambda: len(t := trees()) == 1 and t, "equal trees", timeout)
        return found.pop()

    def watch_verdicts_without(self, gone: int, *nodes: int) -> Verdicts:
        """Start waiting for each node's first verdict without `gone` among the members."""
        return Verdicts([self.lab.socket(node) for node in nodes], gone)

    def down(self) -> None:
        actions.down(self.name, keep=False)


class Verdicts:
    """Watches the verdicts of several nodes from its creation on."""

    def __init__(self, paths: list[str], gone: int) -> None:
        self._gone = gone
        self._seen: dict[str, tuple[float, Row]] = {}
        self._problems: list[str] = []
        self._threads: list[threading.Thread] = []
        for path in paths:
            started = threading.Event()
            thread = threading.Thread(target=self._listen, args=(path, started), daemon=True)
            thread.start()
            assert started.wait(PATIENCE)
            self._threads.append(thread)

    def _listen(self, path: str, started: threading.Event) -> None:
        try:
            for verdict in Client(path, name="live test").watch_quorum():
                started.set()
                if self._gone not in verdict["members"]:
                    self._seen[path] = time.time(), dict(verdict)
                    return
        except ClientError as error:
            self._problems.append(error.message)
        finally:
            started.set()

    def wait(self) -> list[tuple[float, Row]]:
        """Return the Unix time and the verdict of each node, in order."""
        for thread in self._threads:
            thread.join(PATIENCE)
        assert not self._problems and len(self._seen) == len(self._threads), (self._problems, self._seen)
        return list(self._seen.values())


class Writer(threading.Thread):
    """Writes one small file after another through one node until stopped, and records which were acknowledged."""

    def __init__(self, cluster: Cluster, node: int, folder: str) -> None:
        super().__init__(daemon=True)
        self._client = cluster.client(node)
        self._folder = folder
        self._stopped = threading.Event()
        self.acknowledged: dict[str, bytes] = {}
        self.written = 0
        self.problems: list[ClientError] = []
        self.gap = 0.0
        self._client.mkdir(folder, parents=True)

    def __enter__(self) -> Writer:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stopped.set()
        self.join(PATIENCE)
        self._client.close()

    def wait_writes(self, count: int) -> None:
        """Wait for this many further acknowledgements."""
        goal = self.written + count
        wait_until(lambda: self.written >= goal or self.problems, f"{count} more writes")

    def run(self) -> None:
        number, last = 0, time.monotonic()
        while not self._stopped.is_set():
            path, data = f"{self._folder}/{number % 200:03d}", b"%d" % number
            try:
                self._client.put(path, data)
            except ClientError as error:
                self.problems.append(error)
                if len(self.problems) > 100:
                    return
                continue
            self.acknowledged[path] = data
            self.gap = max(self.gap, (now := time.monotonic()) - last)
            last = now
            number = self.written = number + 1


def check_written(cluster: Cluster, node: int, written: dict[str, bytes]) -> None:
    """Check that every acknowledged file has its last acknowledged content."""
    with cluster.client(node) as client:
        for path, data in written.items():
            assert client.cat(path)["data"] == data, path


@contextlib.contextmanager
def labs(directory: Path) -> Iterator[Callable[..., Cluster]]:
    """Yield a function that starts clusters. All of them are removed at the end, even if this process is killed."""
    names: list[str] = []
    command = ["sh", "-c", _SWEEPER, sys.executable]
    quiet = subprocess.DEVNULL
    sweeper = subprocess.Popen(
        command, cwd=ROOT, stdin=subprocess.PIPE, stdout=quiet, stderr=quiet, start_new_session=True
    )

    def make(
        nodes: int = 3, *settings: str, links: int = 2, votes: list[int] | None = None, sites: str = ""
    ) -> Cluster:
        name = f"live-{os.getpid()}-{next(_numbers)}"
        names.append(name)
        assert sweeper.stdin is not None
        os.write(sweeper.stdin.fileno(), f"{name}\n".encode())
        return Cluster.up(name, directory / f"lab{len(names)}", nodes, links, *settings, votes=votes, sites=sites)

    with sweeper:
        try:
            yield make
        finally:
            for name in names:
                if layout.load(name) is not None:
                    actions.down(name, keep=False)
            sweeper.kill()
