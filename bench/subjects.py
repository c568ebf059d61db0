"""Defines the interface of everything that can be measured, for clusterd and its peers.

A `Ring` orders messages and reports membership; a `Store` keeps small files durably. An implementation starts its
processes in a `Place` (bench/place.py), uses directories below the given one, and removes everything when its context
ends. Time is CLOCK_MONOTONIC in nanoseconds, which all processes and network namespaces of a machine share.
"""

from __future__ import annotations

import importlib
import threading
import time
from array import array
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol, cast

from bench.place import Place, Trouble


@dataclass(frozen=True, slots=True)
class Times:
    """The times recorded by a node's agent in one measurement; arrays of type "q"."""

    sent_seq: array[int]
    due_at: array[int]
    """The planned time of each message; in a closed loop, the time of submission."""
    sent_at: array[int]
    """The time at which each message was submitted to the cluster."""
    got_seq: array[int]
    got_at: array[int]
    """The time at which the cluster delivered each message here."""


@dataclass(frozen=True, slots=True)
class Flood:
    """The result of a throughput measurement at one node's agent.

    marks:           (time, messages, bytes delivered here until then), after the warm-up and at the end.
    delivered, hash: of all deliveries in order, equal at all nodes.
    cpu_s:           processor time of the node's daemon for the whole measurement.
    """

    marks: tuple[tuple[int, int, int], tuple[int, int, int]]
    sent: int
    delivered: int
    hash: str
    cpu_s: float


@dataclass(frozen=True, slots=True)
class Verdict:
    """A notification that tells a node's client who the members are and whether they are quorate."""

    at: int
    node: int
    members: tuple[int, ...]
    quorate: bool


class Verdicts:
    """Collects the notifications that the clients of all nodes receive. `add` may be called from any thread."""

    def __init__(self) -> None:
        self._changed = threading.Condition()
        self.all: list[Verdict] = []

    def add(self, node: int, members: Iterable[int], quorate: bool, at: int | None = None) -> None:
        """Add a notification. at: CLOCK_MONOTONIC ns of its arrival; by default now."""
        verdict = Verdict(time.monotonic_ns() if at is None else at, node, tuple(sorted(members)), quorate)
        with self._changed:
            self.all.append(verdict)
            self._changed.notify_all()

    def latest(self, node: int) -> Verdict | None:
        """Return the last notification that a node's client received."""
        with self._changed:
            return next((verdict for verdict in reversed(self.all) if verdict.node == node), None)

    def first(
        self, nodes: Iterable[int], wanted: Callable[[Verdict], bool], since: int, timeout: float
    ) -> dict[int, Verdict]:
        """Return, for each node, the first expected verdict after `since` (ns). Raises Trouble after `timeout` s."""
        give_up = time.monotonic() + timeout
        nodes = list(nodes)
        with self._changed:
            while True:
                found: dict[int, Verdict] = {}
                for verdict in self.all:
                    if verdict.at >= since and verdict.node in nodes and wanted(verdict):
                        found.setdefault(verdict.node, verdict)
                if len(found) == len(nodes):
                    return found
                left = give_up - time.monotonic()
                if left <= 0:
                    silent = ", ".join(str(node) for node in nodes if node not in found)
                    raise Trouble(f"node {silent} did not report the expected verdict within {timeout:g} s")
                self._changed.wait(left)


