"""The web service's application in front of a fake daemon, and a browser for it that needs no network."""

from __future__ import annotations

import warnings
from collections.abc import Callable

from starlette.routing import BaseRoute
from starlette.testclient import TestClient

from clusterd.auth.credentials import WebUser
from clusterd.client import AsyncClient
from clusterd.web.app import make_app
from clusterd.web.callers import COOKIE
from clusterd.web.changes import Changes
from clusterd.web.commands import Commands
from clusterd.web.routes import all_routes

ORIGIN = "https://10.0.0.1:8006"


class FakeUsers:
    """Knows the administrator `admin`, with the ticket "admin:0:signed", and the viewer `anna`."""

    def identify(self, credential: str, any_age: bool = False) -> WebUser | None:
        name = credential.partition(":")[0]
        return WebUser(name, "admin" if name == "admin" else "viewer") if name in ("admin", "anna") else None

    def extend(self, credential: str) -> str:
        return ""


def make_routes(service: AsyncClient, on_admitted: Callable[[str], None] = lambda _: None) -> list[BaseRoute]:
    changes = Changes(service)
    return all_routes(service.path, service, changes, Commands(service, changes.notify), on_admitted)


class Browser(TestClient):
    """Sends requests to the web service of a served fake node. Remembers cookies, but does not follow redirects.

    user:        who is logged in; "" for nobody.
    on_admitted: called with the address of a user who has sent a valid credential.
    """

    def __init__(self, path: str, user: str = "admin", on_admitted: Callable[[str], None] = lambda _: None) -> None:
        service = AsyncClient(path, name="clusterd-web")
        app = make_app(make_routes(service, on_admitted), lambda name: name == "hp1")
        super().__init__(app, ORIGIN, follow_redirects=False, client=("10.0.0.9", 4000))
        if user:
            self.cookies.set(COOKIE, f"{user}:0:signed")
        self.headers["sec-fetch-site"] = "same-origin"


warnings.filterwarnings("ignore", message=".*per-request cookies.*")
