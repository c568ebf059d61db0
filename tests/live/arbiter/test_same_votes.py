"""The arbiter votes like corosync-qnetd: both get the same random reports, and must send the same votes.

The votes are compared after each step, when all messages have been answered.
"""

from __future__ import annotations

import itertools
import random
import socket
import subprocess
import time
from collections.abc import Iterator
from typing import Any

import pytest

from quorum.device.frames import FrameSplitter
from quorum.device.types import Algorithm, TieBreaker, TieMode, Vote
from quorum.device.wire import KINDS, Message, MessageKind, decode, encode
from tests.harness import corosync_peers
from tests.harness.processes import DIE_WITH_US
from tests.harness.waiting import wait_until
from tests.quorum.device.desk import Desk, Node
from transport.ids import NodeId

pytestmark = [
    pytest.mark.full,
    pytest.mark.needs("root", *corosync_peers.PROGRAMS),
]
_OWN_RUN = 'mount -t tmpfs tmpfs /run && mkdir /run/corosync-qnetd && exec "$0" "$@"'
_HEARTBEAT = 2000
_RETRY = 0.6  # seconds, longer than a quarter of a heartbeat


@pytest.fixture(scope="module")
def port() -> Iterator[int]:
    """Run corosync-qnetd without TLS on a free port."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    command = ["corosync-qnetd", "-f", "-4", "-s", "off", "-l", "127.0.0.1", "-p", str(port)]
    process = subprocess.Popen(
        [*DIE_WITH_US, "unshare", "--mount", "sh", "-c", _OWN_RUN, *command], stderr=subprocess.DEVNULL
    )
    try:
        wait_until(lambda: _answers(port))
        yield port
    finally:
        process.kill()
        process.wait()


def _answers(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


class QnetdDesk(Desk):
    """A real corosync-qnetd with the interface of the simulated arbiter."""

    def __init__(self, port: int, cluster: str) -> None:
        super().__init__()
        self._port, self._cluster = port, cluster
        self._numbers = itertools.count(1_000_000)
        self._open: dict[int, tuple[socket.socket, FrameSplitter]] = {}
        self.arbiter: Any = self  # for Node.leave

    def connect(self, client: int, certified: str = "", cluster: str = "") -> None:
        connection = socket.create_connection(("127.0.0.1", self._port), timeout=10)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._open[client] = connection, FrameSplitter(KINDS)
        self.send(client, Message(MessageKind.PREINIT, seq=1, cluster=self._cluster))

    def send(self, client: int, *messages: Message) -> list[Message]:
        self._open[client][0].sendall(b"".join(map(encode, messages)))
        for each in [client, *(other for other in self._open if other != client)]:
            self._receive(each)
        return self.take(client)

    def _receive(self, client: int) -> None:
        """Receive everything that has been sent to a client until now: the answer to its heartbeat comes last."""
        connection, splitter = self._open[client]
        number = next(self._numbers)
        connection.sendall(encode(Message(MessageKind.ECHO_REQUEST, seq=number)))
        while True:
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)
            received = connection.recv(65536)
            assert received, "corosync-qnetd has closed the connection"
            splitter.feed(received)
            while (frame := splitter.next_frame()) is not None:
                message = decode(frame)
                if message.seq == number:  # also if the heartbeat was refused, before INIT
                    return
                self.received.setdefault(client, []).append(message)

    def on_disconnected(self, client: int, now: float) -> None:
        """Close the connection, and wait until corosync-qnetd has noticed it and closed its side."""
        with self._open.pop(client)[0] as connection:
            connection.shutdown(socket.SHUT_WR)
            while connection.recv(65536):
                pass

    def pump(self) -> None:
        """Do nothing: `send` has received everything."""

    def pass_time(self, seconds: float, *alive: Node) -> None:
        time.sleep(seconds)
        for node in alive:
            node.echo()

    def close(self) -> None:
        for connection, _ in self._open.values():
            connection.close()


class Story:
    """Random events in a cluster. The same seed leads to the same events."""

    def __init__(self, desk: Desk, seed: int, algorithm: Algorithm) -> None:
        self._desk, self._random, self._algorithm = desk, random.Random(seed), algorithm
        draw = self._random
        self._all = list(range(1, (2 if algorithm == Algorithm.TWO_NODE_LMS else draw.randint(2, 5)) + 1))
        mode = draw.choice(list(TieMode) if algorithm != Algorithm.LMS else [TieMode.LOWEST, TieMode.HIGHEST])
        tie_breaker = TieBreaker(mode, draw.choice(self._all) if mode == TieMode.NODE else 0)
        self._init = {"algorithm": algorithm, "tie_breaker": tie_breaker, "heartbeat_ms": _HEARTBEAT}
        self._keep = draw.random() < 0.7
        self._seq = 4
        self._parts = [self._all]
        self._nodes: dict[NodeId, Node] = {}
        self._heuristics: dict[NodeId, bool] = {}
        for node in self._all:
            self._connect(node)

    def _connect(self, node: NodeId) -> None:
        one = self._nodes[node] = Node(self._desk, node, **self._init)
        one.config(*self._all)
        one.option(keep_active_partition=self._keep)
        self._report(node)

    def _report(self, node: NodeId) -> None:
        part = next(part for part in self._parts if node in part)
        self._nodes[node].membership(self._seq, *part, heuristics=self._heuristics.get(node))
        self._nodes[node].quorum(*part)
        self._answer()

    def _answer(self) -> None:
        """Let all nodes answer the votes that they have received.

        An answer that arrives after the next report makes corosync-qnetd forget that the node should get another vote.
        """
        for _ in range(3):  # the ACKs follow the answers to the NACKs
            for node in self._nodes.values():
                node.read()

    def step(self) -> str:
        """Let something happen and return what it was."""
        draw = self._random
        event = draw.choice(["split", "split", "merge", "leave", "return", "heuristics"])
        node = draw.choice(self._all)
        if event in ("split", "merge"):
            sides = draw.choice([2, 2, 3]) if event == "split" else 1
            side_of = {one: draw.randrange(sides) for one in self._all}
            self._parts = [[one for one in self._all if side_of[one] == side] for side in range(sides)]
            self._seq += 4
            for one in draw.sample(sorted(self._nodes), len(self._nodes)):
                self._report(one)
            return f"{event} {self._parts}"
        if event == "leave" and node in self._nodes and len(self._nodes) > 1:
            self._nodes.pop(node).leave()
        elif event == "return" and node not in self._nodes:
            self._connect(node)
        elif event == "heuristics" and node in self._nodes and self._parts == [self._all]:
            # Only while they decide nothing: corosync-qnetd counts a node's previous result in its neighbors' score.
            self._heuristics[node] = draw.random() < 0.5
            self._nodes[node].heuristics(self._heuristics[node])
        return f"{event} {node}"

    def votes(self) -> dict[NodeId, Vote | None]:
        """Return the votes after all messages have been answered."""
        if self._algorithm == Algorithm.LMS:
            self._desk.pass_time(_RETRY, *self._nodes.values())
        for node in self._nodes.values():
            node.echo()
        self._answer()
        return {node: one.vote for node, one in sorted(self._nodes.items())}


@pytest.mark.parametrize(
    ("algorithm", "stories"),
    [(Algorithm.FFSPLIT, 60), (Algorithm.TWO_NODE_LMS, 40), (Algorithm.TEST, 3), (Algorithm.LMS, 3)],
)
def test_the_votes_are_those_of_corosync_qnetd(port: int, algorithm: Algorithm, stories: int) -> None:
    for seed in range(stories):
        real = QnetdDesk(port, f"story{algorithm}-{seed}")
        ours, theirs = Story(Desk(), seed, algorithm), Story(real, seed, algorithm)
        happened = ["start"]
        for _ in range(8):
            assert ours.votes() == theirs.votes(), (seed, happened)
            happened.append(ours.step())
            assert theirs.step() == happened[-1]
        real.close()
