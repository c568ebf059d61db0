"""Lists the routes of the pages about nodes: the list, a page for each node, invitations for new hosts, and checks."""

from __future__ import annotations

from starlette.requests import Request
from starlette.responses import RedirectResponse, Response
from starlette.routing import BaseRoute, Route

from clusterd.client import AsyncClient
from clusterd.web.callers import Callers
from clusterd.web.commands import Commands
from clusterd.web.pages import nodes
from clusterd.web.pages.checkup import CheckPages
from clusterd.web.pages.invitation import InvitationPages
from clusterd.web.pages.page import Load, Page


def routes(callers: Callers, service: AsyncClient, commands: Commands) -> list[BaseRoute]:
    inviting, checking = InvitationPages(commands), CheckPages(commands)

    def route(path: str, template: str, load: Load, method: str = "GET") -> Route:
        return Route(path, Page(callers, service, template, load).show, methods=[method])

    return [
        route("/nodes", "nodes.html", nodes.load_list),
        route("/nodes/{name}", "node.html", nodes.load_one),
        route("/invitations", "invitation.html", inviting.create, "POST"),
        route("/invitations/{id}", "invitation.html", inviting.load),
        route("/checks", "checkup.html", checking.start, "POST"),
        route("/checks/{id}", "checkup.html", checking.load),
        Route("/invitations", _show_nodes),
        Route("/checks", _show_nodes),
    ]


def _show_nodes(_: Request) -> Response:
    """Redirect to the node list.

    A browser sends this GET request if the user had to log in again while submitting a form.
    """
    return RedirectResponse("/nodes", 303)