class Ring(Protocol):
    """Nodes 1..n as one cluster, each with an agent that sends and receives messages like a local client.

    Entering the context starts all nodes and waits until the cluster is complete. A method that fails raises Trouble.
    """

    name: str
    """The name of the program: clusterd or corosync."""
    version: str
    """The version reported by the program."""
    ids: list[int]
    place: Place

    def __enter__(self) -> Ring: ...

    def __exit__(self, *_: object) -> None: ...

    def measure(
        self, senders: list[int], count: int, size: int, interval_ns: int, wait: float | None = None
    ) -> dict[int, Times]:
        """Measure messages 0..count-1 of `size` bytes; message s is sent by senders[s % len(senders)].

        interval_ns: 0 for a closed loop: the next message is sent when the last one has been delivered at all nodes.
                     Otherwise the time between messages, independent of earlier ones; a late sender sends at once.
        wait:        end this many seconds after the last message was due, even if some are missing. They may arrive
                     later, so call `whole` before the next measurement.

        Returns once all messages have been delivered everywhere.
        """

    def flood(self, size: int, window: int, seconds: float) -> dict[int, Flood]:
        """Let all nodes keep `window` own messages pending, for a second of warm-up and then `seconds`."""

    def watching(self) -> AbstractContextManager[Verdicts]:
        """Watch the verdicts with ordinary clients of all nodes. On entry, each client has reported its first verdict.

        A client whose node fails reconnects when the node is back.
        """

    def processes(self, node: int) -> list[int]:
        """Return the pids of the node's daemon, without clients and agents in other processes."""

    def kill(self, node: int) -> None:
        """Kill the daemon; return at once."""

    def pause(self, node: int) -> None:
        """Suspend the daemon with SIGSTOP."""

    def resume(self, node: int) -> None:
        """Resume the daemon with SIGCONT."""

    def leave(self, node: int) -> None:
        """Ask the daemon to leave cleanly and end; return at once."""

    def cut_off(self, node: int) -> None:
        """Drop all packets on all links of the node. This is in effect when the method returns."""

    def mend(self, node: int) -> None:
        """Undo the fault, and start the daemon if it is not running. `whole` waits for the rest."""

    def revive(self, node: int) -> None:
        """Undo the fault and wait until the cluster is complete."""

    def whole(self) -> None:
        """Wait until all nodes are quorate members on all links and ready for `measure`."""


class Store(Protocol):
    """Nodes 1..n that store small values. Each write is on disk on a majority before it is acknowledged."""

    name: str
    """The name of the program: clusterd or etcd."""
    version: str
    ids: list[int]
    durability: str
    """A description of what is on disk when a write is acknowledged."""

    def __enter__(self) -> Store: ...

    def __exit__(self, *_: object) -> None: ...

    def write(
        self, clients: int, nodes: list[int], size: int, seconds: float, pauses: Iterator[float] | None = None
    ) -> array[int]:
        """Write with many clients, spread over `nodes`, each with one pending write, after half a second of warm-up.

        Return the duration, in nanoseconds, of each write that completed within `seconds`.

        pauses: the seconds for which a client waits after each write.
        """


RINGS = {"clusterd": "bench.clusterd:Clusterd", "corosync": "bench.peers.corosync:Corosync"}
STORES = {"clusterd": "bench.clusterd:ClusterdStore", "etcd": "bench.peers.etcd:Etcd"}
"""Name -> module:class, clusterd first. `_Ring` and `_Store` below describe how a class is called."""


class _Ring(Protocol):
    def __call__(self, place: Place, directory: Path, agents: bool = True) -> Ring:
        """Create a ring.

        agents: False runs only the daemons. `measure` and `flood` are not available then.
        """

    def missing(self) -> str:
        """Return the reason why the ring cannot run on this machine (not installed, not root), or "".

        This check is fast and starts nothing.
        """


class _Store(Protocol):
    def __call__(self, place: Place, directory: Path) -> Store: ...

    def missing(self) -> str: ...


def ring(name: str) -> _Ring:
    """Return the class of a ring."""
    return cast(_Ring, _load(RINGS[name]))


def store(name: str) -> _Store:
    """Return the class of a store."""
    return cast(_Store, _load(STORES[name]))


def why_missing(name: str) -> str:
    """Return the reason why a peer cannot run on this machine, or ""."""
    try:
        return ring(name).missing() if name in RINGS else store(name).missing()
    except ModuleNotFoundError as error:
        return f"not in this version ({error.name})"


def _load(where: str) -> object:
    module, _, name = where.partition(":")
    return getattr(importlib.import_module(module), name)
