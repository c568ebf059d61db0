"""Manual recovery: which nodes it removes, and what it reports about the others."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import pytest

from clusterd.control.responses.recovery import Step
from clusterd.server.handlers import recovery
from tests.clusterd.memory import MemoryCluster
from tests.clusterd.node.test_device import without_the_newest_writes
from tests.clusterd.server.handlers.config_clients import Socket
from transport.errors import OutcomeUnknown


def three_of_five() -> Socket:
    """Return a client of node 1, in a cluster whose nodes 4 and 5 are lost."""
    memory = MemoryCluster(5)
    memory.run(2.0)
    memory.kill(4)
    memory.kill(5)
    memory.run(3.0)
    return Socket(memory, 1)


@pytest.mark.slow
def test_nodes_that_cannot_be_removed_together_are_removed_one_by_one() -> None:
    """Two of five nodes can be removed only one after the other."""

    async def run() -> None:
        socket, done = three_of_five(), list[Step]()
        assert await socket.answer(socket.backend.admin._recovering._remove([4, 5], done)) == []
        assert [step["text"] for step in done] == [f"{name} removed from the configuration" for name in ("n4", "n5")]

    asyncio.run(run())


@pytest.mark.slow
def test_every_node_that_was_not_removed_is_reported() -> None:
    """After the first failure, the result also contains the nodes whose removal was not tried."""

    async def run() -> None:
        socket, done = three_of_five(), list[Step]()
        recovering = socket.backend.admin._recovering
        propose = recovering._pending.run

        async def fail_for_one_node(change: Callable[[], bytes]) -> None:
            await propose(change)
            raise OutcomeUnknown("no answer")

        recovering._pending.run = fail_for_one_node  # type: ignore[method-assign]
        remaining = await socket.answer(recovering._remove([4, 5], done))
        assert [step["text"] for step in remaining] == ["n4 could not be removed: no answer", "n5 not removed yet"]

    asyncio.run(run())


def test_half_of_the_data_may_have_acknowledged_writes(monkeypatch: pytest.MonkeyPatch) -> None:
    """Node 1 continued with the arbiter's vote and died. Node 2 reports the loss. The arbiter records the recovery, and
    then votes for node 2."""
    monkeypatch.setattr(recovery, "_POLL", 0.0)  # the cluster's time does not depend on the real one

    async def run() -> None:
        memory = without_the_newest_writes()
        socket = Socket(memory, 2)
        seen = await socket.answer(socket.backend.admin.recovery())
        assert (seen["may_be_lost"], seen["gone"], seen["arbiter"]) == (True, [1], "connected")
        done = await socket.answer(socket.backend.admin.recover([2], seen["revision"], "root", 1))
        assert ([step["what"] for step in done["done"]], done["remaining"]) == (["arbiter", "store", "nodes"], [])
        assert memory.writable() == [2]

    asyncio.run(run())
