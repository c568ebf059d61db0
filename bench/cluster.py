"""Starts the daemons of one suite, monitors them, and always removes them at the end.

Files are laid out like those of `clusterctl lab`; a place provides the addresses. The daemons are child processes of
the benchmark and end with the thread that started them, so that thread must outlive them.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import socket
import subprocess
import time
from collections.abc import Iterable, Iterator
from pathlib import Path
from types import TracebackType
from typing import Any, Self

from bench import place as places
from bench.channel import Channel, Lost
from bench.place import Loopback, Place, Trouble, Way
from clusterd.client import Client, ClientError
from clusterd.host import kernel
from clusterd.lab import files, layout
from clusterd.lab.layout import Lab
from tests.harness.processes import ROOT, start_daemon, uninterrupted

__all__ = ["Cluster", "Trouble"]

_PATIENCE = 30.0  # seconds for a cluster to form
_LOADING = 1.0  # further seconds for each daemon, because all load their code on the same cores
_LEAVE = 5.0  # seconds for a clean leave


class _PlacedLab(Lab):
    """A lab with the addresses of a place."""

    def __init__(self, directory: str, place: Place, settings: list[str]) -> None:
        shape = {"base": 0, "nodes": len(place.ids), "links": place.links, "votes": [1] * len(place.ids)}
        super().__init__("bench", directory, {**shape, "set": settings, "sites": place.sites})
        self._place = place

    def addresses(self, ident: int) -> list[str]:
        return [self._place.address(link, ident) for link in range(self.links)]


class Cluster:
    """A context manager that runs a cluster. On entry, all nodes are quorate and the store is writable.

    measured:  run the benchmark's agent in each daemon (bench/member.py).
    directory: the parent of the nodes' directories.
    place:     the network of the nodes; by default the best one that this user can create.
    code:      a compiled copy to run instead of the sources (packaging/compile/product.py).
    """

    def __init__(
        self,
        directory: Path,
        settings: Iterable[str] = (),
        nodes: int = 3,
        measured: bool = False,
        place: Place | None = None,
        code: Path | None = None,
    ) -> None:
        self._parent = directory
        self._settings = list(settings)
        self._size = nodes
        self._given = place
        self._measured = measured
        self.code_path = os.pathsep.join(str(each) for each in (code, ROOT) if each is not None)
        """PYTHONPATH of the measured code."""
        self._processes: dict[int, subprocess.Popen[bytes]] = {}
        self._logs: dict[int, int] = {}
        self.channels: dict[int, Channel] = {}
        self.environment: dict[str, str] = {}
        """Further variables for the daemons that are started from now on."""
        self.ending: set[int] = set()
        """Nodes that were killed or asked to end, and have not been started since."""
        self.lab: Lab

    def __enter__(self) -> Self:
        directory = str(places.directory(self._parent))
        try:
            self.place = self._given or places.make(self._size)
            self.lab = _PlacedLab(directory, self.place, self._settings)
            if isinstance(self.place, Loopback):
                self.place.dropping = self._drop
            files.write_node_files(self.lab)
            Path(directory, "wakes").mkdir()
            for ident in self.ids:
                self.start(ident)
            self.whole()
        except BaseException:
            self._end(directory)
            raise
        return self

    def __exit__(
        self, kind: type[BaseException] | None, value: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._end(self.lab.directory)

    def _end(self, directory: str) -> None:
        with uninterrupted():
            for process in self._processes.values():
                process.terminate()
                process.send_signal(signal.SIGCONT)
            give_up = time.monotonic() + _LEAVE
            for process in self._processes.values():
                try:
                    process.wait(max(0.01, give_up - time.monotonic()))
                except subprocess.TimeoutExpired:
                    process.kill()
                    process.wait()
            for channel in self.channels.values():
                channel.close()
            for log in self._logs.values():
                os.close(log)
            shutil.rmtree(directory, ignore_errors=True)
            if self._given is None and hasattr(self, "place"):
                self.place.close()

    # -- nodes -----------------------------------------------------------------------------------------------

    @property
    def ids(self) -> list[int]:
        return self.lab.ids

    @property
    def stores(self) -> list[Path]:
        """The store directory of each node."""
        return [Path(self.lab.node_dir(ident), "state/store") for ident in self.ids]

    def pid(self, ident: int) -> int:
        return self._processes[ident].pid

    def start(self, ident: int) -> None:
        """Start a node that is not running."""
        environment = {"PYTHONPATH": self.code_path, "PYTHONSAFEPATH": "1", **self.environment}
        passed: tuple[int, ...] = ()
        with contextlib.ExitStack() as after:
            if self._measured:
                ours, theirs = socket.socketpair()
                after.callback(theirs.close)
                if ident in self.channels:
                    self.channels[ident].close()
                self.channels[ident] = Channel(ours, ident)
                passed = (theirs.fileno(),)
                environment |= {"BENCH_CHANNEL": str(passed[0]), "BENCH_WAKES": f"{self.lab.directory}/wakes"}
            self._processes[ident] = start_daemon(
                self.lab,
                ident,
                prefix=self.place.command(ident),
                module="bench.member" if self._measured else "clusterd",
                log=self._log(ident),
                environment=environment,
                pass_fds=passed,
                start_new_session=True,  # the benchmark handles Ctrl-C
            )
        self.ending.discard(ident)

    def _log(self, ident: int) -> int:
        """Return an in-memory log file, linked from the usual path.

        Under systemd, the journal writes the log, so log lines must not count as disk writes of the daemon.
        """
        if ident not in self._logs:
            self._logs[ident] = log = kernel.create_memory_file(f"n{ident}.log")
            Path(self.lab.log(ident)).symlink_to(f"/proc/{os.getpid()}/fd/{log}")
        return self._logs[ident]

    def send(self, ident: int, number: signal.Signals) -> None:
        """Send a signal to a daemon; return at once."""
        self._processes[ident].send_signal(number)
        if number in (signal.SIGKILL, signal.SIGTERM):
            self.ending.add(ident)

    def kill(self, ident: int) -> None:
        """Send SIGKILL; return at once."""
        self.send(ident, signal.SIGKILL)

    def restart(self, ident: int) -> None:
        """Start a node that was killed or asked to end, after it has ended."""
        self._processes[ident].wait(_PATIENCE)
        self.start(ident)

    def revive(self, ident: int) -> None:
        """Restart a node and wait until the cluster is whole again."""
        self.restart(ident)
        self.whole()

    @contextlib.contextmanager
    def stopped(self) -> Iterator[None]:
        """Stop all daemons cleanly for the duration of the block, and start them again afterwards."""
        for ident in self.ids:
            self.send(ident, signal.SIGTERM)
        for ident in self.ids:
            self._processes[ident].wait(_PATIENCE)
        yield
        for ident in self.ids:
            self.start(ident)
        self.whole()

    def empty(self, ident: int) -> None:
        """Kill a node, delete its state and start it.

        Returns when it is a member again and its agent is in the group. Its store may still be catching up.
        """
        self.kill(ident)
        self._processes[ident].wait()
        state = Path(self.lab.node_dir(ident), "state")
        shutil.rmtree(state)
        state.mkdir(mode=0o700)
        self.start(ident)
        self.request_all("join", _PATIENCE, members=self.ids)

    def whole(self) -> None:
        """Wait until all nodes form one quorate, writable cluster and all agents are in one group. Raises Trouble."""
        patience = _PATIENCE + _LOADING * len(self.ids)
        give_up = time.monotonic() + patience
        for ident in self.ids:
            while lacking := self._lacks(ident):
                status = self._processes[ident].poll()
                if status is not None:
                    text = Path(self.lab.log(ident)).read_text(encoding="utf-8", errors="replace")
                    raise Trouble(f"node {ident} ended with status {status}; end of its log:\n{text[-1500:]}")
                if time.monotonic() > give_up:
                    raise Trouble(f"no complete cluster after {patience:g} s: {lacking}")
                time.sleep(0.02)
        if self._measured:
            self.request_all("join", 10.0, members=self.ids)

    def _lacks(self, ident: int) -> str:
        try:
            with self.client(ident) as client:
                status = client.status()
        except ClientError as error:
            return f"node {ident}: {error}"
        if status["ring"]["members"] != self.ids or status["ring"]["phase"] != "operational":
            return f"node {ident} sees {status['ring']['members']}"
        if not (status["quorum"]["quorate"] and status["store"]["writable"]):
            return f"node {ident} is not writable: {status['store']['reason']}"
        return ""

    def client(self, ident: int) -> Client:
        return Client(self.lab.socket(ident), timeout=2.0, name="bench")

    def ring(self) -> str | None:
        """Return the id of node 1's ring."""
        with self.client(1) as client:
            return client.status()["ring"]["id"]

    # -- faults ----------------------------------------------------------------------------------------------

    def cut(self, pairs: Iterable[tuple[int, int]], links: Iterable[int]) -> None:
        """Cut these links in both directions between these nodes, in addition to existing cuts.

        On return, the cuts are active.
        """
        self.place.cut(pairs, links)

    def heal(self) -> None:
        """Remove all cuts."""
        self.place.heal()

    def _drop(self, ways: set[Way]) -> None:
        """Send the current cuts to the daemons, which drop the packets themselves, as in a lab.

        A daemon that starts later reads the cuts from the file.
        """
        rows: list[Any] = [{"from": source, "to": target, "link": link} for source, target, link in sorted(ways)]
        layout.write_json(self.lab.cuts_file, rows)
        for ident in self.ids:
            if self._processes[ident].poll() is None:
                with self.client(ident) as client:
                    client.set_cuts(rows)

    # -- agents ----------------------------------------------------------------------------------------------

    def send_requests(self, operation: str, **arguments: Any) -> None:
        """Send the same request to every agent."""
        for channel in self.channels.values():
            channel.send_request(operation, **arguments)

    def receive_answers(self, timeout: float) -> dict[int, dict[str, Any]]:
        """Return every agent's answer, by node. Raises Trouble."""
        try:
            return {ident: channel.answer(timeout) for ident, channel in self.channels.items()}
        except Lost as error:
            raise Trouble(str(error)) from error

    def request_all(self, operation: str, timeout: float, **arguments: Any) -> dict[int, dict[str, Any]]:
        """Send a request to all agents and return their answers. Raises Trouble."""
        self.send_requests(operation, **arguments)
        return self.receive_answers(timeout)
