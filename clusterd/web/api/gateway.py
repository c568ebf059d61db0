"""Calls the daemon's operations with the permissions of a request's user."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Mapping
from typing import Any

from starlette.requests import Request

from clusterd.client import AsyncClient, ClientError, Denied
from clusterd.client.aioconnection import AsyncConnection
from clusterd.client.protocol import DEFAULT_TIMEOUT, GRACE, connection_error, result_of
from clusterd.control.requests.base import Change, Operation
from clusterd.web.api.arguments import check, has_ident
from clusterd.web.api.refusals import unauthorized
from clusterd.web.callers import credential_of, token_of
from clusterd.web.requests import address_of
from clusterd.web.tree_paths import is_secret

_READING = 30.0  # seconds; a search in the history takes long


class Gateway(AsyncClient):
    """A client that can call any operation, given its `Operation` declaration.

    in_browser: True if the caller is a web page. Such callers may not read, change or move private files.
    """

    in_browser = False

    async def call(self, operation: Operation, arguments: Mapping[str, Any], ident: str | None = None) -> Any:
        """Call an operation of the daemon and return its result. Raises ClientError.

        ident: the operation id that the user has chosen, or None to generate a new one.
        """
        asked = check(operation, arguments)
        if self.in_browser and (private := next(filter(is_secret, (*asked.touched(), *asked.read())), None)):
            raise Denied(f"{private}: private files are not sent to browsers", "use an API token")
        seconds = asked.time_limit()
        given = {name: value for name, value in arguments.items() if name != "timeout"}
        if has_ident(operation):
            return await self._write(operation.name, given, seconds, ident)
        if isinstance(asked, Change):
            return await self._change(operation.name, given, seconds)
        return await self._query(operation.name, arguments, _READING if seconds is None else seconds + GRACE)


async def connect(path: str, request: Request) -> Gateway:
    """Return a client with the permissions of the request's user. Raises Refusal without a valid credential."""
    try:
        gateway = Gateway(path, name="clusterd-web", credential=credential_of(request), origin=address_of(request))
        gateway.in_browser = not token_of(request)
        await gateway.connect()
    except Denied as error:
        raise unauthorized(error) from None
    return gateway


async def subscribe(
    path: str, request: Request, operation: Operation, arguments: Mapping[str, Any]
) -> tuple[AsyncConnection, Mapping[str, Any]]:
    """Start a stream on a dedicated connection to the daemon, with the permissions of the request's user.

    Return the connection and the daemon's response.
    Raises Refusal if the daemon rejects the credential, and ClientError for other failures.
    """
    try:
        connection = await AsyncConnection.open(
            path, "clusterd-web", DEFAULT_TIMEOUT, credential_of(request), address_of(request)
        )
    except Denied as error:
        raise unauthorized(error) from None
    try:
        await connection.request(operation.name, arguments, time.monotonic() + DEFAULT_TIMEOUT)
        async with asyncio.timeout(DEFAULT_TIMEOUT):
            return connection, result_of(await connection.receive())
    except OSError as error:
        await connection.close()
        raise connection_error(path, error) from None
    except ClientError:
        await connection.close()
        raise
