"""Serves the HTTP API: finds the operation of each request, calls it, and returns its result as JSON.

GET /api                      the versions of the API
GET /api/v1/openapi.json      the description of all operations, for programs
    /api/v1/...               the operations that declare `http` (clusterd/control/requests/)
    /api/v1/commands/...      the offered commands (commands.py)
"""

from __future__ import annotations

from collections import Counter
from typing import Any, NamedTuple

from starlette.requests import Request
from starlette.responses import JSONResponse, RedirectResponse, Response
from starlette.routing import BaseRoute, Match, NoMatchFound
from starlette.types import Receive, Scope, Send

from clusterd import __version__
from clusterd.client import ClientError, UsageError
from clusterd.control.codes import CONTRACT
from clusterd.control.requests import OPERATIONS
from clusterd.control.requests.base import Operation
from clusterd.control.requests.files import Cat, Put, Remove
from clusterd.web.api import commands, files
from clusterd.web.api.arguments import (
    decode_data,
    encode_data,
    has_ident,
    parse_query,
    read_key,
    read_path,
    read_query,
    refuse_key,
)
from clusterd.web.api.body import Body
from clusterd.web.api.gateway import Gateway, connect
from clusterd.web.api.openapi import document
from clusterd.web.api.refusals import HEADERS, Refusal, error_response, no_such_path, status_of, wrong_method
from clusterd.web.api.streams import open_stream
from clusterd.web.api.version import BASE
from clusterd.web.commands import Commands

Methods = dict[str, Operation]
"""Method -> operation, for one path."""


class Target(NamedTuple):
    """The operation that an HTTP request calls.

    fixed: the arguments that were taken from the URL path.
    """

    operation: Operation
    fixed: dict[str, str]


def _paths() -> tuple[dict[str, Methods], dict[str, tuple[str, Methods]]]:
    """Return two routing tables: exact path -> methods, and first path segment -> (argument name, methods).

    The second table is for paths with an argument, such as `/files/{path}`.
    """
    exact: dict[str, Methods] = {}
    variable: dict[str, tuple[str, Methods]] = {}
    for operation in OPERATIONS.values():
        if operation.http:
            method, path = operation.http.split()
            first, _, argument = path.strip("/}").partition("/{")
            methods = variable.setdefault(first, (argument, {}))[1] if argument else exact.setdefault(path, {})
            methods[method] = operation
    return exact, variable


_EXACT, _VARIABLE = _paths()


class ApiRoute(BaseRoute):
    """Serves all paths below /api.

    This is a custom route, because Starlette's routes would drop a newline at the end of a file name.

    socket: the path of the daemon's socket.
    runner: runs the offered commands.
    """

    def __init__(self, socket: str, runner: Commands) -> None:
        self._socket = socket
        self._runner = runner
        self._streams = Counter[str]()

    def matches(self, scope: Scope) -> tuple[Match, Scope]:
        ours = scope["type"] == "http" and (scope["path"] == "/api" or scope["path"].startswith("/api/"))
        return (Match.FULL if ours else Match.NONE), {}

    def url_path_for(self, name: str, /, **path_params: Any) -> Any:
        raise NoMatchFound(name, path_params)

    async def handle(self, scope: Scope, receive: Receive, send: Send) -> None:
        request = Request(scope, receive, send)
        body = Body(request)
        try:
            response = await self._respond(request, body)
        except Refusal as refusal:
            response = error_response(refusal.error, refusal.status, refusal.headers)
        except ClientError as error:
            response = error_response(error, status_of(error))
        if response.status_code >= 400:
            await body.discard()
        await response(scope, receive, send)

    async def _respond(self, request: Request, body: Body) -> Response:
        path = read_path(request)
        if path in ("/api", "/api/", BASE, f"{BASE}/openapi.json"):
            _allow(request, ["GET"])
            return _describe(path)

        if path.startswith(BASE) and (offered := commands.find_command(path.removeprefix(BASE))):
            _allow(request, [commands.method_of(offered)])
            async with await connect(self._socket, request) as cluster:
                return await commands.call(request, cluster, offered, body, self._runner)

        target = _find(path, request)
        if target.operation.stream:
            refuse_key(request)
            return await open_stream(self._socket, request, target.operation, self._streams)
        async with await connect(self._socket, request) as cluster:
            return await _call(request, cluster, target, body)


def _describe(path: str) -> Response:
    """Serve the list of API versions or the OpenAPI document. These requests need no login."""
    if path == BASE:
        return RedirectResponse(f"{BASE}/")
    if path.endswith(".json"):
        return Response(document(), media_type="application/json")
    return JSONResponse({"versions": [{"version": CONTRACT, "path": BASE}], "clusterd": __version__})


async def _call(request: Request, cluster: Gateway, target: Target, body: Body) -> Response:
    operation, fixed = target
    if operation.permission in ("write", "owner"):
        (await cluster.connect()).check_change({})  # before the body is read
    if not has_ident(operation):
        refuse_key(request)
    if operation is Cat.operation:
        return await files.read(request, cluster, fixed["path"])
    if operation is Put.operation:
        return await files.write(request, cluster, fixed["path"], body)
    if operation is Remove.operation:
        return await files.remove(request, cluster, fixed["path"])
    ident, query = read_key(request), read_query(request)
    if operation.http.startswith(("GET", "DELETE")):
        arguments = parse_query(operation, query, fixed)
    elif query:
        raise UsageError("this operation has no query parameters: send its arguments as JSON")
    else:
        arguments = decode_data(await body.read_object())
        if any(name in arguments for name in (*fixed, "operation_id")):
            raise UsageError("operation_id and the arguments in the path cannot be in the body, too")
        arguments |= fixed
    return JSONResponse(encode_data(await cluster.call(operation, arguments, ident)), headers=HEADERS)


def _find(path: str, request: Request) -> Target:
    """Return the operation for a request. Raises Refusal if there is none."""
    relative = path.removeprefix(BASE)
    first, _, rest = relative[1:].partition("/")
    methods, fixed = _EXACT.get(relative, {}), {}
    if not methods and first in _VARIABLE and (rest or first == "files"):
        argument, methods = _VARIABLE[first]
        fixed = {argument: rest}
    if not methods or relative == path:
        raise no_such_path(path)
    _allow(request, list(methods))
    operation = methods["GET" if request.method == "HEAD" else request.method]
    if operation.stream and request.method == "HEAD":
        raise wrong_method(request.method, ["GET"])
    return Target(operation, fixed)


def _allow(request: Request, methods: list[str]) -> None:
    """Raise Refusal unless the request uses one of `methods`. GET also allows HEAD."""
    allowed = sorted({*methods, "HEAD"} if "GET" in methods else methods)
    if request.method not in allowed:
        raise wrong_method(request.method, allowed)
