"""A forwarded address is believed only from listed proxies."""

from __future__ import annotations

import socket
from contextlib import ExitStack
from typing import Any

import pytest
from starlette.requests import HTTPConnection

from clusterd.host.sockets import listen
from clusterd.web import limits
from clusterd.web.__main__ import command
from clusterd.web.proxies import Forwarding, Proxies
from clusterd.web.requests import address_of
from tests.clusterd.web.test_limits import _is_open


@pytest.mark.parametrize("kind", ["http", "websocket"])
@pytest.mark.parametrize(
    ("peer", "headers", "client"),
    [
        ("10.0.0.9", ["1.1.1.1"], "10.0.0.9"),
        ("::ffff:10.0.0.5", ["1.1.1.1"], "1.1.1.1"),
        ("10.0.0.5", [], "10.0.0.5"),
        ("10.0.0.5", ["6.6.6.6, 1.1.1.1"], "1.1.1.1"),
        ("10.0.0.5", ["6.6.6.6", "1.1.1.1"], "1.1.1.1"),
        ("10.0.0.5", ["6.6.6.6, 1.1.1.1, fd00::7"], "1.1.1.1"),
        ("10.0.0.5", ["6.6.6.6, unknown"], "10.0.0.5"),
        ("10.0.0.5", ["fe80::1%any text"], "fe80::1"),
    ],
)
async def test_the_client_is_the_last_address_that_is_not_listed(kind: str, peer: str, headers: list[str], client: str):
    seen, counted = [], []

    async def app(scope: Any, *_: Any) -> None:
        seen.append(address_of(HTTPConnection(scope)))

    forwarding: Any = Forwarding(app, Proxies("10.0.0.5, fd00::/64"), lambda _, address: counted.append(address))
    sent = [(b"x-forwarded-for", one.encode()) for one in headers]
    await forwarding({"type": kind, "client": (peer, 4000), "headers": sent}, None, None)
    assert (seen, counted) == ([client], [] if peer == "10.0.0.9" else [client])


def test_no_proxy_is_listed_by_default():
    assert "127.0.0.1" not in command.make_context("web", []).params["proxies"]


def test_connections_through_a_proxy_count_for_their_clients(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(limits, "MAX_PER_ADDRESS", 2)
    with ExitStack() as stack:
        listening = stack.enter_context(limits.LimitedSocket(listen("127.0.0.1", 0), Proxies("127.0.0.1")))
        ends = [stack.enter_context(socket.create_connection(listening.getsockname())) for _ in range(4)]
        for _ in ends:
            stack.enter_context(listening.accept()[0])
        for end, client in zip(ends, ("1.1.1.1", "6.6.6.6", "6.6.6.6", "6.6.6.6"), strict=True):
            listening.count_for_client(end.getsockname(), client)
        assert [_is_open(end) for end in ends] == [True, False, True, True]
