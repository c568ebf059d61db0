"""The root process of the setup page: it runs only what an administrator could have typed, whatever the page sends."""

from __future__ import annotations

import json
import socket
import sys
import threading
from collections.abc import Iterator
from typing import Any

import pytest

from clusterd.web.new_host import setup_requests
from clusterd.web.new_host.host_requests import MAX_REQUEST
from clusterd.web.new_host.setup_requests import SetupRequests

TOKEN = "AS6L2VA5CBQDNPEDIVVJILZO7M.NV2ZDQ4YIJYROGP2"
FAKE = """
import json, sys
order = json.loads(sys.stdin.readline())
request = json.loads(order["secret"])
text = request.get("name", "")
print(json.dumps({"kind": "ok", "text": text, "argv": sys.argv[1:], "order": order, "request": request}), flush=True)
sys.exit(text == "fails")
"""
"""Stands for the worker: reports its arguments and its order, and fails for the cluster `fails`."""


class RootSide:
    """The root process's side, which runs in a thread, and the page's end of the connection."""

    def __init__(self, script: str = FAKE) -> None:
        self.page, own = socket.socketpair()
        self.shown: list[str] = []
        self.requests = SetupRequests(
            own, [sys.executable, "-c", script], self.shown.append, lambda request: {"kind": request.kind}
        )
        self.thread = threading.Thread(target=self._serve, args=(own,))
        self.thread.start()
        self._lines = self.page.makefile("rb")

    def _serve(self, own: socket.socket) -> None:
        with own:
            self.requests.serve()

    def send(self, request: Any) -> None:
        self.page.sendall((request if isinstance(request, bytes) else json.dumps(request).encode()) + b"\n")

    def ask(self, request: Any) -> tuple[list[dict[str, Any]], dict[str, Any]]:
        """Send a request. Return what the commands have printed, and the answer."""
        self.send(request)
        output = []
        while "output" in (answer := json.loads(self._lines.readline())):
            output.append(json.loads(answer["output"]))
        return output, answer

    def has_ended(self) -> bool:
        self.thread.join(20)
        return not self.thread.is_alive()


@pytest.fixture
def root() -> Iterator[RootSide]:
    side = RootSide()
    yield side
    side.page.shutdown(socket.SHUT_RDWR)
    assert side.has_ended()
    side.page.close()


@pytest.mark.parametrize(
    "request_",
    [
        b"no JSON",
        b"[]",
        b"[" * 10000,
        {"kind": "leave"},
        {"kind": "create"},
        {"kind": "create", "name": "--config=/etc/passwd"},
        {"kind": "create", "name": "prod\n--config"},
        {"kind": "create", "name": "prod", "config": "/etc/passwd"},
        {"kind": "create", "name": "prod", "password": "x" * 129},
        {"kind": "create", "name": "prod", "password": "one\ntwo"},
        {"kind": "create", "name": "prod", "links": {"8": {"address": "10.0.0.1"}}},
        {"kind": "create", "name": "prod", "links": {"0": {"address": "--state=/tmp"}}},
        {"kind": "create", "name": "prod", "links": {"0": {"address": "fe80::1%a,priority=1"}}},
        {"kind": "create", "name": "prod", "links": {"0": {"address": "10.0.0.1", "priority": "1 --state"}}},
        {"kind": "join", "member": "--state=/tmp", "secret": TOKEN},
        {"kind": "join", "member": "10.0.0.1 --state=/tmp", "secret": TOKEN},
        {"kind": "join", "member": "10.0.0.1", "secret": ""},
        {"kind": "join", "member": "10.0.0.1", "secret": TOKEN, "fingerprint": "--state=/tmp"},
        {"kind": "join", "member": "10.0.0.1" * 1100, "secret": TOKEN},
    ],
)
def test_a_hostile_request_runs_no_command(root: RootSide, request_: Any):
    output, answer = root.ask(request_)
    assert output == [] and list(answer) == ["error"]
    assert root.ask({"kind": "create", "name": "prod", "dry_run": True})[1] == {"status": 0}, "it still works"


def test_a_secret_is_not_part_of_the_command_line(root: RootSide):
    links = {"0": {"address": "10.0.0.2"}, "1": {"address": "10.1.0.2", "priority": 7}}
    join = {"kind": "join", "member": "10.0.0.1", "secret": TOKEN, "links": links, "dry_run": True}
    (printed,), _ = root.ask(join)
    assert (printed["argv"], printed["order"]["workflow"]) == ([], "join")
    assert (printed["request"]["secret"], printed["request"]["links"]["1"]) == (TOKEN, links["1"])


def test_a_host_creates_or_joins_only_one_cluster(root: RootSide):
    """A failed command can be repeated. After a successful one, the page can change nothing more."""
    assert root.ask({"kind": "create", "name": "fails"})[1] == {"status": 1}
    assert root.ask({"kind": "create", "name": "prod"})[1] == {"status": 0, "kind": "create"}
    assert root.ask({"kind": "create", "name": "prod"}) == ([], {"error": "this host is already in a cluster"})
    assert root.shown == ["ok  fails", "ok  prod"]


def test_many_requests_run_one_after_the_other(root: RootSide):
    """A flood of requests starts one process at a time."""
    for number in range(5):
        root.send({"kind": "create", "name": f"prod{number}", "dry_run": True})
    (printed,), _ = root.ask({"kind": "create", "name": "last", "dry_run": True})
    assert printed["text"] == "prod0"


def test_a_page_that_sends_too_much_is_closed(root: RootSide):
    with pytest.raises(OSError):
        for _ in range(100):
            root.page.sendall(b"x" * MAX_REQUEST)
    assert root.has_ended()


def test_an_unused_page_ends(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(setup_requests, "IDLE", 0.01)
    side = RootSide()
    assert side.has_ended() and side.page.recv(1) == b""


def test_the_page_ends_a_while_after_a_success(monkeypatch: pytest.MonkeyPatch):
    side = RootSide()
    side.ask({"kind": "create", "name": "fails"})
    monkeypatch.setattr(setup_requests, "IDLE", 0.01)
    side.ask({"kind": "create", "name": "prod"})
    assert side.has_ended()


def test_a_command_finishes_without_its_page():
    """If the page's process is killed, a join continues."""
    side = RootSide("import sys, time; print('one', flush=True); sys.stdin.read(); print('two' * 100000)")
    side.send({"kind": "join", "member": "10.0.0.1", "secret": TOKEN})
    side.page.recv(10)
    side.page.shutdown(socket.SHUT_RDWR)
    assert side.has_ended()
    assert side.requests.done is not None and "".join(side.shown).endswith("two")
