"""The state that mounted file systems see while the store reopens after a membership change."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any, cast

import pytest

from cfs.events import StatusChanged
from clusterd.server.handlers import store_waits
from clusterd.server.handlers.node_handlers import NodeHandlers
from tests.clusterd.memory import MemoryCluster
from tests.clusterd.server.handlers.views import DaemonStub, views_of


async def writable(memory: MemoryCluster, seconds: float) -> list[bool]:
    """Return the changes of `writable` in the marks that node 2 sends to file systems."""
    host, told = memory.hosts[2], [True]
    views = views_of(memory, host.node)
    services = cast(Any, DaemonStub())
    here = NodeHandlers(asyncio.get_running_loop(), host.node, cast(Any, None), views, services)

    def on_change() -> None:
        now = here.files.mark()["writable"]
        if now != told[-1]:
            told.append(now)

    here.watch_store(on_change)
    end = memory.now + seconds
    while memory.now < end:
        seen = len(host.events)
        memory.run(0.0002)
        for event in host.events[seen:]:
            if isinstance(event, StatusChanged):
                here.on_store_status()
    return told


@pytest.mark.slow
def test_a_returning_node_makes_no_file_system_read_only(monkeypatch: pytest.MonkeyPatch) -> None:
    """The store closes for a while, and writes wait until it reopens, even for longer than REOPEN_TIMEOUT."""
    monkeypatch.setattr(store_waits, "REOPEN_TIMEOUT", 0.0)
    memory = MemoryCluster(3)
    memory.run(2.0)
    memory.kill(3)
    memory.run(3.0)
    memory.boot(3, ring_seq=1000)
    told = asyncio.run(writable(memory, 5.0))
    assert memory.hosts[3].node.replica.write_refusal() is None
    assert told == [True]


def test_a_loss_of_quorum_makes_file_systems_read_only_at_once() -> None:
    """On a node without quorum, writes do not wait."""
    memory = MemoryCluster(3)
    memory.run(2.0)
    memory.kill(3)
    memory.kill(1)
    assert asyncio.run(writable(memory, 5.0)) == [True, False]


@pytest.mark.parametrize("opens", [True, False])
async def test_a_write_waits_for_as_long_as_the_store_is_reopening(
    opens: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """If the store stays closed after all, the write is refused and the file systems are informed."""
    monkeypatch.setattr(store_waits, "REOPEN_TIMEOUT", 0.001)
    state = SimpleNamespace(refusal="closed", is_reopening=True)
    context = SimpleNamespace(
        loop=asyncio.get_running_loop(),
        node=SimpleNamespace(replica=SimpleNamespace(write_refusal=lambda: state.refusal)),
        views=SimpleNamespace(is_reopening=lambda: state.is_reopening),
        stays_quorate=lambda: True,
    )
    told: asyncio.Queue[bool] = asyncio.Queue()
    reopening = store_waits.Reopening(cast(Any, context), lambda: told.put_nowait(reopening.expected()))
    reopening.on_store_status()
    write = asyncio.ensure_future(reopening.wait())
    for _ in range(10):  # each comes a REOPEN_TIMEOUT later
        assert await asyncio.wait_for(told.get(), 10.0)
    assert not write.done()
    state.is_reopening = False
    if opens:
        state.refusal = None
        reopening.on_store_status()
    assert await write is opens
    while await asyncio.wait_for(told.get(), 10.0):
        pass
