"""The page on which users enable or remove their own second factor."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

import segno
from markupsafe import Markup
from starlette.requests import Request
from starlette.responses import RedirectResponse, Response

from clusterd.client import AsyncClient, ClientError
from clusterd.control.requests.base import MAX_CODE, MAX_SECRET
from clusterd.control.requests.logins import TOTP_KEY
from clusterd.control.responses.status import Status
from clusterd.web.callers import COOKIE, start_session
from clusterd.web.requests import address_of, read_form


class AccountPage:
    """Serves the page on which users manage their second factor.

    service: a daemon client with the permissions of the web service.
    """

    def __init__(self, service: AsyncClient) -> None:
        self._service = service

    async def load(self, request: Request, _: AsyncClient, status: Status) -> Mapping[str, Any] | Response:
        """Show whether the user has a second factor, or apply the submitted form.

        A new TOTP key is kept only in the form until the user has confirmed it with a code.
        """
        ticket = request.cookies.get(COOKIE, "")[:MAX_SECRET]
        session, key, error = await self._service.renew_session(ticket), "", None
        if request.method == "POST":
            form = await read_form(request)
            key = form.get("key", "") if re.fullmatch(TOTP_KEY, form.get("key", "")) else ""
            secret, code = form.get("password", "")[:MAX_SECRET], form.get("code", "").strip()[:MAX_CODE]
            try:
                session = await self._service.change_totp(address_of(request), ticket, secret, code, key)
            except ClientError as problem:
                error = problem
            else:
                response = RedirectResponse("/account", 303)
                start_session(response, session["ticket"])
                return response
        if session.get("totp"):
            return {"enabled": True, "error": error}
        from clusterd.auth import totp  # only this page needs the 8 MB of cryptography

        factor = totp.Factor(key) if key else totp.new_factor()
        uri = factor.format_uri(session["user"], status["cluster"]["name"])
        picture = segno.make(uri, micro=False).svg_inline(scale=4, dark="#000", light="#fff")
        return {"enabled": False, "error": error, "key": factor.key, "uri": uri, "picture": Markup(picture)}
