"""Restricts the setup page to the first browser that sends the secret of the one-time link."""

from __future__ import annotations

import hmac
import secrets
import time

from starlette.requests import Request
from starlette.responses import Response

from clusterd.auth.rate_limit import Attempts
from clusterd.client import Denied
from clusterd.web.requests import address_of

COOKIE = "__Host-clusterd-setup"
"""Differs from the web interface's own cookie, because browsers send cookies to all ports of a host."""
AGAIN = "press Ctrl-C on the terminal and run `clusterctl web` again"


class OneTimeLink:
    """Holds the secret of the setup page's one-time link, and the session of the browser that has used the link."""

    def __init__(self, secret: str) -> None:
        self._secret, self._session = secret, ""
        self._wrong = Attempts()

    def open(self, request: Request, secret: str, response: Response) -> None:
        """Check the link's secret, and set the session cookie on `response`. Raises Denied."""
        address, now = address_of(request), time.monotonic()
        if self._wrong.wait(address, now):
            raise Denied("too many invalid links were opened from this address", "wait a minute")
        if not hmac.compare_digest(secret.encode(), self._secret.encode()):
            self._wrong.failed(address, now)
            raise Denied("this link is not valid", AGAIN)
        if self._session:
            raise Denied("this link was already used by another browser", AGAIN)
        self._session = secrets.token_urlsafe(24)
        response.set_cookie(COOKIE, self._session, path="/", secure=True, httponly=True, samesite="strict")

    def is_open_in(self, request: Request) -> bool:
        """Return True if the request comes from the browser that has used the link."""
        given = request.cookies.get(COOKIE, "")
        return bool(self._session) and hmac.compare_digest(given.encode(), self._session.encode())

    def close(self, response: Response) -> None:
        """End the session."""
        self._session = secrets.token_urlsafe(24)
        response.delete_cookie(COOKIE, path="/", secure=True, httponly=True, samesite="strict")
