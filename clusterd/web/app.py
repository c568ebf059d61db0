"""Combines the web service's routes, and protects the pages against other websites.

A browser sends its cookie with every request, even one that another website triggered. Requests that change something
must therefore come from our own pages. This also applies to requests without a cookie. Otherwise, another website could
log its visitors in as another user, or use their browsers to guess passwords.

The host name in the URL must belong to this node, because another website could point its own name at this node (DNS
rebinding).
"""

from __future__ import annotations

import ipaddress
from collections.abc import Callable
from pathlib import Path

from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.requests import HTTPConnection, Request
from starlette.responses import JSONResponse, PlainTextResponse, Response
from starlette.routing import BaseRoute, Mount
from starlette.staticfiles import StaticFiles
from starlette.types import ASGIApp, Message, Receive, Scope, Send
from starlette.websockets import WebSocketClose

from clusterd.client import ClientError, Denied, UsageError
from clusterd.web.endpoints import http_status

HERE = Path(__file__).parent
POLICY = "; ".join(
    (
        "default-src 'none'",
        "script-src 'self'",
        "worker-src 'self'",
        "style-src 'self'",
        "img-src 'self'",
        "connect-src 'self'",
        "form-action 'self'",
        "base-uri 'none'",
        "frame-ancestors 'none'",
        "require-trusted-types-for 'script'",
        "trusted-types clusterd",
    )
)
"""The Content-Security-Policy of all pages but consoles: everything comes from this node, and nothing is inline."""
HEADERS = {
    "content-security-policy": POLICY,
    "cross-origin-opener-policy": "same-origin",
    "cross-origin-resource-policy": "same-origin",
    "referrer-policy": "no-referrer",
    "x-content-type-options": "nosniff",
}
DESCRIPTION = """\
This is clusterd-web. It has no such page. The web interface starts at the address /.

To add a host to this cluster, run this command on one of its nodes, and follow its output:
  clusterctl node invite
"""
SAFE_METHODS = ("GET", "HEAD", "OPTIONS")
MAX_HEAD = 16 * 1024
"""Maximum number of bytes in the address and the headers of a request together."""


def make_app(routes: list[BaseRoute], is_own_name: Callable[[str], bool]) -> ASGIApp:
    """Return the application.

    is_own_name: returns True if this node's certificate is valid for a host name.
    """

    async def refuse(_: Request, error: Exception) -> Response:
        """Answer requests for unknown paths and methods."""
        assert isinstance(error, HTTPException)
        return PlainTextResponse(DESCRIPTION, error.status_code, error.headers)

    async def explain(_: Request, error: Exception) -> Response:
        assert isinstance(error, ClientError)
        return PlainTextResponse(f"{error.message}\n", http_status(error))

    files = Mount("/static", StaticFiles(directory=HERE / "static"))
    app = Starlette(routes=[*routes, files], exception_handlers={HTTPException: refuse, ClientError: explain})
    return Protection(app, is_own_name)  # outside, so that it also protects the response to an internal error


class Protection:
    """ASGI middleware that adds HEADERS to all responses and refuses requests triggered by other websites.

    Joining hosts and API clients are not affected by these checks, because they send no cookies or browser headers.
    """

    def __init__(self, app: ASGIApp, is_own_name: Callable[[str], bool]) -> None:
        self._app = app
        self._is_own_name = is_own_name

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        too_large = _size_of_head(scope) > MAX_HEAD
        if scope["type"] == "websocket":
            refused = too_large or self._find_refusal(HTTPConnection(scope), changes=True)
            await (WebSocketClose() if refused else self._app)(scope, receive, send)
            return
        request = Request(scope)

        async def send_protected(message: Message) -> None:
            if message["type"] == "http.response.start":
                given = {name for name, _ in message["headers"]}
                message["headers"] += [
                    (name.encode(), value.encode()) for name, value in HEADERS.items() if name.encode() not in given
                ]
            await send(message)

        if too_large:
            error = UsageError(f"the address and headers of this request are larger than {MAX_HEAD} bytes")
            await _refuse(request, error, 400)(scope, receive, send_protected)
        elif refusal := self._find_refusal(request, request.method not in SAFE_METHODS):
            await _refuse(request, Denied(refusal), 403)(scope, receive, send_protected)
        else:
            await self._app(scope, receive, send_protected)

    def _find_refusal(self, request: HTTPConnection, changes: bool) -> str:
        """Return why a request is refused, or "".

        changes: True if the request may change something. Always True for WebSockets, which any website can open.
        """
        if not request.cookies and not any(name in request.headers for name in ("sec-fetch-site", "origin")):
            return ""
        if request.url.netloc != request.headers.get(
            "host"
        ):  # Starlette replaces an invalid name by this node's address
            return "the Host header is not valid"
        host = request.url.hostname or ""
        if not (_is_address(host) or host == "localhost" or self._is_own_name(host)):
            return f"{host[:100]!a} is not a name of this node: use its IP address or a name in its certificate"
        if not changes or _is_same_origin(request):
            return ""
        return "this request came from another website and was refused"


def _size_of_head(scope: Scope) -> int:
    """Return the size of a request's URL and headers in bytes.

    The HTTP parser enforces its own size limit only if the headers arrive in several pieces.
    """
    headers = sum(len(name) + len(value) for name, value in scope["headers"])
    return len(scope["path"]) + len(scope["query_string"]) + headers


def _refuse(request: Request, error: ClientError, status: int) -> Response:
    if request.scope["path"].startswith("/api/"):
        return JSONResponse({"error": error.as_dict()}, status)
    return PlainTextResponse(f"{error.message}\n", status)


def _is_same_origin(request: HTTPConnection) -> bool:
    """Return True if the request comes from one of our own pages.

    The Sec-Fetch-Site header decides this. Old browsers do not send it, so their Origin header is used instead.
    """
    site = request.headers.get("sec-fetch-site")
    if site is not None:
        return site == "same-origin"
    return request.headers.get("origin") == f"https://{request.headers.get('host', '')}"


def _is_address(host: str) -> bool:
    try:
        ipaddress.ip_address(host.partition("%")[0])
    except ValueError:
        return False
    return True
