"""Checks this node with `clusterctl doctor`, and shows the findings.

The web service is not root, so some checks are skipped. Another node must be checked on its own page.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from starlette.requests import Request
from starlette.responses import RedirectResponse, Response

from clusterd.client import AsyncClient, NotFound
from clusterd.control.responses.status import Status
from clusterd.health.problems import CHECK_TITLES
from clusterd.web.commands import Commands, caller_of
from clusterd.web.worker.messages import Order

_ORDER = {"problem": 0, "warning": 1, "ok": 2}


class CheckPages:
    """Serves the pages that run `clusterctl doctor` on this node and show its findings."""

    def __init__(self, commands: Commands) -> None:
        self._commands = commands

    async def start(self, request: Request, cluster: AsyncClient, _: Status) -> Response:
        (await cluster.connect()).check_change({})
        caller = await caller_of(request, cluster)
        command = await self._commands.start(caller, Order("doctor"), "clusterctl doctor")
        return RedirectResponse(f"/checks/{command.id}", 303)

    async def load(self, request: Request, cluster: AsyncClient, _: Status) -> Mapping[str, Any]:
        """Return the template variables with the findings of `clusterctl doctor`, worst first.

        The findings are None while the checks are still running.
        """
        command = self._commands.find(request.path_params["id"], await caller_of(request, cluster))
        if command is None or command.about:
            raise NotFound("these findings are no longer available", "check the node again")
        if command.status is None:
            return {"command": command, "found": None, "skipped": {}}
        answer = command.read_result().get("checks", [])
        checks = [{**one, "name": CHECK_TITLES.get(one["name"], one["name"])} for one in answer]
        found = sorted((one for one in checks if one["state"]), key=lambda one: _ORDER.get(one["state"], 0))
        return {"command": command, "found": found, "skipped": _group_skipped(checks)}


def _group_skipped(checks: Sequence[Mapping[str, Any]]) -> dict[str, list[str]]:
    """Return the names of the skipped checks, grouped by the reason for skipping them."""
    groups: dict[str, list[str]] = {}
    for one in checks:
        if one["state"] is None:
            groups.setdefault(one["skipped"], []).append(one["name"])
    return groups
