"""Connects browsers to the terminals of all nodes.

Each terminal is a clusterd-terminal process. The web service reaches a terminal on its own node through a local socket,
and a terminal on another node through that node's web service. The other node receives the user's credential, so its
certificate must be signed by the cluster's own certificate authority.

This module only relays messages. clusterd-terminal asks the daemon whether the user may open a terminal. Each web
service along the way closes the terminal when the user's session or API token ends, or can no longer be verified.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Mapping
from typing import Any

from starlette.requests import Request
from starlette.routing import BaseRoute, WebSocketRoute
from starlette.websockets import WebSocket, WebSocketDisconnect, WebSocketState
from websockets.asyncio.client import ClientConnection, connect
from websockets.exceptions import ConnectionClosed, InvalidHandshake

from clusterd.client import AsyncClient, ClientError, Denied, NoDaemon, NotFound
from clusterd.control.responses.status import Node, Status
from clusterd.paths import AUTHORITY
from clusterd.web.assets import asset_variables
from clusterd.web.callers import Callers, credential_of
from clusterd.web.requests import address_of
from transport.io.failures import log_exception

SOCKET = "/run/clusterd-terminal.sock"
"""Where systemd accepts connections for clusterd-terminal."""
MAX_MESSAGE = 64 * 1024
"""Maximum number of bytes in a message from a browser, as in clusterd/web/terminal/messages.py."""
LAST_SECONDS = 4.0
"""Seconds for which a terminal outlasts its session, so that `clusterctl node remove` can finish in it."""
UNCHECKED_SECONDS = 60.0
"""Seconds for which a terminal stays open while the daemon does not answer, so that it can be restarted there."""
_CONNECT_TIMEOUT = 10.0
_PIECE = 16 * 1024

Output = AsyncIterator[str | bytes]
Send = Callable[[str | bytes], Awaitable[None]]


async def load_page(request: Request, _: AsyncClient, status: Status) -> Mapping[str, Any]:
    """Return the template variables for the terminal page."""
    return {"node": _find_node(status, request.path_params["name"]), **asset_variables()}


class Terminals:
    """Serves the WebSockets of terminals."""

    def __init__(self, callers: Callers) -> None:
        self._callers = callers

    @property
    def routes(self) -> list[BaseRoute]:
        return [
            WebSocketRoute("/nodes/{name}/terminal", self.open),  # for browsers
            WebSocketRoute("/terminal", self.open),  # the terminal of this node, for other nodes
        ]

    async def open(self, browser: WebSocket) -> None:
        """Relay messages between a client and a terminal until either side closes the connection.

        The client is a browser or another node's web service.
        """
        try:
            credential = credential_of(browser)
            async with self._callers.client_for(browser) as cluster:
                if "write" not in (await cluster.connect()).may:
                    raise Denied("only administrators can open a terminal")
                status = await cluster.status()
                name = browser.path_params.get("name", status["node"]["name"])
                node = _find_node(status, name)
                authority = b"" if node["local"] else (await cluster.cat(AUTHORITY))["data"]
                if not node["local"]:  # the other node sees only this node's address
                    await cluster.write_log(f"a terminal on {name} was requested from {address_of(browser)}")
        except ClientError:
            await browser.close()  # the browser receives status 403
            return
        address = address_of(browser)
        await browser.accept()
        with contextlib.suppress(WebSocketDisconnect):
            try:
                if node["local"]:
                    await until_revoked(self._callers, browser, _open_here(browser, credential, address))
                else:
                    await until_revoked(self._callers, browser, _open_there(browser, node, credential, authority))
            except OSError as error:
                await browser.send_bytes(f"No terminal on {name}: {error.strerror or error}\r\n".encode())
            except ClientError as error:
                await browser.send_bytes(f"\r\nClosed: {error.message}; {error.hint}.\r\n".encode())
            if browser.application_state is WebSocketState.CONNECTED:
                await browser.close()


async def until_revoked(callers: Callers, browser: WebSocket, relaying: Coroutine[Any, Any, None]) -> None:
    """Run `relaying` until it ends, and raise its errors.

    Raises Denied once the user is no longer an administrator, and NoDaemon if that cannot be checked.
    """
    running = asyncio.create_task(relaying)
    revoked = asyncio.create_task(callers.wait_until_revoked(browser, "write", UNCHECKED_SECONDS))
    tasks = running, revoked
    try:
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        await asyncio.wait([running], timeout=LAST_SECONDS)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)
    if not running.cancelled():
        running.result()
    elif revoked.result():
        raise Denied("your session has ended", "log in again")
    else:
        raise NoDaemon("clusterd cannot check your session", "use SSH or the host's console")


async def _open_here(browser: WebSocket, credential: str, address: str) -> None:
    """Connect the browser to a terminal on this node. Raises OSError."""
    reader, writer = await asyncio.open_unix_connection(SOCKET)

    async def send(data: str | bytes) -> None:
        writer.write(data.encode() if isinstance(data, str) else data)
        await writer.drain()

    async def output() -> Output:
        while data := await reader.read(_PIECE):
            yield data

    try:
        first = b""
        with contextlib.suppress(ConnectionError):
            await send(json.dumps({"credential": credential, "address": address}) + "\n")
            first = await reader.read(_PIECE)
        if not first:
            raise OSError("too many terminals, or the service has failed; see journalctl -u 'clusterd-terminal@*'")
        await browser.send_bytes(first)
        await pass_messages(browser, output(), send)
    finally:
        writer.transport.abort()  # `close` would wait until the terminal has read everything


class _NodeConnection(ClientConnection):
    """A WebSocket connection to another node that checks the node's name in its certificate before sending the request.

    The built-in host name check is not used, because it would send the name to the node (SNI). The node might then
    present its custom certificate instead of the one signed by the cluster's certificate authority.
    """

    async def handshake(self, *args: Any, **kwargs: Any) -> None:
        name, fields = self.protocol.uri.host, self.transport.get_extra_info("peercert")
        if not any(name in (one, one.lower()) for _, one in fields.get("subjectAltName", ())):
            raise OSError(f"the certificate is not valid for {name}")
        await super().handshake(*args, **kwargs)


async def _open_there(browser: WebSocket, node: Node, credential: str, authority: bytes) -> None:
    """Connect the browser to a terminal on another node, through that node's web service. Raises OSError."""
    async with await connect_node(browser, node, "/terminal", credential, authority) as other:
        await pass_messages(browser, aiter(other), other.send)


