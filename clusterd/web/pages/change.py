"""Shows dialogs, previews their effects and runs their commands."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from starlette.requests import Request
from starlette.responses import RedirectResponse, Response

from clusterd.client import AsyncClient, ClientError, NotFound
from clusterd.control.responses.status import Status
from clusterd.web.callers import COOKIE, credential_of
from clusterd.web.commands import Caller, Commands
from clusterd.web.dialogs.dialog import Build, Choice, Dialog
from clusterd.web.measurements import Measurements, NetworkQuality, Targets
from clusterd.web.pages.outcome import hide_last
from clusterd.web.render import render
from clusterd.web.requests import address_of, read_form, while_connected


async def caller_of(request: Request, cluster: AsyncClient) -> Caller:
    """Return the request's user as a Caller, on whose behalf commands can run."""
    return Caller((await cluster.connect()).user, credential_of(request), address_of(request))


_RANKS = {"good": 0, "usable": 1, None: 2, "bad": 3}  # None: not measured yet


def _choose_best(dialog: Dialog, qualities: Mapping[Targets, NetworkQuality]) -> Dialog:
    """Return the dialog with the network preselected that has the best measured quality. In a tie, the first wins."""

    def rank(choice: Choice) -> int:
        quality = qualities.get(choice.targets)
        return _RANKS[quality.level if quality else None]

    fields = []
    for field in dialog.fields:
        measured = [choice for choice in field.choices if choice.targets]
        fields.append(replace(field, value=min(measured, key=rank).value) if measured else field)
    return replace(dialog, fields=tuple(fields))


class ChangePages:
    """Answers requests for dialogs and for the output of their commands.

    dialogs: the function that builds each dialog, by dialog name.
    """

    def __init__(self, commands: Commands, measurements: Measurements, dialogs: Mapping[str, Build]) -> None:
        self._commands = commands
        self._measurements = measurements
        self._dialogs = dialogs

    async def load_dialog(self, request: Request, cluster: AsyncClient, status: Status) -> Mapping[str, Any] | Response:
        build = self._dialogs.get(request.path_params["name"])
        if build is None:
            raise NotFound("there is no such dialog")
        submitted = request.method == "POST"
        form = await read_form(request) if submitted else dict(request.query_params)
        built = await build(request, cluster, status)
        qualities = await self._measure(built)
        dialog = _choose_best(built, qualities).filled(form, submitted)
        caller = await caller_of(request, cluster)
        if submitted and "run" in form and dialog.may_run:
            (await cluster.connect()).check_change({})
            if dialog.reveals:
                return await self._reveal(request, status, caller, dialog)
            form_address = dialog.address(request.url.path, request.query_params)
            about = {"title": dialog.title, "back": dialog.back, "form": form_address}
            # With an id, the command would report the refusal of a read-only node as an unknown outcome.
            ident = await cluster.new_operation_id() if dialog.repeatable and status["store"]["writable"] else ""
            order = dialog.order(dry_run=False, operation_id=ident)
            command = self._commands.start(caller, order, dialog.line, about=about, unlimited=dialog.unlimited)
            response = RedirectResponse(f"/commands/{command.id}", 303)
            hide_last(response, status)
            return response
        # An open page refreshes its other parts with GET requests, which do not contain what the user has typed.
        refreshed = "x-parts" in request.headers and not submitted
        preview = None
        may_change = "write" in (await cluster.connect()).may  # other users would only see that it is denied
        if dialog.previews and dialog.is_complete and may_change and not refreshed:
            preview = await while_connected(request, self._commands.run(caller, dialog.order(dry_run=True)))
        return {
            "dialog": dialog,
            "error": None,
            "preview": preview,
            "refreshed": refreshed,
            "qualities": qualities,
        }

    async def _reveal(
        self, request: Request, status: Status, caller: Caller, dialog: Dialog
    ) -> Mapping[str, Any] | Response:
        """Run a command that creates a secret, and show the secret. If it fails, show the form with the reason."""
        try:
            answer = await self._commands.ask(caller, dialog.order(dry_run=False))
        except ClientError as error:
            return {"dialog": dialog, "error": error, "preview": None, "refreshed": False, "qualities": {}}
        shown = {"dialog": dialog, "secret": answer[dialog.reveals], "status": status, "user": caller.name}
        return render(request, "secret.html", {**shown, "may_change": True})

    async def _measure(self, dialog: Dialog) -> Mapping[Targets, NetworkQuality]:
        """Return the measured quality of the networks from which the user can choose."""
        choices = [choice for field in dialog.fields for choice in field.choices]
        return await self._measurements.read([choice.targets for choice in choices if choice.targets])

    def show_last_command(self, request: Request) -> Response | None:
        """Show a command's output to the browser that started it, even if the command has logged the user out."""
        command = self._commands.find_last(request.path_params["id"], request.cookies.get(COOKIE, ""))
        if command is None or "x-parts" in request.headers:  # an open page loads itself again
            return None
        response = render(request, "last_command.html", {"command": command, "status": None})
        if command.status is None:
            response.headers["refresh"] = "1"
        return response

    async def load_command(self, request: Request, cluster: AsyncClient, _: Status) -> Mapping[str, Any] | Response:
        """Show a command's output. On POST, retry a command whose outcome is unknown, with the same operation id."""
        caller = await caller_of(request, cluster)
        command = self._commands.find(request.path_params["id"], caller.name)
        if request.method == "POST" and command.again and command.may_have_happened:
            command = self._commands.start(caller, command.again, command.line, about=command.about, asked=True)
            return RedirectResponse(f"/commands/{command.id}", 303)
        return {"command": command}
