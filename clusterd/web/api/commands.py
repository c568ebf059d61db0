"""Serves the offered commands (clusterd/cli/offer.py), each at /api/v1/commands/NOUN/VERB."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from starlette.requests import Request
from starlette.responses import JSONResponse, Response

from clusterd.cli.terminal import Terminal
from clusterd.client import UsageError
from clusterd.web.api.arguments import read_query, refuse_key
from clusterd.web.api.body import Body
from clusterd.web.api.gateway import Gateway
from clusterd.web.api.refusals import HEADERS
from clusterd.web.api.version import BASE
from clusterd.web.commands import Commands, caller_of
from clusterd.web.offered.command_line import format_line, parse_values
from clusterd.web.offered.json_values import from_json, from_query
from clusterd.web.offered.table import Offered, api_commands
from clusterd.web.requests import while_connected
from clusterd.web.worker.messages import Order


def path_of(offered: Offered) -> str:
    """Return a command's path below BASE."""
    return "/commands/" + offered.words.replace(" ", "/")


def method_of(offered: Offered) -> str:
    return "POST" if offered.offer.kind == "task" else "GET"


def find_command(path: str) -> Offered | None:
    """Return the command at a path below BASE, or None."""
    return next((offered for offered in api_commands().values() if path_of(offered) == path), None)


class _View(Terminal):
    """The Terminal of a command that runs inside the web service. It only keeps the command's answer."""

    is_remote = True
    result: Mapping[str, Any] = {}

    def print_answer(self, answer: Mapping[str, Any], human: Any) -> None:
        self.result = answer

    def write(self, text: str | bytes) -> None:
        """Discard the text."""


async def call(request: Request, cluster: Gateway, offered: Offered, body: Body, commands: Commands) -> Response:
    """Answer a request for a command. Raises ClientError and Refusal."""
    kind = offered.offer.kind
    if kind != "view":
        (await cluster.connect()).check_change({})  # before the body is read
    refuse_key(request)

    query = read_query(request)
    if kind != "task":
        given = from_query(offered, query)
    elif query:
        raise UsageError("this operation has no query parameters: send its arguments as JSON")
    else:
        given = from_json(offered, await body.read_object())
    view = _View()
    values = parse_values(offered, given, view).params

    if kind == "view":
        await offered.command.run_async(view, cluster, values)
        return JSONResponse(view.result, headers=HEADERS)

    caller = await caller_of(request, cluster)
    order = Order(offered.words, given)
    if kind == "query":
        await body.discard()  # `while_connected` would take its messages, and an error response would wait for them
        return JSONResponse(await while_connected(request, commands.ask(caller, order)), headers=HEADERS)

    line = format_line(offered, given)
    task = await commands.start(caller, order, line, is_long=offered.offer.is_long, guest=values.get("vmid"))
    address = f"{BASE}/tasks/{task.id}"
    return JSONResponse({"id": task.id, "address": address}, 202, {**HEADERS, "location": address})
