"""Lists all routes of the web service."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route, WebSocketRoute

from clusterd.client import AsyncClient
from clusterd.web.api import reference
from clusterd.web.api.routes import ApiRoute
from clusterd.web.callers import Callers
from clusterd.web.changes import Changes, stream
from clusterd.web.commands import Commands
from clusterd.web.dialogs.table import DIALOGS
from clusterd.web.joining import JoinRoutes
from clusterd.web.measurements import Measurements
from clusterd.web.metrics import routes as metrics
from clusterd.web.pages import change, datacenter, file_routes, history, network, node_routes, outcome, overview, tasks
from clusterd.web.pages.account import AccountPage
from clusterd.web.pages.login import LoginPage, set_theme
from clusterd.web.pages.options import OptionsPage
from clusterd.web.pages.page import Page
from clusterd.web.proxmox import routes as proxmox
from clusterd.web.sections import added_sections
from clusterd.web.terminal.relay import Terminals, load_page


def all_routes(
    path: str, service: AsyncClient, changes: Changes, commands: Commands, on_admitted: Callable[[str], None]
) -> list[BaseRoute]:
    """Return the routes.

    path:        the daemon's socket.
    service:     a client with the permissions of the web service.
    on_admitted: called with the address of a user or joining host that has sent a valid secret.
    """
    callers, joining = Callers(path, on_admitted), JoinRoutes(service, on_admitted)
    login = LoginPage(service, commands, joining.read_names)
    dialogs = DIALOGS | {name: build for section in added_sections() for name, build in section.dialogs.items()}
    added = [(address, *page) for section in added_sections() for address, page in section.pages.items()]
    sockets = [one for section in added_sections() for one in section.sockets.items()]
    changing = change.ChangePages(commands, Measurements(changes.notify), dialogs)
    dialog = Page(callers, service, "dialog.html", changing.load_dialog)
    account = Page(callers, service, "account.html", AccountPage(service).load)
    task_page = tasks.TaskPage(commands)
    task = Page(callers, service, "task.html", task_page.load, logged_out=task_page.show_last)

    async def live(request: Request) -> Response:
        async with callers.client_for(request):
            return stream(changes, partial(callers.wait_until_revoked, request, "read"))

    return [
        Route("/", Page(callers, service, "overview.html", overview.load).show),
        Route("/history", Page(callers, service, "history.html", history.load).show),
        *node_routes.routes(callers, service, commands),
        Route("/nodes/{name}/terminal", Page(callers, service, "terminal.html", load_page).show),
        Route("/network", Page(callers, service, "network.html", network.load).show),
        Route(
            "/options/datacenter",
            Page(callers, service, "datacenter.html", datacenter.load).show,
            methods=["GET", "POST"],
        ),
        Route("/options", Page(callers, service, "options.html", OptionsPage(commands).load).show),
        *file_routes.routes(callers, service, commands),
        *(Route(address, Page(callers, service, template, load).show) for address, template, load in added),
        Route("/change/{name}", dialog.show, methods=["GET", "POST"]),
        Route("/tasks", Page(callers, service, "tasks.html", tasks.load_list).show),
        Route("/tasks/{id}", task.show, methods=["GET", "POST"]),
        Route("/account", account.show, methods=["GET", "POST"]),
        Route("/login", login.show),
        Route("/login", login.log_in, methods=["POST"]),
        Route("/logout", login.log_out, methods=["POST"]),
        Route("/theme", set_theme, methods=["POST"]),
        Route("/outcome", outcome.close, methods=["POST"]),
        Route("/live", live),
        *Terminals(callers).routes,
        *(WebSocketRoute(address, partial(serve, callers)) for address, serve in sockets),
        Route("/api/v1/", Page(callers, service, "api.html", reference.load).show),
        ApiRoute(path, commands),
        *metrics.routes(callers),
        *proxmox.routes(callers),
        *joining.routes,
    ]
