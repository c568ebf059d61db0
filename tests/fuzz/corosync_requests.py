"""Fuzzes the requests of programs to the five services of corosync."""

from __future__ import annotations

import asyncio
import struct
from functools import cache
from types import SimpleNamespace
from typing import Any, cast

from clusterd.compat.programs import CompatServices
from clusterd.control.compat_services import SERVICES
from clusterd.node.events import NodeEvent
from tests.clusterd.compat.corosync.cmap import requests as cmap
from tests.clusterd.compat.corosync.cmap.requests import request
from tests.clusterd.compat.corosync.test_cpg import GROUP, fragment_request, join_request, multicast_request, named
from tests.clusterd.compat.fake_client import FakeClient
from tests.clusterd.compat.services import create_services
from tests.clusterd.memory import MemoryCluster
from tests.clusterd.server.handlers.group_world import Driven, turns
from tests.clusterd.server.handlers.views import views_of
from tests.fuzz.draws import Draws
from tests.fuzz.mutation import changed
from transport.core import SilentLog
from transport.errors import NoQuorum

_NUMBERS = [struct.pack("=6I", *[number] * 6) for number in (0, 1, 2)]
_KEYS = "cfg.shutdown_timeout", "totem.", "uidgid.gid.5", "quorum.cancel_wait_for_all", "stats.clear.all"
_REQUESTS = {
    "cpg": [
        join_request(GROUP, 7, 1),
        multicast_request(b"text"),
        fragment_request(8, 1, b"half"),
        fragment_request(8, 3, b"half"),
        *(request(ident, body) for ident in range(13) for body in (named(GROUP) + _NUMBERS[1], b"\1" + bytes(7))),
    ],
    "quorum": [request(ident, body) for ident in range(5) for body in _NUMBERS],
    "votequorum": [request(ident, body.ljust(510, b"\0")) for ident in range(10) for body in _NUMBERS],
    "cmap": [
        *(cmap.set_key(key, cmap.U32, bytes(4)) for key in _KEYS),
        *(cmap.set_key(key, cmap.U8, b"\1") for key in _KEYS),
        *(message for key in _KEYS for message in (cmap.get(key, 8), cmap.delete(key), cmap.adjust(key, 1))),
        *(message for key in _KEYS for message in (cmap.iterate(key), cmap.track(key, 15, 1))),
        *(cmap.with_handle(ident, handle) for ident in (5, 6, 8, 9) for handle in (0, 1)),
    ],
    "cfg": [request(ident, body) for ident in range(12) for body in _NUMBERS],
}


@cache
def _cluster() -> tuple[MemoryCluster, list[NodeEvent]]:
    """Return a running node, and the events with which it has formed its ring."""
    memory = MemoryCluster(1)
    memory.run(3.0)
    return memory, list(memory.hosts[1].events)


async def _refuse(*_: Any, **__: Any) -> None:
    raise NoQuorum("no input may change the cluster, because all share it")


def _create_services() -> CompatServices:
    memory, events = _cluster()
    node, driven = memory.hosts[1].node, Driven(memory, 1)
    changes = dict.fromkeys(("reload", "set_expected", "configure", "config_confirmed"), _refuse)
    driven.backend.admin = cast(Any, SimpleNamespace(stop_node=lambda *_: None, cancel_wait=lambda: None, **changes))
    driven.backend.views = views_of(memory, node)
    programs = create_services(node, driven.backend, SilentLog(), change_votes=_refuse)
    for event in events:
        programs.on_event(event)
    programs.create("corosync")
    return programs


async def _serve(draw: Draws) -> None:
    programs = _create_services()
    clients = [(name, FakeClient(pid)) for name in SERVICES["corosync"] for pid in (1, 2)]
    sessions = [(name, programs.services[name].connect(client)) for name, client in clients]
    while draw.more:
        name, session = draw.of(sessions)
        session.receive(changed(draw, _REQUESTS[name]).ljust(16, b"\0"))  # the rings refuse shorter ones
        if draw.below(4) == 0:
            await turns(3)
            _cluster()[0].run(0.002)
    await turns()
    for _, session in sessions:
        session.close()
    _cluster()[0].run(0.01)
    for name, client in clients:
        assert client.disconnected != "internal error", name
        for message in (*client.responses, *client.events):
            assert struct.unpack_from("=i", message, 8)[0] == len(message) <= programs.services[name].max_message


def corosync(data: bytes) -> None:
    """Answer any series of requests, from two programs for each service."""
    asyncio.run(_serve(Draws(data)))
