"""Leases through the clients: held in a block, queued for, lost."""

from __future__ import annotations

import asyncio
import select
import threading
import time

import pytest

from clusterd.client import AsyncClient, Client, Conflict, NoQuorum, NotFound, Timeout
from tests.clusterd.conftest import ServedNode
from tests.harness.waiting import wait_until, wait_until_async


def test_it_is_held_in_the_block_and_free_after_it(node: ServedNode):
    """A lease is held for the duration of the block, with a token that a transaction can require."""
    with Client(node.path) as client:
        with client.lease("a", text="why") as lease:
            assert (lease.token, lease.condition, lease.lost) == (1, {"priv/lease/a": 1}, "")
            assert [row["holder"]["text"] for row in client.leases()["leases"]] == ["why"]
        assert client.leases() == {"leases": []}
        assert lease.lost


def test_held_lease_is_refused_or_times_out(node: ServedNode):
    """Requesting a held lease raises Conflict without waiting, or Timeout after a limited wait. Neither request stays
    in the queue."""
    with Client(node.path) as client, client.lease("a"):
        with pytest.raises(Conflict, match="node 1 holds it"), client.lease("a", wait=0):
            pass
        with pytest.raises(Timeout, match=r"not free within 0.05 s: 1 ahead in"), client.lease("a", wait=0.05):
            pass
        assert [row["waiting"] for row in client.leases()["leases"]] == [[]]


def test_next_in_the_queue_gets_the_lease(node: ServedNode):
    """When the holder's connection ends, the next process in the queue gets the lease."""
    with Client(node.path) as client:
        first = client.lease("a")
        first.acquire()
        got = threading.Event()

        def wait() -> None:
            with Client(node.path) as other, other.lease("a", wait=10):
                got.set()

        thread = threading.Thread(target=wait)
        thread.start()
        wait_until(lambda: len(node.backend.leased["a"]) == 2)
        assert not got.is_set()
        assert first._connection is not None
        first._connection.close()
        assert got.wait(10)
        thread.join()


def test_without_quorum_a_lease_is_refused_at_once(node: ServedNode):
    """Without quorum, requesting a lease raises NoQuorum at once."""
    node.backend.quorate = False
    started = time.monotonic()
    with Client(node.path) as client, pytest.raises(NoQuorum), client.lease("a"):
        pass
    assert time.monotonic() - started < client.timeout


def test_the_holder_can_see_that_it_is_lost(node: ServedNode):
    """When a lease is taken away, its file descriptor becomes readable, and `lost` contains the reason."""
    with Client(node.path) as client, client.lease("a") as lease:
        assert client.release_lease("a")["holder"] is not None
        assert select.select([lease], [], [], 10)[0] == [lease]
        assert lease.lost == "it was taken away"
        with pytest.raises(NotFound):
            client.release_lease("a")


def test_it_is_lost_with_the_daemon(node: ServedNode):
    """When the daemon ends, the lease is lost."""
    with Client(node.path) as client, client.lease("a") as lease:
        node.drop_connections()
        assert select.select([lease], [], [], 10)[0] == [lease]
        assert "has exited" in lease.lost


async def test_async_lease_is_held_refused_lost_and_released(node: ServedNode):
    """The asynchronous client raises the same errors, and releases a lease when its task is cancelled."""
    async with AsyncClient(node.path) as client:
        async with client.lease("a") as lease:
            assert lease.token == 1
            with pytest.raises(Conflict):
                async with client.lease("a", wait=0):
                    pass
            with pytest.raises(Timeout):
                async with client.lease("a", wait=0.05):
                    pass
            await client.release_lease("a")
            assert await lease.lost() == "it was taken away"

        async def hold() -> None:
            async with client.lease("b"):
                await asyncio.sleep(60)

        holding = asyncio.create_task(hold())

        async def leases() -> object:
            return (await client.leases())["leases"]

        await wait_until_async(leases)
        holding.cancel()
        with pytest.raises(asyncio.CancelledError):
            await holding
        assert await client.leases() == {"leases": []}
