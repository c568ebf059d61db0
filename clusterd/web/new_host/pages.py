"""The setup page's routes: create a cluster, or check and join one, and then continue in the cluster's web interface.

Only one browser can use them (one_time_link.py), and only one command runs at a time.
"""

from __future__ import annotations

import asyncio
import shlex
import time
from collections.abc import Awaitable, Callable, Mapping
from typing import Any
from urllib.parse import urlencode

from starlette.requests import Request
from starlette.responses import PlainTextResponse, RedirectResponse, Response
from starlette.routing import BaseRoute, Route

from clusterd.client import ClientError, UsageError
from clusterd.host import proxmox
from clusterd.web.changes import Changes, stream
from clusterd.web.commands import Command
from clusterd.web.new_host.forms import read_create, read_join
from clusterd.web.new_host.host_requests import Create, Join, ListNetworks
from clusterd.web.new_host.one_time_link import OneTimeLink
from clusterd.web.new_host.root_process import RootProcess
from clusterd.web.pages.login import set_theme
from clusterd.web.render import render
from clusterd.web.requests import MAX_REPEATED, read_form
from clusterd.web.worker.messages import Line
from transport.io.failures import log_failure
from transport.link.events import format_address

_MEASURED = 30.0
"""Seconds for which the measured networks are shown before they are measured again."""
Show = Callable[[Request], Awaitable[Response]]


