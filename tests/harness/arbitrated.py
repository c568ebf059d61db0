"""Clusters of clusterd with an arbiter, on simulated hosts (tests/harness/hosts.py)."""

from __future__ import annotations

import json
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress

from clusterd.client import ClientError
from tests.harness.hosts import NamespaceHost
from tests.harness.join_site import client_of
from tests.harness.waiting import wait_until


def create_cluster(name: str, hosts: Sequence[NamespaceHost]) -> None:
    """Create a cluster of these hosts with the commands of the documentation."""
    first, *others = hosts
    first.ctl("create", name)
    for host in others:
        token = first.ctl("node", "invite", "--ttl", "1h").stdout.split()[0]
        host.ctl("add", first.address(), "--token-file", "-", stdin=token)


def set_up_arbiter(host: NamespaceHost, arbiter: NamespaceHost) -> None:
    """Let clusterd-qnetd vote for the cluster of a host."""
    token = json.loads(arbiter.run("clusterd-qnetd", "invite", "--json").stdout)["token"]
    host.ctl("qdevice", "setup", arbiter.address(), "--token-file", "-", "--yes", stdin=token)


def is_complete(hosts: Sequence[NamespaceHost]) -> bool:
    """Return True if all hosts are together, can write and count the arbiter's vote."""
    try:
        for host in hosts:
            with client_of(host) as client:
                status = client.status()
            device = status.get("qdevice")
            if len(status["ring"]["members"]) != len(hosts) or not status["store"]["writable"]:
                return False
            if device is None or not device["casting"] or device["state"] != "connected":
                return False
    except ClientError:
        return False
    return True


def able_nodes(hosts: Sequence[NamespaceHost]) -> list[int]:
    """Return the numbers of the hosts that are quorate and can write."""
    found = []
    for host in hosts:
        with suppress(ClientError):
            if host.pid:
                with client_of(host) as client:
                    status = client.status()
                if status["quorum"]["quorate"] and status["store"]["writable"]:
                    found.append(host.number)
    return found


class Referee:
    """Compares the verdicts of two nodes all the time.

    violations: the verdicts of nodes that were quorate in different rings at the same time.
    """

    def __init__(self, hosts: Sequence[NamespaceHost]) -> None:
        self.violations: list[tuple[object, object]] = []
        self._one, self._two = hosts
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._watch, daemon=True)
        self._thread.start()

    def _watch(self) -> None:
        one = _ring_with_quorum(self._one)
        while not self._stopped.wait(0.01):
            two, before, one = _ring_with_quorum(self._two), one, _ring_with_quorum(self._one)
            if one is not None and two is not None and one == before and one != two:
                self.violations.append((one, two))

    def close(self) -> None:
        assert self._thread.is_alive(), "the thread has failed"
        self._stopped.set()
        self._thread.join(30)


def _ring_with_quorum(host: NamespaceHost) -> str | None:
    """Return the ring in which a node is quorate now, or None."""
    if host.pid:
        with suppress(ClientError), client_of(host) as client:
            verdict = client.quorum()
            return str(verdict["ring_id"]) if verdict["quorate"] else None
    return None


class Writer:
    """Writes small files through one node, one after the other, until `close` is called.

    acknowledged: the number in each acknowledged file; all files are in the folder `writer-NODE`.
    """

    def __init__(self, host: NamespaceHost) -> None:
        self.host = host
        self.folder = f"writer-{host.number}"
        self.acknowledged: list[int] = []
        self._times: list[tuple[float, float]] = []
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._write, daemon=True)
        self._thread.start()

    def _write(self) -> None:
        number = 0
        while not self._stopped.wait(0.01):
            number += 1
            began = time.monotonic()
            try:
                with client_of(self.host) as client:
                    client.mkdir(self.folder, parents=True)
                    client.put(f"{self.folder}/{number}", b"%d" % number)
            except ClientError:
                continue
            self.acknowledged.append(number)
            self._times.append((began, time.monotonic()))

    def first_since(self, since: float) -> float | None:
        """Return when the first write was acknowledged that began after `since`, by time.monotonic()."""
        return next((ended for began, ended in self._times if began > since), None)

    def close(self) -> None:
        assert self._thread.is_alive(), "the thread has failed"
        self._stopped.set()
        self._thread.join(30)


def lost_writes(host: NamespaceHost, writers: Sequence[Writer]) -> set[str]:
    """Return the acknowledged files that this node does not have."""
    acknowledged = {f"{writer.folder}/{number}" for writer in writers for number in writer.acknowledged}
    with client_of(host) as client:
        client.put("last", b"")  # this node has applied all earlier writes once it answers
        return acknowledged - {entry["path"] for writer in writers for entry in client.ls(writer.folder)["entries"]}


@contextmanager
def check_safety(nodes: Sequence[NamespaceHost], repair: Callable[[], None]) -> Iterator[None]:
    """Write through two nodes meanwhile. Afterwards, check that no acknowledged write was lost, and that the nodes were
    never quorate apart.

    repair: makes the cluster complete again.
    """
    writers, referee = [Writer(node) for node in nodes], Referee(nodes)
    try:
        wait_until(lambda: all(writer.acknowledged for writer in writers))
        yield
        repair()
    finally:
        for watcher in (*writers, referee):
            watcher.close()
    assert referee.violations == []
    for node in nodes:
        assert lost_writes(node, writers) == set()


def wait_complete(hosts: Sequence[NamespaceHost], seconds: float = 60) -> None:
    wait_until(lambda: is_complete(hosts), timeout=seconds)
