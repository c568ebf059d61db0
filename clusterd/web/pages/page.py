"""Defines what all pages share: the login check, the cluster status bar and the error pages.

Every page works without quorum. If the daemon does not respond, the page shows an error.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Awaitable, Callable, Mapping
from typing import Any
from urllib.parse import quote

from starlette.requests import Request
from starlette.responses import PlainTextResponse, RedirectResponse, Response

from clusterd.admin.cluster.status import read_full_status
from clusterd.auth.sessions import Ticket
from clusterd.client import AsyncClient, ClientError, Denied
from clusterd.control.responses.status import Status
from clusterd.web.callers import COOKIE, Callers, start_session
from clusterd.web.joining import HTTP_STATUS
from clusterd.web.pages.login import local_path
from clusterd.web.render import render
from clusterd.web.requests import MAX_REPEATED

Load = Callable[[Request, AsyncClient, Status], Awaitable[Mapping[str, Any] | Response]]
"""Returns the variables of a page's template, or another response such as a redirection.

The client has the permissions of the page's user."""
Keep = Callable[[Request, ClientError], Awaitable[Mapping[str, Any]]]
"""Returns the variables of a page's template if a submitted form has failed, so that nothing that was typed is lost."""
LoggedOut = Callable[[Request], Response | None]
"""Returns what a user whose session has ended can still see, or None."""
RENEW_AFTER = 15.0
"""Age in seconds at which a session ticket is replaced, so that a session in use does not end."""


class Page:
    """Answers requests for one page.

    service:    a daemon client with the permissions of the web service.
    template:   a file in clusterd/web/templates.
    keep:       a function that returns the template variables to redisplay a form after a failed submission. Without
                it, an error page is shown.
    logged_out: a function that returns the response for a user without a session. Without it, such users are sent to
                the login page.
    """

    def __init__(
        self,
        callers: Callers,
        service: AsyncClient,
        template: str,
        load: Load,
        keep: Keep | None = None,
        logged_out: LoggedOut | None = None,
    ) -> None:
        self._callers = callers
        self._service = service
        self._template = template
        self._load = load
        self._keep = keep
        self._logged_out = logged_out

    async def show(self, request: Request) -> Response:
        user = ""
        try:
            async with self._callers.client_for(request) as cluster:
                hello = await cluster.connect()
                user = hello.user
                status = await read_full_status(cluster)
                data = await self._load(request, cluster, status)
        except ClientError as error:
            return await self._explain(request, error, user)
        if isinstance(data, Response):
            return data
        variables = {"status": status, "user": user, "may_change": "write" in hello.may, **data}
        response = render(request, self._template, variables)
        await self._renew_session(request, response)
        return response

    async def _explain(self, request: Request, error: ClientError, user: str) -> Response:
        """Return the response to a failed request.

        user: the user's name, or "" if the daemon has rejected the credential or could not be asked.
        """
        code, frame = HTTP_STATUS.get(error.code, 500), {"status": None, "user": "", "may_change": True}
        if not user and len(str(request.url)) > MAX_REPEATED:
            return (
                _log_in_first(request, error) if isinstance(error, Denied) else PlainTextResponse(error.message, code)
            )
        if self._keep is not None and request.method == "POST":
            with contextlib.suppress(ClientError):  # the form is not valid
                return render(request, self._template, {**frame, **await self._keep(request, error)}, code)
        if isinstance(error, Denied):
            if self._logged_out and (last := self._logged_out(request)):  # the session may also end during the request
                return last
            if not user:
                return _log_in_first(request, error)
        return render(request, "error.html", {**frame, "error": error}, code)

    async def _renew_session(self, request: Request, response: Response) -> None:
        ticket = Ticket.parse(request.cookies.get(COOKIE, ""))
        if ticket is not None and time.time() - ticket.issued > RENEW_AFTER:
            with contextlib.suppress(ClientError):  # the user may have been identified by an API token instead
                renewed = await self._service.renew_session(request.cookies[COOKIE])
                start_session(response, renewed["ticket"])


def _log_in_first(request: Request, error: Denied) -> Response:
    """Send the browser to the login page, and from there back to this page."""
    if "x-parts" in request.headers:  # an open page, whose script then loads the login page
        return PlainTextResponse(error.message, 401)
    wanted = local_path(request.url.path + (f"?{request.url.query}" if request.url.query else ""))
    return RedirectResponse("/login" if wanted == "/" else f"/login?next={quote(wanted)}", 303)
