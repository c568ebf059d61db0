"""Hides the notice about a configuration change's outcome once the user dismisses it or starts another change."""

from __future__ import annotations

from starlette.requests import Request
from starlette.responses import RedirectResponse, Response

from clusterd.control.responses.status import Status
from clusterd.web.pages.login import local_path
from clusterd.web.requests import read_form

_SHOWN = 900  # seconds for which templates/trial.html shows an outcome


async def close(request: Request) -> Response:
    """Dismiss the notice about a configuration change, and redirect back to the previous page."""
    fields = await read_form(request)
    response = RedirectResponse(local_path(fields.get("next", "")), 303)
    _hide(response, fields.get("time", ""))
    return response


def hide_last(response: Response, status: Status) -> None:
    """Hide the outcome of the latest configuration change. The outcomes of later changes are still shown."""
    if last := status["cluster"]["last_trial"]:
        _hide(response, str(last["time"]))


def _hide(response: Response, time: str) -> None:
    known = time if time.replace(".", "", 1).isdecimal() and time.isascii() else ""
    response.set_cookie("outcome", known[:32], max_age=_SHOWN, secure=True, httponly=True, samesite="lax")
