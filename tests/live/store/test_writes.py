"""Repeated, large and pending writes of local clients to real daemons (docs/reference/guarantees.md, S3)."""

from __future__ import annotations

import asyncio
import os
import signal
from collections.abc import Callable

import pytest

from clusterd.client import AsyncClient, NoQuorum, OutcomeUnknown
from tests.harness.cluster import Cluster
from tests.harness.waiting import wait_until

pytestmark = pytest.mark.full
Lab = Callable[..., Cluster]


@pytest.mark.any_user
def test_a_repeated_write_is_executed_once(three: Cluster) -> None:
    """A write that is retried with the same operation id, on any node, is executed only once."""
    cluster = three
    large = bytes(range(256)) * 2500
    with cluster.client(1) as first, cluster.client(2) as second:
        for path, data in (("small", b"x"), ("large", large)):
            ident = first.new_operation_id()
            assert int(ident.partition("-")[2], 16) >= 1
            done = first.put(path, data, operation_id=ident)
            again = second.put(path, data, operation_id=ident)
            assert again["revision"] == done["revision"]
            assert {1, 2} & set(again["durable_on"])
            assert second.outcome(ident) == {
                "id": ident,
                "outcome": "done",
                "revision": done["revision"],
                "message": None,
            }
        ahead = "ab" * 16 + "-ffffff"
        with pytest.raises(OutcomeUnknown) as caught:
            first.put("never", b"", operation_id=ahead)
        assert caught.value.expired
        found = first.outcome(ahead)
        assert (found["outcome"], found["message"]) == ("unknown", "the operation is too old")
        assert second.outcome("cd" * 16)["outcome"] == "unknown"
        assert [entry["path"] for entry in first.ls()["entries"]] == ["large", "small"]
    code, answer, _ = cluster.ctl(1, "fs", "outcome", ident)
    assert (code, answer["outcome"]) == (0, "done")


def test_many_large_files_can_be_written_at_once(lab: Lab) -> None:
    """Large files that together exceed the staging limit of every node take turns, and all of them are written."""
    cluster = lab(3, "totem.token=5000")
    data = bytes(1 << 20)
    with cluster.client(1) as client:
        client.mkdir("many")

    async def at(node: int) -> None:
        path = cluster.client(node).path
        async with AsyncClient(path) as client:
            await asyncio.gather(*(client.put(f"many/{node}-{n}", data, timeout=60.0) for n in range(16)))

    async def everywhere() -> None:
        await asyncio.gather(*(at(node) for node in (1, 2, 3)))

    asyncio.run(everywhere())
    with cluster.client(2) as client:
        client.cat("many/1-0", linearizable=True)  # from now on node 2's copy contains all acknowledged writes
        assert len(client.ls("many")["entries"]) == 48


@pytest.mark.any_user
def test_a_refused_write_reports_the_votes(three: Cluster) -> None:
    """The error for a write without quorum states the present and the required votes."""
    cluster = three
    cluster.kill(2, 3)
    wait_until(lambda: cluster.members(1) == [1], "the verdict")
    with cluster.client(1) as client, pytest.raises(NoQuorum, match="1 of 3 votes, 2 needed"):
        client.put("a", b"")


def test_pending_writes_are_answered_before_a_daemon_stops(lab: Lab) -> None:
    """Each pending request gets an answer before a stopping daemon closes the connection."""
    cluster = lab(3, "totem.token=5000")

    async def stop_while_writing() -> list[object]:
        async with AsyncClient(cluster.client(1).path) as client:
            idents = [await client.new_operation_id() for _ in range(3)]
            files = (b"x", bytes(1 << 20), b"y")
            writes = [
                asyncio.create_task(client.put(f"f{n}", data, operation_id=idents[n])) for n, data in enumerate(files)
            ]
            read = asyncio.create_task(client.cat("f0", linearizable=True))
            await client.ping()  # answered after them, so the daemon has received all
            await client.ping()
            os.kill(cluster.pid(1), signal.SIGTERM)
            return await asyncio.gather(*writes, read, return_exceptions=True)

    cluster.pause(2, 3)
    ended = asyncio.run(stop_while_writing())
    assert [type(error) for error in ended] == [OutcomeUnknown] * 3 + [NoQuorum]
    assert all("this node is leaving the cluster" in str(error) for error in ended)
    cluster.resume(2, 3)
