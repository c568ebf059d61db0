"""Closed process groups on three real nodes: all members see messages and membership changes in the same order."""

from __future__ import annotations

import subprocess
import sys
import threading
from contextlib import closing

import pytest

from clusterd.client import ClientError
from tests.harness.cluster import Cluster
from tests.harness.processes import ROOT
from tests.harness.waiting import PATIENCE

pytestmark = pytest.mark.full

MEMBER = """
import sys
from clusterd.client import Client
for event in Client(sys.argv[1]).join_group("g"):
    print("in", flush=True)
"""
BATCH, BATCHES = 100, 20


class Listener(threading.Thread):
    """Joins the group at one node until it has received `count` messages."""

    def __init__(self, cluster: Cluster, node: int, count: int) -> None:
        super().__init__(daemon=True)
        self._client = cluster.client(node)
        self._count = count
        self.joined = threading.Event()
        self.received: list[object] = []
        self.problem: ClientError | None = None
        self.start()

    def run(self) -> None:
        try:
            with closing(self._client.join_group("order")) as events:
                for event in events:
                    self.joined.set()
                    self.received += event["messages"]
                    if len(self.received) >= self._count:
                        return
        except ClientError as error:
            self.problem = error


@pytest.mark.slow
@pytest.mark.any_user
def test_members_on_all_nodes_receive_the_same_order(three: Cluster) -> None:
    """Members on three nodes that send at the same time receive all messages once and in the same order."""
    listeners = {node: Listener(three, node, 3 * BATCH * BATCHES) for node in (1, 2, 3)}
    for listener in listeners.values():
        assert listener.joined.wait(PATIENCE), listener.problem

    def send_batches(node: int) -> None:
        with three.client(node) as client:
            for batch in range(BATCHES):
                client.send_group("order", [b"%d/%d" % (node, batch * BATCH + n) for n in range(BATCH)])

    senders = [threading.Thread(target=send_batches, args=(node,), daemon=True) for node in listeners]
    for thread in senders:
        thread.start()
    for thread in (*senders, *listeners.values()):
        thread.join(PATIENCE)
    received = [listener.received for listener in listeners.values()]
    assert [len(one) for one in received] == [3 * BATCH * BATCHES] * 3, [one.problem for one in listeners.values()]
    assert received[0] == received[1] == received[2]
    for node in listeners:
        own = [data for sender, _, data in received[0] if sender == node]  # type: ignore[misc, attr-defined]
        assert own == [b"%d/%d" % (node, n) for n in range(BATCH * BATCHES)]


@pytest.mark.slow
@pytest.mark.any_user
def test_other_nodes_learn_why_a_member_has_left(three: Cluster) -> None:
    """Members on other nodes are told whether a member was killed or left."""
    with three.client(2) as client, closing(client.join_group("g")) as events:
        next(events)
        program = [sys.executable, "-c", MEMBER, three.lab.socket(1)]
        with subprocess.Popen(program, cwd=ROOT, stdout=subprocess.PIPE) as member:
            assert member.stdout is not None and member.stdout.readline() == b"in\n"
            assert next(events)["change"]["joined"] == [[1, member.pid, "join"]]
            member.kill()
            change = next(events)["change"]
            assert change["left"] == [[1, member.pid, "procdown"]]
        with three.client(3) as third, closing(third.join_group("g")) as others:
            came = next(others)["change"]["joined"]
            assert next(events)["change"]["joined"] == came
        assert next(events)["change"]["left"] == [[*came[0][:2], "leave"]]
