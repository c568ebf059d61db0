"""The login page: by password, or by a one-time link from `clusterctl web`."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Collection, Mapping

from starlette.requests import Request
from starlette.responses import RedirectResponse, Response

from clusterd.client import AsyncClient, ClientError, Denied, Failed
from clusterd.control.requests.base import MAX_CODE
from clusterd.web.callers import COOKIE, end_session, start_session
from clusterd.web.commands import LAST_SECONDS, Commands
from clusterd.web.render import THEMES, render
from clusterd.web.requests import MAX_REPEATED, address_of, read_form

_YEAR = 365 * 86400


async def set_theme(request: Request) -> Response:
    """Store the chosen color theme in a cookie, and redirect back to the previous page."""
    fields = await read_form(request)
    response = RedirectResponse(local_path(fields.get("next", "")), 303)
    theme = fields.get("theme", "")
    response.set_cookie(
        "theme", theme if theme in THEMES else "", max_age=_YEAR, secure=True, httponly=True, samesite="lax"
    )
    return response


class LoginPage:
    """Logs users in and out.

    service:    a client with the permissions of the web service.
    commands:   the commands of the users.
    read_names: returns the names of the cluster and the node.
    """

    def __init__(
        self, service: AsyncClient, commands: Commands, read_names: Callable[[], Awaitable[dict[str, str]]]
    ) -> None:
        self._service = service
        self._commands = commands
        self._ending: set[asyncio.Task[None]] = set()
        self._read_names = read_names

    async def show(self, request: Request) -> Response:
        query = request.query_params
        return await self._form(request, query.get("once", "")[:MAX_REPEATED], query.get("next", "/"))

    async def log_in(self, request: Request) -> Response:
        """Log a user in with the submitted form.

        One-time links are redeemed through this form too. Otherwise, a program that previews a link would use it up.
        """
        fields: Mapping[str, str] = {}
        try:
            fields = await read_form(request)
            once = fields.get("once", "")
            user, secret = ("", once) if once else (fields.get("user", ""), fields.get("password", ""))
            code = fields.get("code", "").strip()[:MAX_CODE]
            session = await self._service.log_in(address_of(request), user[:32], secret[:512], code)
        except ClientError as error:
            return await self._form(request, "", fields.get("next", "/"), error, fields.get("user", ""))
        response = RedirectResponse(local_path(fields.get("next", "")), 303)
        start_session(response, session["ticket"])
        return response

    async def log_out(self, request: Request) -> Response:
        """End the session on all nodes. If that fails, still delete the browser's ticket, and show the error.

        A running command cannot finish without a valid session. If one is running, the session therefore stays valid
        for up to LAST_SECONDS.
        """
        response: Response = RedirectResponse("/login", 303)
        ticket = request.cookies.get(COOKIE, "")
        try:
            if running := self._commands.running_in(ticket):
                task = asyncio.create_task(self._end_after(running, ticket, address_of(request)))
                self._ending.add(task)
                task.add_done_callback(self._ending.discard)
            elif ticket:
                await self._service.end_session(ticket, address_of(request))
        except ClientError as error:
            text = "this browser is logged out, but the session could not be ended and expires within two hours"
            response = await self._form(request, "", "/", Failed(f"{text}: {error.message}"))
        end_session(response)
        return response

    async def _end_after(self, running: Collection[asyncio.Task[None]], ticket: str, address: str) -> None:
        await asyncio.wait(running, timeout=LAST_SECONDS)
        with contextlib.suppress(ClientError):  # then it expires
            await self._service.end_session(ticket, address)

    async def _form(
        self, request: Request, once: str, wanted: str, error: ClientError | None = None, user: str = ""
    ) -> Response:
        names = {"cluster": "", "node": ""}
        try:
            names = await self._read_names()
        except ClientError as problem:
            error = error or problem
        data = {**names, "once": once, "next": local_path(wanted), "error": error, "user": user[:32] or "admin"}
        return render(request, "login.html", data, 403 if isinstance(error, Denied) else 200)


def local_path(path: str) -> str:
    """Return `path` if it is on this website, otherwise "/". A path such as `//host` would lead to another website."""
    is_ours = path.startswith("/") and not path.startswith(("//", "/\\"))
    return path if is_ours and len(path) <= MAX_REPEATED else "/"
