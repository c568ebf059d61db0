"""The web service reaches the daemon only with the credential of a request, never with its own permissions."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from starlette.requests import HTTPConnection
from starlette.responses import Response

from clusterd.client import Denied
from clusterd.web.callers import COOKIE, Callers, NotLoggedIn, credential_of, end_session, start_session
from tests.clusterd.conftest import ServedNode
from tests.clusterd.web.browser import FakeUsers


def request(**headers: str) -> HTTPConnection:
    encoded = [(name.encode(), value.encode()) for name, value in headers.items()]
    return HTTPConnection({"type": "http", "headers": encoded, "client": ("10.0.0.9", 4000)})


@pytest.mark.parametrize(
    "authorization, credential",
    [
        ("Bearer anna:secret", "anna:secret"),
        ("bearer  anna:secret", "anna:secret"),
        ("PVEAPIToken=root@pam!anna=a!b=c", "anna:a!b=c"),
        ("Basic root!anna=secret", "ticket"),  # added by the browser, for a proxy
        ("", "ticket"),
    ],
)
def test_an_api_token_takes_precedence_over_the_cookie(authorization: str, credential: str):
    assert credential_of(request(authorization=authorization, cookie=f"{COOKIE}=ticket")) == credential


@pytest.mark.parametrize(
    "headers, error",
    [
        ({}, NotLoggedIn),
        ({"authorization": "Bearer ", "cookie": f"{COOKIE}="}, NotLoggedIn),
        ({"authorization": "Bearer nobody:secret"}, Denied),
    ],
)
async def test_a_request_without_a_valid_credential_gets_no_client_and_no_preference(
    serve: Callable[..., ServedNode], headers: dict[str, str], error: type[Denied]
):
    admitted: list[str] = []
    with pytest.raises(error):
        async with Callers(serve(users=FakeUsers()).path, admitted.append).client_for(request(**headers)):
            pass
    assert admitted == []


async def test_a_viewers_client_cannot_write(serve: Callable[..., ServedNode]):
    admitted: list[str] = []
    callers = Callers(serve(users=FakeUsers()).path, admitted.append)
    async with callers.client_for(request(authorization="Bearer anna:secret")) as client:
        with pytest.raises(Denied):
            await client.put("a", b"")
    assert admitted == ["10.0.0.9"]


def test_the_cookie_is_hidden_from_scripts_and_other_websites():
    """Browsers would also ignore the deletion of a `__Host-` cookie without these attributes."""
    started, ended = Response(), Response()
    start_session(started, "ticket")
    end_session(ended)
    for response in (started, ended):
        assert {"HttpOnly", "Secure", "SameSite=strict", "Path=/"} <= set(response.headers["set-cookie"].split("; "))
