"""The state that mounted file systems see while the store reopens after a membership change."""

from __future__ import annotations

import asyncio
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


@pytest.mark.parametrize("timeout", [store_waits.REOPEN_TIMEOUT, 0.0])
def test_a_returning_node_makes_no_file_system_read_only(timeout: float, monkeypatch: pytest.MonkeyPatch) -> None:
    """The store closes for a few milliseconds, and writes wait until it reopens."""
    monkeypatch.setattr(store_waits, "REOPEN_TIMEOUT", timeout)
    memory = MemoryCluster(3)
    memory.run(2.0)
    memory.kill(3)
    memory.run(3.0)
    memory.boot(3, ring_seq=1000)
    told = asyncio.run(writable(memory, 5.0))
    assert memory.hosts[3].node.replica.write_refusal() is None
    assert told == ([True] if timeout else [True, False, True])


def test_a_loss_of_quorum_makes_file_systems_read_only_at_once() -> None:
    """On a node without quorum, writes do not wait."""
    memory = MemoryCluster(3)
    memory.run(2.0)
    memory.kill(3)
    memory.kill(1)
    assert asyncio.run(writable(memory, 5.0)) == [True, False]
