"""Shows dialogs, previews their effects and runs their commands."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from starlette.requests import Request
from starlette.responses import Response

from clusterd.cli.terminal import Terminal
from clusterd.client import AsyncClient, ClientError, NotFound, UsageError
from clusterd.control.responses.status import Status
from clusterd.web.commands import Caller, Commands, caller_of
from clusterd.web.dialogs.dialog import Build, Choice, Dialog
from clusterd.web.dialogs.plain import find_plain_dialog
from clusterd.web.measurements import Measurements, NetworkQuality, Targets
from clusterd.web.offered.command_line import parse_values
from clusterd.web.pages.outcome import hide_last
from clusterd.web.pages.tasks import redirect_to
from clusterd.web.render import render
from clusterd.web.requests import read_form, while_connected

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


def _show_error(dialog: Dialog, error: ClientError) -> Mapping[str, Any]:
    """Return the template variables for a form that was refused. It keeps what the user has typed."""
    return {"dialog": dialog, "error": error, "preview": None, "refreshed": False, "qualities": {}}


class ChangePages:
    """Answers requests for dialogs.

    dialogs: the function that builds each hand-written dialog, by dialog name.
    """

    def __init__(self, commands: Commands, measurements: Measurements, dialogs: Mapping[str, Build]) -> None:
        self._commands = commands
        self._measurements = measurements
        self._dialogs = dialogs

    async def load_dialog(self, request: Request, cluster: AsyncClient, status: Status) -> Mapping[str, Any] | Response:
        name = request.path_params["name"]
        build = self._dialogs.get(name) or find_plain_dialog(name)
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
            try:
                parse_values(dialog.offered, dialog.order(dry_run=False).values, Terminal())
            except UsageError as error:
                return _show_error(dialog, error)
            if dialog.reveals:
                return await self._reveal(request, status, caller, dialog)
            form_address = dialog.address(request.url.path, request.query_params)
            about = {"title": dialog.title, "back": dialog.back, "form": form_address}
            # With an id, the command would report the refusal of a read-only node as an unknown outcome.
            ident = await cluster.new_operation_id() if dialog.repeatable and status["store"]["writable"] else ""
            order = dialog.order(dry_run=False, operation_id=ident)
            is_long = dialog.offered.offer.is_long
            task = await self._commands.start(
                caller, order, dialog.line, about=about, is_long=is_long, guest=dialog.guest
            )
            response = redirect_to(task)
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
            return _show_error(dialog, error)
        shown = {"dialog": dialog, "secret": answer[dialog.reveals], "status": status, "user": caller.name}
        return render(request, "secret.html", {**shown, "may_change": True})

    async def _measure(self, dialog: Dialog) -> Mapping[Targets, NetworkQuality]:
        """Return the measured quality of the networks from which the user can choose."""
        choices = [choice for field in dialog.fields for choice in field.choices]
        return await self._measurements.read([choice.targets for choice in choices if choice.targets])
