"""Connects the web service to the consoles and serial consoles of this node's VMs (guests/cluster/console_socket.py).

The connection for a console is passed to QEMU. So QEMU needs no VNC port, and this service never reads the display.
"""

from __future__ import annotations

import asyncio
import json
import os
import pwd
import socket
from contextlib import suppress
from typing import Any

from pydantic import ValidationError

from clusterd.auth.credentials import WEB_USER, peer_of
from clusterd.client import AsyncClient, ClientError, Conflict, Denied, UsageError
from clusterd.control import sockets
from guests.cluster.calls import Call, Message
from guests.cluster.console_socket import NAMES, Request, socket_path
from guests.qemu.instance import Instance
from guests.service.activity import Caller
from guests.service.console.serial import console
from guests.service.host import Host, as_client_error

MAX_CONNECTIONS = 256
_REQUEST_TIMEOUT = 10.0  # seconds
_ACCEPT_PAUSE = 0.001  # seconds
_MAX_REQUEST = 32 << 10  # bytes
_PIECE = 64 << 10  # bytes of input that are read at once
_BACKLOG = 64 << 10  # bytes of earlier output that a serial console shows first


async def serve(host: Host, daemon_socket: str) -> None:
    """Answer the web service until this task is cancelled. Raises OSError if the socket cannot be used."""
    loop = asyncio.get_running_loop()
    answering: set[asyncio.Task[None]] = set()
    with _listen(socket_path(daemon_socket)) as listener:
        while True:
            connection, _ = await loop.sock_accept(listener)
            if len(answering) < MAX_CONNECTIONS and _is_web_service(connection):
                task = host.spawn(_answer(host, daemon_socket, connection))
                answering.add(task)
                task.add_done_callback(answering.discard)
            else:
                connection.close()
            await asyncio.sleep(_ACCEPT_PAUSE)  # not even the web service may keep this service busy


def _listen(path: str) -> socket.socket:
    """Return a socket to which only this service's user and the web service can connect.

    Rejecting other users after `accept` is not enough: their connections would fill the queue, and leave no room.
    """
    if os.geteuid() == 0:
        with suppress(KeyError):  # clusterd is not installed
            web_group = pwd.getpwnam(WEB_USER).pw_gid
            return sockets.listen(path, 0o660, web_group)
    return sockets.listen(path, 0o600)


def _is_web_service(connection: socket.socket) -> bool:
    with suppress(OSError, KeyError):
        uid = peer_of(connection).uid
        return uid == os.geteuid() or uid == pwd.getpwnam(WEB_USER).pw_uid
    return False


async def _answer(host: Host, daemon_socket: str, connection: socket.socket) -> None:
    with connection:
        try:
            request = await _receive_request(connection)
            await _open_console(host, daemon_socket, connection, request)
        except (ClientError, OSError) as error:
            with suppress(OSError):
                connection.send(_line({"error": as_client_error(error).as_dict()}))


async def _open_console(host: Host, daemon_socket: str, connection: socket.socket, request: Request) -> None:
    """Check the user's permissions, and connect the user to the VM. Raises ClientError and OSError."""
    async with AsyncClient(daemon_socket, name="clusterd-guests", credential=request.credential) as user:
        hello = await user.connect()
    if "write" not in hello.may:
        raise Denied(f"only administrators can open a guest's {NAMES[request.kind]}")

    instance = host.running(request.vmid)
    if instance is None:
        raise Conflict(f"VM {request.vmid} is not running", "this page connects when it starts")

    is_api_token = request.credential.count(":") == 1
    realm = "token" if is_api_token else "pve"
    account = f"{hello.user}@{realm}"
    attached = {"node": hello.node_name, "run": f"{hello.node_name} {instance.since}"}
    browser = _Browser(host, connection, request, account, attached)
    if request.kind == "screen":
        await _pass_to_vnc(instance, request.vmid, browser)
    else:
        await console(host, Caller(browser), request.vmid, _BACKLOG)


async def _receive_request(connection: socket.socket) -> Request:
    """Read the first line. Raises UsageError if it is invalid, and OSError if it does not arrive in time."""
    loop = asyncio.get_running_loop()
    line = b""
    async with asyncio.timeout(_REQUEST_TIMEOUT):
        while b"\n" not in line:
            data = await loop.sock_recv(connection, _MAX_REQUEST - len(line))
            if not data:
                break
            line += data

    try:
        return Request.model_validate_json(line)
    except ValidationError:  # its text could contain the credential
        raise UsageError("clusterd-guests does not understand the request", "restart it and clusterd-web") from None


async def _pass_to_vnc(instance: Instance, vmid: int, browser: _Browser) -> None:
    """Pass the connection to QEMU's VNC server. Raises Conflict if it has none, or Failed if QEMU is not responding."""
    if not await instance.execute("query-vnc-servers"):  # `add_client` would succeed, and then send nothing
        hint = "check that `vga` is neither `none` nor a serial port, then stop and start the VM"
        raise Conflict(f"VM {vmid} was started without a display", hint)
    await browser.send("attached")

    descriptor = browser.connection.fileno()
    arguments = {"fdname": f"screen{descriptor}"}
    with suppress(ClientError):  # the connection ends, and the page asks again
        await instance.execute("getfd", arguments, descriptor=descriptor)
        try:
            await instance.execute("add_client", {**arguments, "protocol": "vnc", "skipauth": True})
        except ClientError:
            await instance.execute("closefd", arguments)


class _Browser(Call):
    """The connection of the web service, as a call of the operation `console`.

    account:  the user's name in the cluster's history.
    attached: the answer to the request.
    """

    def __init__(
        self, host: Host, connection: socket.socket, request: Request, account: str, attached: dict[str, str]
    ) -> None:
        super().__init__(host.exchange, b"", 0, "the browser", None)
        self.connection = connection
        self._host = host
        self._request = request
        self._account = account
        self._attached = attached

    async def send(self, kind: str, **fields: Any) -> None:
        """Send the answer to the request, or output. Raises ClientError if the access cannot be logged."""
        if kind == "attached":
            await self._log_access()
            data = _line(self._attached)
        else:
            data = fields.get("data", b"")

        try:
            await asyncio.get_running_loop().sock_sendall(self.connection, data)
        except OSError:
            self.on_lost()

    async def _log_access(self) -> None:
        request = self._request
        text = f"the {NAMES[request.kind]} of VM {request.vmid} was opened (by {self._account} from {request.address})"
        await self._host.cluster.write_log(text, tag="clusterd-guests", user=self._account)

    def poll(self) -> Message | None:
        """Return what the user has typed, or None if there is no input. This does not wait."""
        with suppress(OSError):  # nothing was typed
            if data := self.connection.recv(_PIECE):
                return Message("input", {"data": data})
            self.on_lost()
        return None


def _line(answer: dict[str, Any]) -> bytes:
    return json.dumps(answer).encode() + b"\n"
