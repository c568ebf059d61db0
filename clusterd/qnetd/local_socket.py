"""Answers local commands such as `clusterd-qnetd invite` on a Unix socket (see clusterd/host/local_arbiter.py).

Only root and the arbiter's own user may send every kind of request. Other users may only read the status, and are
limited to a few concurrent connections.
"""

from __future__ import annotations

import asyncio
import base64
import json
import os
import socket
import struct
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping
from typing import Any

from clusterd.control import sockets
from clusterd.control.client_errors import ClientError, Denied, LimitExceeded, UsageError
from clusterd.qnetd.server import ArbiterServer
from clusterd.qnetd.status import describe

_TIMEOUT = 5.0
"""Seconds within which a request must arrive, and the client must read the answer."""
MAX_PER_USER, MAX_READERS = 4, 32
"""Concurrent connections of users who may only read. Each takes a descriptor that a node may need."""
_UCRED = struct.Struct("iII")


class LocalSocket:
    """Answers the requests of local users.

    port: the TCP port on which the arbiter accepts nodes.
    """

    def __init__(self, server: ArbiterServer, port: int) -> None:
        self._server = server
        self._port = port
        self._readers = Counter[int]()  # uid -> connections
        self._requests: dict[str, Callable[[Mapping[str, Any]], Awaitable[dict[str, Any]]]] = {
            "status": self._status,
            "invite": self._invite,
            "forget": self._forget,
            "sign": self._sign,
            "authority": self._authority,
        }

    async def start(self, path: str) -> asyncio.Server:
        """Listen on the Unix socket at `path` and return the server. Raises OSError or Refused."""
        return await asyncio.start_unix_server(self._serve, sock=sockets.listen(path))

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        uid = _uid_of(writer.get_extra_info("socket"))
        is_administrator = uid in (0, os.geteuid())
        counted = Counter({} if is_administrator else {uid: 1})
        self._readers += counted
        try:
            if counted and (self._readers[uid] > MAX_PER_USER or self._readers.total() > MAX_READERS):
                refusal = LimitExceeded(
                    "too many local users are connected to the arbiter", "run the command with sudo"
                )
                answer = {"error": refusal.as_dict()}
            else:
                answer = await self._answer(await asyncio.wait_for(reader.readline(), _TIMEOUT), is_administrator)
            writer.write(json.dumps(answer).encode() + b"\n")
            writer.close()  # otherwise a client that does not read could keep the end of the answer in the buffer
            await asyncio.wait_for(writer.wait_closed(), _TIMEOUT)
        except (OSError, ValueError, TimeoutError):  # the client has disconnected, or neither sends nor reads
            writer.transport.abort()
        finally:
            self._readers -= counted
            writer.close()

    async def _answer(self, line: bytes, is_administrator: bool) -> dict[str, Any]:
        try:
            given = json.loads(line)
            name = given["request"]
            if name != "status" and not is_administrator:
                raise Denied("only root and the arbiter's user can do this", "run the command with sudo")
            return await self._requests[name](given)
        except ClientError as error:
            return {"error": error.as_dict()}
        except (ValueError, KeyError, TypeError, RecursionError):
            return {"error": UsageError("invalid request").as_dict()}

    async def _status(self, _: Mapping[str, Any]) -> dict[str, Any]:
        return describe(self._server.core.status(), self._server.registry.clusters, self._port)

    async def _invite(self, given: Mapping[str, Any]) -> dict[str, Any]:
        token, expires = await self._server.registry.invite(float(given["ttl"]))
        return {"token": token, "expires": expires, "port": self._port}

    async def _forget(self, given: Mapping[str, Any]) -> dict[str, Any]:
        await self._server.registry.forget(str(given["cluster"]))
        return {"cluster": given["cluster"]}

    async def _sign(self, given: Mapping[str, Any]) -> dict[str, Any]:
        request = base64.b64decode(given["csr"], validate=True)
        return {"certificate": (await self._server.registry.sign(str(given["cluster"]), request)).decode()}

    async def _authority(self, _: Mapping[str, Any]) -> dict[str, Any]:
        return {"authority": self._server.registry.identity.authority.decode()}


def _uid_of(client: socket.socket) -> int:
    _, uid, _ = _UCRED.unpack(client.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _UCRED.size))
    return int(uid)
