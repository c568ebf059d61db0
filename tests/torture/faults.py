"""Applies the faults of a plan to real processes, and undoes each one when its time is up. At the end of a round, all
faults are undone."""

from __future__ import annotations

import re
import signal
import threading
from collections import Counter
from collections.abc import Callable
from pathlib import Path

from clusterd.client import ClientError
from tests.torture.clock import clock
from tests.torture.plan import Step
from tests.torture.quorum_monitor import QuorumMonitor
from tests.torture.testbed import Testbed

LEAVE = 10.0  # seconds a clean leave may take
CHANGE = 12.0  # seconds an administrator's request may take
_VERSION = re.compile(r"config_version:\s*(\d+)")


class Broken(Exception):  # noqa: N818 named after the result
    """A process did something that is never allowed."""


class Faults:
    """The faults in progress.

    log:    called with a line for each fault.
    paused: node, start and end (clock()) of each SIGSTOP.
    down:   the same for each time from the end of a daemon until its restart.
    done:   the number of faults of each kind that took effect.
    """

    def __init__(self, testbed: Testbed, monitor: QuorumMonitor, log: Callable[[str], None]) -> None:
        self._testbed, self._monitor, self._log = testbed, monitor, log
        self._under_way: list[tuple[Step, Callable[[], None]]] = []
        self._away: set[int] = set()  # nodes that are down, stopped, or have a full disk
        self._helpers: list[threading.Thread] = []
        self.lives: Counter[int] = Counter()
        self.paused: list[tuple[int, float, float]] = []
        self.down: list[tuple[int, float, float]] = []
        self.done: Counter[str] = Counter()
        self.refused: Counter[str] = Counter()

    @property
    def under_way(self) -> list[str]:
        return [step.kind for step, _ in list(self._under_way)]

    def start_node(self, node: int) -> None:
        self.lives[node] += 1
        self._testbed.start(node)
        self._monitor.on_start(node)

    def check_processes(self) -> None:
        """Raise Broken if a daemon has ended for any reason other than a fault."""
        for node in self._testbed.ids:
            if node not in self._away and not self._testbed.runs(node):
                status = self._testbed.wait_end(node, 0.0)
                raise Broken(
                    f"node {node} ended unexpectedly with exit code {status}: see {self._testbed.lab.log(node)}"
                )

    def start(self, step: Step) -> None:
        """Start the fault. Raises Broken."""
        self._log(str(step))
        match step.kind:
            case "kill":
                undo = self._kill(step.node)
            case "leave":
                undo = self._shut_down(step.node)
            case "stop":
                undo = self._stop(step.node)
            case "disk":
                undo = self._fill(step.node)
            case "rotate":
                self._run_in_thread(step, self._rotate)
                return
            case "reload":
                self._run_in_thread(step, lambda node: self._reload(node, step.amount))
                return
            case _:
                self._testbed.obstruct(step)

                def undo() -> None:
                    self._testbed.clear(step)

        self.done[step.kind] += 1
        self._under_way.append((step, undo))

    def undo(self, step: Step) -> None:
        """Undo the fault if it is in progress."""
        for entry in [entry for entry in self._under_way if entry[0] is step]:
            self._under_way.remove(entry)
            self._log(f"ended: {step}")
            entry[1]()

    def undo_all(self) -> None:
        """Undo all faults and wait for the helper threads. Afterwards all nodes run and all links work."""
        for step, _ in list(self._under_way):
            self.undo(step)
        for helper in self._helpers:
            helper.join(2 * CHANGE * len(self._testbed.ids))
        self._helpers.clear()

    # processes and their disks

    def _restart(self, node: int, since: float) -> None:
        self.down.append((node, since, clock()))
        self.start_node(node)
        self._away.discard(node)

    def _kill(self, node: int) -> Callable[[], None]:
        self._away.add(node)
        self._monitor.on_stop(node)
        since = clock()
        self._testbed.send(node, signal.SIGKILL)
        self._testbed.wait_end(node, LEAVE)
        return lambda: self._restart(node, since)

    def _shut_down(self, node: int) -> Callable[[], None]:
        self._away.add(node)
        self._monitor.on_stop(node)
        since = clock()
        self._testbed.send(node, signal.SIGTERM)
        status = self._testbed.wait_end(node, LEAVE)
        unborn = status == -signal.SIGTERM and self._testbed.has_logged_nothing(
            node
        )  # the interpreter was still starting
        if status != 0 and not unborn:
            raise Broken(f"node {node} did not leave cleanly within {LEAVE:g} s after SIGTERM: exit code {status}")
        return lambda: self._restart(node, since)

    def _stop(self, node: int) -> Callable[[], None]:
        self._away.add(node)
        started = clock()
        self._testbed.send(node, signal.SIGSTOP)

        def resume() -> None:
            self._testbed.send(node, signal.SIGCONT)
            self.paused.append((node, started, clock()))
            self._away.discard(node)

        return resume

    def _fill(self, node: int) -> Callable[[], None]:
        self._away.add(node)
        self._testbed.fill(node)

        def free() -> None:
            self._testbed.free(node)
            self._away.discard(node)

        return free

    # Changes by an administrator may be refused and take seconds, so threads make them.

    def _run_in_thread(self, step: Step, change: Callable[[int], None]) -> None:
        """Make the change in a thread: first at the step's node, then at the others until one accepts it."""
        first = self._testbed.ids.index(step.node)
        nodes = self._testbed.ids[first:] + self._testbed.ids[:first]

        def run() -> None:
            for node in nodes:
                try:
                    change(node)
                except ClientError as error:
                    self._log(f"{step}: node {node}: {error.code}: {error.message}")
                    continue
                self._log(f"done: {step}: node {node}")
                self.done[step.kind] += 1
                return
            self.refused[step.kind] += 1

        helper = threading.Thread(target=run, daemon=True)
        helper.start()
        self._helpers = [h for h in self._helpers if h.is_alive()] + [helper]

    def _rotate(self, node: int) -> None:
        with self._testbed.client(node) as client:
            client.rotate_key(timeout=CHANGE)

    def _reload(self, node: int, token: int) -> None:
        newest = max((Path(self._testbed.lab.config(n)).read_text() for n in self._testbed.ids), key=version_of)
        text = _VERSION.sub(f"config_version: {version_of(newest) + 1}", newest)
        text = re.sub(r"\n\s*token:.*", "", text).replace("totem {", f"totem {{\n    token: {token}", 1)
        Path(self._testbed.lab.config(node)).write_text(text)
        with self._testbed.client(node) as client:
            client.reload(timeout=CHANGE)


def version_of(text: str) -> int:
    """Return the config_version of a corosync.conf."""
    found = _VERSION.search(text)
    return int(found[1]) if found else 0
