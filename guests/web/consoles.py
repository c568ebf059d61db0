"""Connects browsers to the consoles and serial consoles of guests, on whichever node they run.

A browser opens a WebSocket at the address of the page. For a guest on another node, this web service opens the same
address there, with `?here`. Text messages are the answers of guests/cluster/console_socket.py, and binary messages are
the bytes of the console. The WebSocket closes when QEMU exits, and the page then asks again.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from typing import Any

from starlette.requests import Request
from starlette.websockets import WebSocket, WebSocketDisconnect, WebSocketState
from websockets.exceptions import ConnectionClosed

from clusterd.client import AsyncClient, ClientError, Denied, Failed
from clusterd.control import sockets
from clusterd.control.responses.status import Node, Status
from clusterd.paths import AUTHORITY
from clusterd.web.assets import asset_variables
from clusterd.web.callers import Callers, credential_of
from clusterd.web.requests import address_of
from clusterd.web.terminal import relay
from clusterd.web.terminal.session import MAX_KEYS
from guests.cluster import console_socket, tree
from guests.cluster.console_socket import NAMES, Kind
from guests.cluster.problems import START_HINT

_PIECE = 64 << 10  # bytes
_RATE = 16 << 20
"""Bytes per second that are read from a guest, so that its QEMU cannot keep the web service busy."""


async def load_page(kind: Kind, request: Request, cluster: AsyncClient, _: Status) -> Mapping[str, Any]:
    await _require_administrator(cluster, kind)
    guest = await tree.require_guest(cluster, request.path_params["vmid"], linearizable=False)
    return {
        "kind": kind,
        "label": NAMES[kind],
        "vmid": guest.vmid,
        "name": guest.keys.get("name", "")[:128],
        **asset_variables(),
    }


async def open_console(kind: Kind, callers: Callers, browser: WebSocket) -> None:
    """Relay between a browser and a guest until either ends, or the user is no longer an administrator."""
    await browser.accept()
    with suppress(WebSocketDisconnect):
        try:
            await _relay(kind, callers, browser)
        except ClientError as error:
            if browser.application_state is WebSocketState.CONNECTED:
                await browser.send_json({"error": error.as_dict()})
        if browser.application_state is WebSocketState.CONNECTED:
            await browser.close()


async def _require_administrator(cluster: AsyncClient, kind: Kind) -> None:
    if "write" not in (await cluster.connect()).may:
        raise Denied(f"only administrators can open a guest's {NAMES[kind]}", "log in as a user with the role admin")


async def _relay(kind: Kind, callers: Callers, browser: WebSocket) -> None:
    vmid = browser.path_params["vmid"]
    credential = credential_of(browser)
    address = address_of(browser)
    async with callers.client_for(browser) as cluster:
        await _require_administrator(cluster, kind)
        guest = await tree.require_guest(cluster, vmid, linearizable=False)
        node = await tree.require_node(cluster, None if "here" in browser.query_params else guest.node)
        authority = b"" if node["local"] else (await cluster.cat(AUTHORITY))["data"]
    if not node["online"]:
        raise Failed(f"{node['name']} is offline")

    async def record() -> None:  # the other node sees only this node's address
        async with callers.client_for(browser) as cluster:
            await cluster.write_log(f"the {NAMES[kind]} of VM {vmid} was requested from {address}")

    if node["local"]:
        request = console_socket.Request(credential=credential, address=address, vmid=vmid, kind=kind)
        work = _open_here(browser, node, console_socket.socket_path(callers.path), request)
    else:
        work = _open_there(browser, node, authority, record)
    await relay.until_revoked(callers, browser, work)


async def _open_here(browser: WebSocket, node: Node, path: str, request: console_socket.Request) -> None:
    """Connect the browser to a guest on this node. Raises Failed."""
    absent = Failed(f"clusterd-guests is not responding on {node['name']}", f"on {node['name']}, run `{START_HINT}`")
    try:
        reader, writer = await asyncio.open_unix_connection(sock=sockets.connect(path, 0))
    except OSError:
        raise absent from None
    writer.transport.set_write_buffer_limits(MAX_KEYS)  # a paste waits here, and does not hold up the WebSocket's pings

    async def send(data: str | bytes) -> None:
        writer.write(data.encode() if isinstance(data, str) else data)
        await writer.drain()

    async def output() -> relay.Output:
        while data := await reader.read(_PIECE):
            yield data
            await asyncio.sleep(len(data) / _RATE)

    try:
        answer = b""
        with suppress(ConnectionError):
            await send(request.model_dump_json() + "\n")
            answer = await reader.readline()
        if not answer:
            raise absent
        await browser.send_text(answer.decode())
        await relay.pass_messages(browser, output(), send)
    finally:
        writer.transport.abort()  # `close` would wait until QEMU has read everything


async def _open_there(browser: WebSocket, node: Node, authority: bytes, record: Callable[[], Awaitable[None]]) -> None:
    """Connect the browser to a guest through another node's web service. Raises ClientError.

    record: called if that node accepts. A page that waits for its guest asks again and again.
    """
    try:
        other = await relay.connect_node(browser, node, f"{browser.url.path}?here", credential_of(browser), authority)
    except OSError as error:
        hint = f"check that clusterd-web runs on {node['name']}, in the same version"
        raise Failed(f"cannot reach {node['name']}: {error}", hint) from None
    async with other:
        with suppress(ConnectionClosed):
            answer = await other.recv(decode=True)
            if "error" not in json.loads(answer):
                await record()
            await browser.send_text(answer)
            await relay.pass_messages(browser, aiter(other), other.send)
