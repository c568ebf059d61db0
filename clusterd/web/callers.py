"""Connects to the daemon with the credential from an HTTP request, so that the daemon can authorize the request.

Browsers send a session ticket as a cookie. Programs send an API token in the header Authorization: `Bearer NAME:SECRET`
or, if they were written for Proxmox VE, `PVEAPIToken=USER!NAME=SECRET`. The user is ignored.
"""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Callable

from starlette.requests import HTTPConnection
from starlette.responses import Response

from clusterd.client import AsyncClient, Denied
from clusterd.web.requests import address_of
from clusterd.web.revocation import wait_until_revoked

COOKIE = "__Host-clusterd"
"""Browsers accept a cookie with this prefix only from an HTTPS server, and send it back only to that server."""
SESSION = 7200
"""Seconds after which browsers forget the cookie. The daemon limits the session itself."""


class NotLoggedIn(Denied):
    """Raised for a request without a credential."""

    def __init__(self) -> None:
        super().__init__("this request contains no session or API token", "log in first")


def token_of(request: HTTPConnection) -> str:
    """Return the API token from the Authorization header, or "". Ignore other schemes, which browsers may send."""
    header = request.headers.get("authorization", "")
    scheme, _, token = header.partition(" ")
    if scheme.lower() == "bearer":
        return token.strip()
    return header.partition("!")[2].replace("=", ":", 1) if header.startswith("PVEAPIToken=") else ""


def credential_of(request: HTTPConnection) -> str:
    """Return the request's API token or session ticket. Raises NotLoggedIn if it has neither."""
    credential = token_of(request) or request.cookies.get(COOKIE, "")
    if not credential:
        raise NotLoggedIn
    return credential


class Callers:
    """Opens connections to the daemon on behalf of the users who send HTTP requests.

    path:        the path of the daemon's socket.
    on_admitted: called with the address of a user who has sent a valid credential.
    """

    def __init__(self, path: str, on_admitted: Callable[[str], None]) -> None:
        self.path = path
        self._on_admitted = on_admitted

    @contextlib.asynccontextmanager
    async def client_for(self, request: HTTPConnection) -> AsyncIterator[AsyncClient]:
        """Connect to the daemon with the permissions of the request's user.

        Raises NotLoggedIn if the request has no credential, and ClientError if the connection fails or is denied.
        """
        credential, address = credential_of(request), address_of(request)
        async with AsyncClient(self.path, name="clusterd-web", credential=credential, origin=address) as client:
            await client.connect()
            self._on_admitted(address)
            yield client

    async def wait_until_revoked(self, request: HTTPConnection, permission: str, timeout: float | None = None) -> bool:
        """Wait until the request's user loses `permission`. See `revocation.wait_until_revoked`."""
        return await wait_until_revoked(self.path, credential_of(request), permission, timeout)


def start_session(response: Response, ticket: str) -> None:
    """Store a session ticket in the browser. Other websites cannot use it, and scripts cannot read it."""
    response.set_cookie(COOKIE, ticket, max_age=SESSION, path="/", secure=True, httponly=True, samesite="strict")


def end_session(response: Response) -> None:
    response.delete_cookie(COOKIE, path="/", secure=True, httponly=True, samesite="strict")
