"""Adapts etcd to the interface that the suites use (bench/subjects.py).

It runs Debian's daemon with default settings, one member in each node's network. Like those of clusterd, its clients
write through a Unix socket, but they use gRPC (see grpc.py).
"""

from __future__ import annotations

import http.client
import itertools
import json
import os
import shutil
import subprocess
import time
from array import array
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Self

from bench import place as places
from bench import writers
from bench.peers.grpc import Connection, put_request
from bench.peers.processes import kill_all, last_words
from bench.place import Place, Trouble
from clusterd.control import sockets
from tests.harness.processes import DIE_WITH_US, uninterrupted

_PATIENCE = 30.0  # seconds for a leader
_SOCKET = "client:1"  # etcd creates a file named by the address's host and port


def command(place: Place, node: int) -> list[str]:
    """Return the command for one member, whose files are in its working directory.

    Only names and addresses differ from the defaults.
    """
    peers = {n: f"http://{place.address(0, n)}:2380" for n in place.ids}
    clients = f"http://{place.address(0, node)}:2379"
    return [
        "etcd",
        *("--name", f"n{node}"),
        *("--data-dir", "data"),
        *("--initial-cluster", ",".join(f"n{n}={url}" for n, url in peers.items())),
        *("--listen-peer-urls", peers[node]),
        *("--initial-advertise-peer-urls", peers[node]),
        *("--listen-client-urls", f"{clients},unix://{_SOCKET}"),
        *("--advertise-client-urls", clients),
    ]


class Etcd:
    """An etcd cluster; see bench.subjects.Store. It ends with the thread that has entered it."""

    name = "etcd"
    durability = "synced to the log on a majority, then acknowledged (its default)"

    def __init__(self, place: Place, directory: Path) -> None:
        self.place = place
        self.ids = place.ids
        self.version = version()
        self._parent = directory
        self._directory: Path
        self._members: dict[int, subprocess.Popen[bytes]] = {}

    @staticmethod
    def missing() -> str:
        return "" if shutil.which("etcd") else "etcd is not installed: run make bench-peers"

    def __enter__(self) -> Self:
        self._directory = places.directory(self._parent)
        try:
            for node in self.ids:
                home = self._home(node)
                home.mkdir()
                with (home / "log").open("ab") as log:
                    self._members[node] = subprocess.Popen(
                        [*DIE_WITH_US, *self.place.command(node), *command(self.place, node)],
                        stdin=subprocess.DEVNULL,
                        stdout=log,
                        stderr=log,
                        cwd=home,
                        env={name: value for name, value in os.environ.items() if not name.startswith("ETCD_")},
                        start_new_session=True,  # the benchmark handles Ctrl-C
                    )
            self._let_first_lead()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        with uninterrupted():
            kill_all(self._members.values())
            shutil.rmtree(self._directory, ignore_errors=True)

    def _home(self, node: int) -> Path:
        return self._directory / f"n{node}"

    def processes(self, node: int) -> list[int]:
        return [self._members[node].pid]

    def term(self) -> int:
        """Return the highest term of any member, which grows with every election. Raises Trouble."""
        try:
            return max(int(self._request(node, "status")["raftTerm"]) for node in self.ids)
        except KeyError:
            raise Trouble("a member of etcd does not report its term") from None

    def _let_first_lead(self) -> None:
        """Wait for a leader, and make the first node the leader.

        Clients that all use a single node use the first one, and etcd is fastest if that node is the leader.
        """
        give_up = time.monotonic() + _PATIENCE
        while True:
            told = {node: self._request(node, "status") for node in self.ids}
            members = {node: status.get("header", {}).get("member_id") for node, status in told.items()}
            leaders = {status.get("leader") for status in told.values()}
            if leaders == {members[self.ids[0]]} != {None}:
                return
            for node, member in members.items():
                if leaders == {member} != {None}:
                    self._request(node, "transfer-leadership", targetID=members[self.ids[0]])
                if self._members[node].poll() is not None:
                    raise Trouble(
                        f"etcd at node {node} has ended; end of its log:\n{last_words(self._home(node) / 'log')}"
                    )
            if time.monotonic() > give_up:
                raise Trouble(f"no complete etcd cluster after {_PATIENCE:g} s: {told}")
            time.sleep(0.05)

    def _request(self, node: int, operation: str, **arguments: Any) -> dict[str, Any]:
        """Call an operation of etcd's maintenance API and return its result. Return {} if the call fails."""
        connection = http.client.HTTPConnection("localhost", timeout=5.0)
        try:
            connection.sock = sockets.connect(str(self._home(node) / _SOCKET), timeout=5.0)
            connection.request("POST", f"/v3/maintenance/{operation}", json.dumps(arguments))
            answer = connection.getresponse()
            told: dict[str, Any] = json.loads(answer.read())
            return told if answer.status == 200 else {}
        except (OSError, http.client.HTTPException, ValueError):
            return {}
        finally:
            connection.close()

    def write(
        self, clients: int, nodes: list[int], size: int, seconds: float, pauses: Iterator[float] | None = None
    ) -> array[int]:
        paths = [str(self._home(node) / _SOCKET) for node in nodes]
        return writers.write(self.name, paths, clients, seconds, lambda _, here: _Puts(here, size), pauses)


class _Puts:
    """Sends writes over gRPC, for bench/writers.py."""

    def __init__(self, clients: range, size: int) -> None:
        self._connection = Connection("/etcdserverpb.KV/Put")
        self._requests = {client: itertools.cycle(_requests(client, size)) for client in clients}

    @property
    def output(self) -> bytes:
        return self._connection.output

    @output.setter
    def output(self, rest: bytes) -> None:
        self._connection.output = rest

    def put(self, client: int) -> int:
        return self._connection.call(next(self._requests[client]))

    def receive(self, data: bytes) -> list[int]:
        return self._connection.receive(data)


def _requests(client: int, size: int) -> list[bytes]:
    return [put_request(f"bench/{client}-{number}".encode(), os.urandom(size)) for number in range(writers.FILES)]


def version() -> str:
    """Return the version reported by the daemon, or ""."""
    try:
        told = subprocess.run(["etcd", "--version"], capture_output=True, text=True, check=False).stdout
    except FileNotFoundError:
        return ""
    return told.partition("etcd Version: ")[2].partition("\n")[0]
