"""All members connect to an arbiter before the cluster uses it."""

from __future__ import annotations

import asyncio
import json
import socket
from typing import Any

import pytest

from cfs.node_status.service import ValueChanged
from clusterd.control.codes import OWN_ADDRESS, UNKNOWN_NAME
from clusterd.server.admission import arbiter_check
from clusterd.server.admission.arbiter_check import ANSWER, ASK, ArbiterCheck
from clusterd.server.admission.member_query import StatusValues
from transport.core import SilentLog


class Members:
    """Two nodes that see each other's status values."""

    def __init__(self) -> None:
        self.values: dict[tuple[int, str], bytes] = {}
        self.checks = {node: ArbiterCheck(self._values(node)) for node in (1, 2)}

    def _values(self, me: int) -> StatusValues:
        def publish(key: str, data: bytes) -> None:
            self.values[me, key] = data
            for check in self.checks.values():
                asyncio.get_running_loop().call_soon(check.on_value_changed, ValueChanged(me, key))

        def get(node: int, key: str) -> bytes:
            return self.values.get((node, key), b"")

        return StatusValues(asyncio.get_running_loop(), me, lambda: {1: "n1", 2: "n2"}, publish, get, SilentLog())


@pytest.fixture
async def port() -> Any:
    server = await asyncio.start_server(lambda _, writer: writer.close(), "127.0.0.3", 0)
    yield server.sockets[0].getsockname()[1]
    server.close()


async def test_every_member_measures_its_connection(port: int) -> None:
    rows = await Members().checks[1].from_all("127.0.0.3", port)
    assert [(row["name"], row["reason"]) for row in rows] == [("n1", ""), ("n2", "")]
    assert all(0 < (row["round_trip_s"] or 0) < 1 for row in rows)


async def test_a_closed_port_is_reported(port: int) -> None:
    """The reason is that of the operating system."""
    rows = await Members().checks[1].from_all("127.0.0.2", port)
    assert [(row["round_trip_s"], row["reason"]) for row in rows] == [(None, "Connection refused")] * 2


async def test_one_address_is_enough(port: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """A name often has an IPv6 address that the arbiter does not use. Nodes try all addresses too."""
    found = [socket.getaddrinfo(address, port, type=socket.SOCK_STREAM)[0] for address in ("127.0.0.2", "127.0.0.3")]
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: found)
    rows = await Members().checks[1].from_all("arbiter", port)
    assert [row["reason"] for row in rows] == ["", ""]


async def test_an_arbiter_on_a_node_is_reported() -> None:
    """Each member reports that the address is its own: the connection has the same address at both ends."""
    server = await asyncio.start_server(lambda _, writer: writer.close(), "127.0.0.1", 0)
    async with server:
        rows = await Members().checks[1].from_all("127.0.0.1", server.sockets[0].getsockname()[1])
    assert [(row["round_trip_s"], row["reason"]) for row in rows] == [(None, OWN_ADDRESS)] * 2


async def test_a_name_that_does_not_resolve_is_reported() -> None:
    rows = await Members().checks[1].from_all("arbiter.invalid", 5403)
    assert [(row["round_trip_s"], row["reason"]) for row in rows] == [(None, UNKNOWN_NAME)] * 2


async def test_a_silent_member_is_reported(port: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """A member may run a version that ignores the question, or answer with something else."""
    monkeypatch.setattr(arbiter_check, "TIMEOUT", -1.9)
    members = Members()
    silent = members.checks.pop(2)
    found = asyncio.ensure_future(members.checks[1].from_all("127.0.0.1", port))
    while (1, ASK) not in members.values:
        await asyncio.sleep(0)
    ident = json.loads(members.values[1, ASK])["id"]
    members.values[2, ANSWER] = json.dumps({"id": ident, "round_trip_s": "fast"}).encode()
    members.checks[1].on_value_changed(ValueChanged(2, ANSWER))
    silent.on_value_changed(ValueChanged(1, ANSWER))
    assert (await found)[1]["reason"] == "the node has not responded"
