"""The routes for joining hosts pass on only what the daemon may believe."""

from __future__ import annotations

import json
from typing import Any

import pytest
from starlette.applications import Starlette
from starlette.testclient import TestClient

from clusterd.client import ClientError, Denied, Failed, NoDaemon
from clusterd.web.joining import JoinRoutes
from tests.clusterd.web.test_joining import HP4

REQUESTS = {
    "/join/check": HP4,
    "/join/measure": {**HP4, "probe": "00" * 16},
    "/join": {**HP4, "identity": "04" * 32, "ticket": "7" * 32},
}


class Daemon:
    """Answers each request with its arguments, or fails. Its web service is reached from 10.0.0.4."""

    def __init__(self, error: ClientError | None = None) -> None:
        self.error = error
        self.admitted: list[str] = []
        routes = JoinRoutes(self, self.admitted.append).routes  # type: ignore[arg-type]
        self.web = TestClient(Starlette(routes=routes), client=("10.0.0.4", 4000))

    async def status(self, arguments: Any = None) -> Any:
        if self.error:
            raise self.error
        return arguments

    join = join_check = join_measure = status


@pytest.mark.parametrize("path", REQUESTS)
def test_a_host_cannot_choose_the_address_for_which_its_guesses_count(path: str):
    assert Daemon().web.post(path, json={**REQUESTS[path], "address": "10.9.9.9"}).json()["address"] == "10.0.0.4"


@pytest.mark.parametrize("error, status", [(Denied("wrong password"), 403), (Failed("a bug"), 500)])
def test_a_refused_host_receives_the_error_and_no_preference(error: ClientError, status: int):
    daemon = Daemon(error)
    answer = daemon.web.post("/join/check", json=HP4)
    assert (answer.status_code, answer.json(), daemon.admitted) == (status, {"error": error.as_dict()}, [])


def test_the_first_contact_reports_a_missing_daemon():
    assert Daemon(NoDaemon("it is restarting")).web.get("/join").status_code == 503


@pytest.mark.parametrize("body", ["{", "[" * 50_000, json.dumps([HP4])], ids=len)
def test_a_body_that_is_not_a_json_object_is_refused(body: str):
    assert Daemon().web.post("/join/check", content=body).status_code == 400
