"""The page Tasks, which lists the recent tasks of all nodes, and the page of each task."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from starlette.requests import Request
from starlette.responses import RedirectResponse, Response

from clusterd.client import AsyncClient, NotFound
from clusterd.control.responses.status import Status
from clusterd.web.callers import COOKIE
from clusterd.web.commands import LAST_SHOWN, Command, Commands, caller_of
from clusterd.web.render import render
from clusterd.web.worker.messages import Line

SHOWN = 100
"""Number of tasks in the list."""
_KEY_COOKIE = "__Secure-clusterd-task"
_ID = re.compile("[1-9][0-9]{0,9}-[0-9a-f]{12}")


def redirect_to(task: Command) -> Response:
    """Send the browser that has started a task to the task's page."""
    path = f"/tasks/{task.id}"
    response = RedirectResponse(path, 303)
    response.set_cookie(
        _KEY_COOKIE, task.browser_key, int(LAST_SHOWN), path=path, secure=True, httponly=True, samesite="strict"
    )
    return response


async def load_list(_: Request, cluster: AsyncClient, __: Status) -> Mapping[str, Any]:
    return {"tasks": (await cluster.tasks(SHOWN))["tasks"]}


class TaskPage:
    """Shows a task. The user who has started it from a dialog also gets the ways back to that dialog."""

    def __init__(self, commands: Commands) -> None:
        self._commands = commands

    async def load(self, request: Request, cluster: AsyncClient, _: Status) -> Mapping[str, Any] | Response:
        """On POST, retry a task whose outcome is unknown, with the same operation id."""
        ident = request.path_params["id"]
        if not _ID.fullmatch(ident):
            raise NotFound("there is no such task", "choose one on the Tasks page")

        caller = await caller_of(request, cluster)
        own = self._commands.find(ident, caller)
        if own is None or not own.about:
            task = await cluster.task(ident)
            lines = None if task["log"] is None else [Line(line["kind"], line["text"]) for line in task["log"]]
            return {"command": None, "task": task, "lines": lines, "progress": task["progress"]}

        if request.method == "POST" and own.again and own.may_have_happened:
            (await cluster.connect()).check_change({})
            retry = await self._commands.start(caller, own.again, own.line, about=own.about, asked=True)
            return redirect_to(retry)
        return {"command": own, "task": own.describe(), "lines": own.lines, "progress": own.progress}

    def show_last(self, request: Request) -> Response | None:
        """Show a task to the browser that started it, even if the task has logged the user out."""
        command = self._commands.find_last(request.path_params["id"], request.cookies.get(_KEY_COOKIE, ""))
        has_logged_out = COOKIE not in request.cookies
        if command is None or has_logged_out or "x-parts" in request.headers:  # an open page loads itself again
            return None
        response = render(request, "last_command.html", {"command": command, "status": None})
        if command.status is None:
            response.headers["refresh"] = "1"
        return response
