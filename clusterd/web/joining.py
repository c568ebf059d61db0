"""Defines the HTTPS routes through which hosts join the cluster. The daemon checks all requests.

    GET  /join         return the names of the cluster and the node, and the time
    POST /join/check   check whether the host can join
    POST /join/measure measure the network between the members and the host
    POST /join         add the host to the cluster
    POST /join/back    cancel the join

All routes below /join use JSON. The requests are defined in clusterd/control/requests/joining.py, and the responses in
clusterd/control/responses/. Errors are returned as in `clusterctl --json`, with the matching HTTP status.
"""

from __future__ import annotations

import json
import time
from collections.abc import Awaitable, Callable, Mapping
from typing import Any

from pydantic import BaseModel, ValidationError
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

from cfs.limits import LEVEL
from clusterd import __version__
from clusterd.client import AsyncClient, ClientError, UsageError
from clusterd.control.codes import JOIN_VERSION
from clusterd.control.errors import first_problem
from clusterd.control.requests.joining import Join, JoinBack, JoinCheck, JoinMeasure
from clusterd.web.requests import address_of, read_body

NAMES_LIFETIME = 1.0
"""Seconds for which the names of the cluster and the node are cached, because anyone can request them at any rate."""
HTTP_STATUS = {
    "USAGE": 400,
    "CONFIG": 409,
    "CONFLICT": 409,
    "DENIED": 403,
    "NOT_FOUND": 404,
    "NO_QUORUM": 503,
    "NO_DAEMON": 503,
    "LIMIT": 429,
    "TIMEOUT": 504,
    "OUTCOME_UNKNOWN": 504,
}
"""Error code -> HTTP status. All other codes map to status 500."""


class JoinRoutes:
    """Answers requests from joining hosts.

    client:      connected to this node's daemon.
    on_admitted: called with the address of a host that has sent a valid secret.
    """

    def __init__(self, client: AsyncClient, on_admitted: Callable[[str], None]) -> None:
        self._client = client
        self._on_admitted = on_admitted
        self._names: dict[str, str] = {}
        self._names_read_at = float("-inf")

    @property
    def routes(self) -> list[Route]:
        return [
            Route("/join", self._hello, methods=["GET"]),
            Route("/join/check", self._check, methods=["POST"]),
            Route("/join/measure", self._measure, methods=["POST"]),
            Route("/join", self._join, methods=["POST"]),
            Route("/join/back", self._back, methods=["POST"]),
        ]

    async def read_names(self) -> dict[str, str]:
        """Return the names of the cluster and the node. Raises ClientError."""
        now = time.monotonic()
        if now - self._names_read_at >= NAMES_LIFETIME:
            status = await self._client.status()  # names can change while the client is connected
            self._names = {"cluster": status["cluster"]["name"], "node": status["node"]["name"]}
            self._names_read_at = now
        return self._names

    async def _hello(self, _: Request) -> Response:
        try:
            names = await self.read_names()
        except ClientError as error:
            return error_response(error)
        about = {"join": JOIN_VERSION, "version": __version__, "level": LEVEL, "belongings": True, "time": time.time()}
        return JSONResponse({**about, **names, "site": True})  # a joining host may name its site

    async def _check(self, request: Request) -> Response:
        response = await _forward(self._client.join_check, JoinCheck, request, {"address": address_of(request)})
        if response.status_code == 200:
            self._on_admitted(address_of(request))
        return response

    async def _measure(self, request: Request) -> Response:
        return await _forward(self._client.join_measure, JoinMeasure, request, {"address": address_of(request)})

    async def _join(self, request: Request) -> Response:
        return await _forward(self._client.join, Join, request, {"address": address_of(request)})

    async def _back(self, request: Request) -> Response:
        return await _forward(self._client.join_back, JoinBack, request, {})


async def _forward(
    operation: Callable[[Mapping[str, Any]], Awaitable[Mapping[str, Any]]],
    kind: type[BaseModel],
    request: Request,
    ours: Mapping[str, Any],
) -> Response:
    """Validate a joining host's request and forward it to the daemon.

    Some malformed requests, such as those with very long lists, make the daemon close the connection. Without the
    validation, one such request would interrupt all joining hosts.

    kind: the pydantic model that the daemon uses for this request.
    ours: fields that the web service sets, overriding those in the request.
    """
    try:
        arguments = {**await _body(request), **ours}
        kind.model_validate(arguments)
        return JSONResponse(await operation(arguments))
    except ValidationError as error:
        return error_response(UsageError(first_problem("join", error)))
    except ClientError as error:
        return error_response(error)


async def _body(request: Request) -> dict[str, Any]:
    """Read the request's body, which must be a JSON object. Raises UsageError."""
    try:
        value = json.loads(await read_body(request))
    except (ValueError, RecursionError):
        raise UsageError("the request is not JSON") from None
    if not isinstance(value, dict):
        raise UsageError("the request is not a JSON object")
    return value


def error_response(error: ClientError) -> Response:
    return JSONResponse({"error": error.as_dict()}, HTTP_STATUS.get(error.code, 500))