async def connect_node(
    browser: WebSocket, node: Node, path: str, credential: str, authority: bytes
) -> ClientConnection:
    """Open a WebSocket to another node's web service, for the user with this credential. Raises OSError."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False  # see _NodeConnection
    context.load_verify_locations(cadata=authority.decode("ascii"))
    headers = {"authorization": f"Bearer {credential}"}
    port = browser.scope["server"][1]  # all nodes use the same
    failures = []
    for host in node["addresses"]:
        connecting = connect(
            f"wss://{node['name']}{path}",
            host=host,
            port=port,
            ssl=context,
            server_hostname="",
            create_connection=_NodeConnection,
            additional_headers=headers,
            compression=None,
            proxy=None,
            open_timeout=_CONNECT_TIMEOUT,
        )
        try:
            return await connecting
        except (InvalidHandshake, OSError) as error:
            failures.append(f"{host} port {port}: {error}")
    raise OSError("; ".join(failures))


_DISCONNECTED = (OSError, ConnectionClosed, WebSocketDisconnect, RuntimeError)  # the last: a send after the close


async def pass_messages(browser: WebSocket, output: Output, send: Send) -> None:
    """Pass messages on in both directions until one side disconnects."""

    async def pass_input() -> None:
        while (message := await browser.receive())["type"] == "websocket.receive":
            await send(message.get("text") or message.get("bytes") or b"")

    async def pass_output() -> None:
        async for data in output:
            await (browser.send_text(data) if isinstance(data, str) else browser.send_bytes(data))

    running = [asyncio.create_task(pass_input()), asyncio.create_task(pass_output())]
    try:
        await asyncio.wait(running, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for task in running:
            task.cancel()
        await asyncio.wait(running)
        for task in running:
            error = None if task.cancelled() else task.exception()
            if error is not None and not isinstance(error, _DISCONNECTED):
                log_exception("internal error in a terminal", error)


def _find_node(status: Status, name: str) -> Node:
    """Return the node with this name. Raises NotFound."""
    for node in status["nodes"]:
        if node["name"] == name:
            return node
    raise NotFound(f"{name[:63]} is not a node of this cluster", "it may have been removed or renamed")