class SetupPages:
    """Answers the requests of a browser.

    host:    this host's name.
    root:    runs the commands.
    changes: notified when a command has printed something.
    stop:    ends the page. It is set here when the user has left for the cluster's web interface.
    """

    def __init__(self, host: str, link: OneTimeLink, root: RootProcess, changes: Changes, stop: asyncio.Event) -> None:
        self._host, self._link, self._root, self._changes, self._stop = host, link, root, changes, stop
        self._networks: Mapping[str, Any] = {}
        self._measured_at = float("-inf")
        self._typed: Mapping[str, str] = {}  # the form for joining, without the password
        self._checked: Join | None = None  # the join whose checks the user has seen
        self._command: Command | None = None
        self._result: Mapping[str, Any] = {}
        self._task: asyncio.Task[None] | None = None

    @property
    def routes(self) -> list[BaseRoute]:
        pages: dict[str, tuple[Show, list[str]]] = {
            "/": (self._start, ["GET"]),
            "/create": (self._create, ["GET", "POST"]),
            "/join": (self._join, ["GET", "POST"]),
            "/join/run": (self._run_join, ["POST"]),
            "/progress": (self._progress, ["GET"]),
            "/continue": (self._continue, ["GET"]),
            "/live": (self._live, ["GET"]),
        }
        return [
            Route("/login", self._open, methods=["GET", "POST"]),
            Route("/theme", set_theme, methods=["POST"]),
            *(Route(path, self._protect(show), methods=methods) for path, (show, methods) in pages.items()),
        ]

    def _protect(self, show: Show) -> Show:
        """Wrap a page handler so that it serves only the browser that has used the one-time link."""

        async def respond(request: Request) -> Response:
            if not self._link.is_open_in(request):
                if "x-parts" in request.headers:
                    return PlainTextResponse("the session has ended", 401)
                return RedirectResponse("/login", 303)
            if self._command is not None and self._command.status in (None, 0) and request.url.path in _BEFORE:
                return RedirectResponse("/progress", 303)
            return await show(request)

        return respond

    def _render(self, request: Request, template: str, **data: Any) -> Response:
        return render(request, f"setup_{template}.html", {"status": None, "host": self._host, "error": None, **data})

    # -- pages -----------------------------------------------------------------------------------------------

    async def _open(self, request: Request) -> Response:
        """Redeem the one-time link when the user clicks to confirm.

        Merely fetching the link does not use it up, because some programs fetch links to show previews.
        """
        if self._link.is_open_in(request):
            return RedirectResponse("/", 303)
        once = request.query_params.get("once", "")[:MAX_REPEATED]
        if request.method == "GET":
            return self._render(request, "open", once=once)
        response = RedirectResponse("/", 303)
        try:
            self._link.open(request, (await read_form(request)).get("once", ""), response)
        except ClientError as error:
            return self._render(request, "open", once="", error=error)
        return response

    async def _start(self, request: Request) -> Response:
        return self._render(request, "start")

    async def _create(self, request: Request) -> Response:
        networks = await self._measure()
        form = await read_form(request) if request.method == "POST" else {f"link {networks['default']}": "0"}
        error, preview, line = None, Command("root", "", {}), "clusterctl create NAME"
        if form.get("name"):
            try:
                wanted = read_create(form, dry_run="run" not in form)
                line = shlex.join(("clusterctl", *wanted.shown_words()))
                if not wanted.dry_run:
                    return self._start_command(wanted, "Create a cluster", "/create")
                preview = await self._check(wanted)
            except ClientError as problem:
                error = problem
        data = {"form": form, "networks": networks, "preview": preview, "line": line, "error": error}
        return self._render(request, "create", **data)

    async def _join(self, request: Request) -> Response:
        networks, checks, error = await self._measure(), None, None
        if request.method == "POST":
            form = await read_form(request)
            self._typed = {name: value for name, value in form.items() if name not in ("password", "code")}
            self._checked = None
            try:
                wanted = read_join(form)
                checks = await self._check(wanted)
                if checks.status == 0:
                    self._checked = wanted.model_copy(update={"dry_run": False})
                    return self._render(request, "checks", checks=checks)
            except ClientError as problem:
                error = problem
        return self._render(request, "join", form=self._typed, networks=networks, checks=checks, error=error)

    async def _run_join(self, _: Request) -> Response:
        if self._checked is None:
            return RedirectResponse("/join", 303)
        return self._start_command(self._checked, "Join a cluster", "/join")

    async def _progress(self, request: Request) -> Response:
        if self._command is None:
            return RedirectResponse("/", 303)
        return self._render(request, "progress", command=self._command, result=self._result)

    async def _continue(self, request: Request) -> Response:
        """Redirect the browser to the cluster's web interface on this host, and shut down the setup page."""
        if not self._result:
            return RedirectResponse("/progress", 303)
        host = request.url.hostname or ""
        once = {"once": self._result["once"], "next": "/nodes"} if self._result["once"] else {}
        origin = f"https://{format_address((host, proxmox.web_port()))}"
        response = RedirectResponse(f"{origin}/login?{urlencode(once)}" if once else f"{origin}/", 303)
        self._link.close(response)
        self._stop.set()
        return response

    async def _live(self, request: Request) -> Response:
        return stream(self._changes, self._stop.wait)

    # -- commands --------------------------------------------------------------------------------------------

    async def _measure(self) -> Mapping[str, Any]:
        """Return this host's networks and the clusters on them. Raises Failed."""
        if time.monotonic() - self._measured_at > _MEASURED:
            self._networks = await self._root.send(ListNetworks())
            self._measured_at = time.monotonic()
        return self._networks

    async def _check(self, request: Create | Join) -> Command:
        """Run a command with --dry-run, and return its `Command` object once it has ended."""
        command = _describe(request, {})
        command.status = (await self._root.send(request, _collect(command)))["status"]
        return command

    def _start_command(self, request: Create | Join, title: str, back: str) -> Response:
        """Start a command, and show its output."""
        if self._command is not None and self._command.status is None:
            raise UsageError("another command is still running")
        self._command = _describe(request, {"title": title, "back": back})
        self._task = log_failure(asyncio.create_task(self._run(self._command, request)))
        return RedirectResponse("/progress", 303)

    async def _run(self, command: Command, request: Create | Join) -> None:
        collect = _collect(command)

        async def on_output(text: str) -> None:
            await collect(text)
            await self._changes.notify()

        status = 1
        try:
            answer = await self._root.send(request, on_output)
            status = answer["status"]
            self._result = answer if status == 0 else {}
        except ClientError as error:
            command.lines.append(Line("error", error.message))
        command.status = status
        await self._changes.notify()


_BEFORE = ("/", "/create", "/join", "/join/run")
"""The pages that lead to a command. While it runs, and once it has succeeded, they lead to its output."""


def _describe(request: Create | Join, about: Mapping[str, str]) -> Command:
    return Command("root", shlex.join(("clusterctl", *request.shown_words())), about)


def _collect(command: Command) -> Callable[[str], Awaitable[None]]:
    async def on_output(text: str) -> None:
        command.receive(text.encode())

    return on_output
