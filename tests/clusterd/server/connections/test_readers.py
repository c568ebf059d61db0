"""Clients of the local socket that may only read: few connections, and a common time budget."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable

import pytest

from clusterd.auth.credentials import Authority
from clusterd.client import Client, LimitExceeded
from clusterd.server.connections.server import Limits
from tests.clusterd.conftest import ServedNode
from tests.clusterd.server.connections.test_credentials import Strict
from tests.clusterd.server.connections.test_server import Raw, request
from tests.harness.waiting import wait_until


class Held:
    """A time budget without time: it runs a callback only when the test says so."""

    def __init__(self) -> None:
        self.waiting: deque[Callable[[], object]] = deque()
        self.charged = 0

    def call_soon(self, callback: Callable[[], object]) -> None:
        self.waiting.append(callback)

    def charge_turn(self) -> None:
        self.charged += 1

    def run_next(self) -> None:
        self.waiting.popleft()()


def hold(served: ServedNode, budget: str = "readers_budget") -> Held:
    held = Held()
    served.run_in_loop(lambda: setattr(served.server, budget, held))
    return held


def test_requests_of_readers_wait_for_their_turn(serve: Callable[..., ServedNode]) -> None:
    """The server handles one request in each turn, and reads nothing more from this client until then."""
    served = serve(authority=Strict())
    clients = [Raw(served), Raw(served)]
    held = hold(served)
    for client in clients:
        client.send(request(1, "status"), request(2, "status"))
    wait_until(lambda: len(held.waiting) == 2)
    for expected in ((0, 1), (1, 1), (0, 2), (1, 2)):
        served.run_in_loop(held.run_next)
        assert clients[expected[0]].receive()["id"] == expected[1]


def test_events_for_readers_wait_for_their_turn(serve: Callable[..., ServedNode]) -> None:
    """Whatever the number of subscribers, an event does not delay the ring."""
    served = serve(authority=Strict())
    client = Raw(served)
    client.send(request(1, "events"))
    assert client.receive() == {"id": 1, "ok": {"sub": 1}}
    held = hold(served)
    served.run_in_loop(lambda: [served.backend.happen(text) for text in ("one", "two")])
    assert len(held.waiting) == 1
    served.run_in_loop(held.run_next)
    assert [client.receive()["event"]["message"] for _ in range(2)] == ["one", "two"]


def test_requests_that_end_later_count_as_a_whole_turn(serve: Callable[..., ServedNode]) -> None:
    """Such a request uses time outside the budget, for example in a thread that reads the disk."""
    served = serve(authority=Strict())
    client = Raw(served)
    held = hold(served)
    client.send(request(1, "fs_discarded"))
    wait_until(lambda: len(held.waiting) == 1)
    served.run_in_loop(held.run_next)
    assert client.receive()["id"] == 1
    assert held.charged == 1


def test_requests_of_administrators_do_not_wait(serve: Callable[..., ServedNode]) -> None:
    """Root, the daemon's user and its group are answered at once."""
    served = serve()
    hold(served)
    assert Client(served.path).status()["node"]["id"] == 1


def test_further_requests_of_administrators_share_turns(serve: Callable[..., ServedNode]) -> None:
    """Many connections with many requests each do not put the node out of the ring, whoever opened them."""
    served = serve()
    client = Raw(served)
    held = hold(served, "budget")
    client.send(request(1, "ping"), request(2, "ping"))
    assert client.receive()["id"] == 1
    wait_until(lambda: len(held.waiting) == 1)
    served.run_in_loop(held.run_next)
    assert client.receive()["id"] == 2


def test_a_reader_gets_few_connections(serve: Callable[..., ServedNode]) -> None:
    """The limit applies to each user."""
    served = serve(authority=Strict())
    clients = [Raw(served) for _ in range(16)]
    with pytest.raises(LimitExceeded, match="already has 16 connections"):
        Client(served.path).ping()
    clients.pop().sock.close()
    wait_until(lambda: served.run_in_loop(lambda: len(served.server._connections)) == 15)
    assert Client(served.path).ping()


def test_all_readers_together_leave_connections_for_others(serve: Callable[..., ServedNode]) -> None:
    """The web service and users who may change the cluster are not counted."""
    served = serve(authority=Strict(), limits=Limits(clients=4, reserved=2))
    clients = [Raw(served) for _ in range(2)]
    with pytest.raises(LimitExceeded, match="2 connections from users who may only read"):
        Client(served.path).ping()
    served.server.authority = Authority()
    clients += [Raw(served) for _ in range(2)]
    with pytest.raises(LimitExceeded, match="already has 4 connections"):
        Client(served.path).ping()
