"""Leases over the local socket."""

from __future__ import annotations

from typing import Any, cast

from clusterd.server.handlers.lease_stream import LeaseStream
from tests.clusterd.conftest import ServedNode
from tests.clusterd.fake import FakeBackend, FakeClient
from tests.clusterd.server.connections.test_server import Raw, request


def test_only_the_newest_event_waits_for_a_client_that_does_not_read() -> None:
    """Earlier events are dropped, because they contain outdated places in the queue."""
    backend, client = FakeBackend(), FakeClient(writable=False)
    ahead = [backend.lease("a", "", True, lambda event: None) for _ in range(3)]
    stream = LeaseStream(client, 7, cast(Any, backend), "a", "", True)
    for release in ahead:
        release()
    stream.flush()
    assert client.sent == []
    client.writable = True
    stream.flush()
    stream.flush()
    assert client.sent == [{"sub": 7, "event": {"state": "held", "token": backend.tokens}}]
    stream.close()
    assert backend.leased == {"a": []}


def test_a_connection_that_holds_a_lease_accepts_no_other_request(node: ServedNode) -> None:
    """Requests are refused even after the lease has ended, because another user's command may have inherited the
    connection."""
    raw = Raw(node)
    raw.send({"id": 1, "op": "lease", "args": {"name": "a"}})
    assert [raw.receive(), raw.receive()["event"]["state"]] == [{"id": 1, "ok": {"sub": 1}}, "held"]
    put = {"path": "x", "data": b"", "operation_id": "a" * 32}
    raw.send(request(2, "fs_put", **put), {"cancel": 1}, request(3, "fs_put", **put))
    refused, ended, again = (raw.receive() for _ in range(3))
    assert (refused["error"]["code"], ended, again["error"]["code"]) == ("DENIED", {"sub": 1, "end": None}, "DENIED")
    assert "x" not in node.backend.tree
