"""A caller who has not been identified causes little input and output on every route, and no internal error."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

import pytest
from starlette.routing import Route
from starlette.types import ASGIApp

from clusterd.client import AsyncClient
from clusterd.web.app import MAX_HEAD, make_app
from clusterd.web.callers import COOKIE
from clusterd.web.requests import MAX_BODY
from tests.clusterd.conftest import ServedNode
from tests.clusterd.web.browser import FakeUsers, make_routes

PIECE = 4096
MAX_ANSWER = 100_000
QUOTES = "'" * (MAX_HEAD - 2000)  # each takes five bytes in a page
FORM, UPLOAD = "application/x-www-form-urlencoded", "multipart/form-data; boundary=b"


def upload(name: str, value: str) -> tuple[str, str]:
    return UPLOAD, f'--b\r\nContent-Disposition: form-data; name="{name}"\r\n\r\n{value}\r\n--b--'


BODIES = [
    *((FORM, f"{name}={QUOTES * times}") for name in ("name", "text", "next") for times in (1, 4)),
    *(upload("name", QUOTES * times) for times in (1, 40)),
    (FORM, "data=%ff&password=%ff&time=%ff"),
    ("application/json", f'{{"{QUOTES * 4}": 1}}'),
]


class Exchange(NamedTuple):
    """received: the bytes of the request's body that the service has read. sent: those of its response."""

    status: int
    received: int
    sent: int


async def request(app: ASGIApp, target: str, cookie: str, kind: str = "", body: str = "") -> Exchange:
    """Send a GET, or a POST if there is a body."""
    path, _, query = target.partition("?")
    headers = {"host": "10.0.0.1", "sec-fetch-site": "same-origin", "cookie": cookie, "content-type": kind}
    status = received = sent = 0

    async def receive() -> dict[str, Any]:
        nonlocal received
        piece = body[received : received + PIECE].encode()
        received += len(piece)
        return {"type": "http.request", "body": piece, "more_body": received < len(body)}

    async def send(message: Any) -> None:
        nonlocal status, sent
        status = message.get("status", status)
        sent += len(message.get("body", b"")) + sum(len(value) for _, value in message.get("headers", ()))

    scope = {"type": "http", "method": "POST" if body else "GET", "scheme": "https", "client": ("10.0.0.9", 1)}
    place = {"path": path, "raw_path": path.encode(), "query_string": query.encode()}
    await app({**scope, **place, "headers": [(n.encode(), v.encode()) for n, v in headers.items()]}, receive, send)
    return Exchange(status, received, sent)


def hostile_requests(route: Route) -> Iterator[tuple[str, ...]]:
    for name in ("a", "/".join([QUOTES[:120]] * 30), QUOTES) if "{" in route.path else ("",):
        path = re.sub("{.*?}", name, route.path)
        yield (path,)
        yield from ((f"{path}?{field}={QUOTES}",) for field in ("next", "once") if not name)
        if "POST" in (route.methods or ()):
            yield from ((f"{path}?new", *body) for body in BODIES)


@pytest.mark.parametrize(
    ("cookie", "is_running"),
    [("", True), pytest.param(f"{COOKIE}=removed:0:x", True, marks=pytest.mark.full), (f"{COOKIE}=admin:0:x", False)],
    ids=["no session", "wrong session", "no daemon"],
)
async def test_every_route_costs_little(serve: Callable[..., ServedNode], cookie: str, is_running: bool) -> None:
    node = serve(users=FakeUsers())
    if not is_running:
        node.stop()
    async with AsyncClient(node.path) as service:
        routes = make_routes(service)
        app = make_app(routes, lambda _: False)
        for target, *content in (
            one for route in routes if isinstance(route, Route) for one in hostile_requests(route)
        ):
            status, received, sent = await request(app, target, cookie, *content)
            assert status != 500 and received <= MAX_BODY + PIECE and sent < MAX_ANSWER, (target[:30], received, sent)


@pytest.mark.parametrize(
    ("target", "cookie"), [("/?" + "a" * MAX_HEAD, ""), ("/", "a" * MAX_HEAD)], ids=["url", "head"]
)
async def test_a_long_head_is_refused(target: str, cookie: str) -> None:
    """The HTTP parser's own limit does not apply to a head that arrives in one piece."""
    assert (await request(make_app([], lambda _: False), target, cookie)).status == 400
