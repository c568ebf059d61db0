"""Only administrators reach a VM's console and serial console. The daemon and QEMU are stand-ins."""

from __future__ import annotations

import asyncio
import json
import os
import socket
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from starlette.testclient import WebSocketTestSession
from starlette.websockets import WebSocketDisconnect

from clusterd.client import Client
from clusterd.control import sockets
from guests.cluster.console_socket import socket_path
from guests.config.guest_file import guest_path
from guests.qemu.paths import HostPaths
from guests.service.console import web_relay
from guests.service.host import Host
from tests.clusterd.conftest import ServedNode, serve  # noqa: F401
from tests.clusterd.web.browser import ORIGIN, Browser, FakeUsers
from tests.harness.waiting import wait_until
from transport.core import SilentLog

FILE = "memory: 32\nserial0: socket\n"
GREETING = b"RFB 003.008\n"


class Service:
    """The socket of clusterd-guests, in a thread, with the running guest 100.

    servers: the VNC servers of its QEMU.
    viewers: the connections that its QEMU was given.
    """

    def __init__(self, node: ServedNode, folder: Path) -> None:
        self.node, self.servers, self.viewers = node, [{"id": "default"}], list[socket.socket]()
        self.host = Host(node.path, HostPaths(folder), SilentLog(), lambda *_: None)
        self.host.paths.run.mkdir(parents=True)
        self.host.paths.console(100).write_bytes(b"login: ")
        self.host.instances[100] = SimpleNamespace(
            text=FILE, since=7, folder=folder, ended=asyncio.Event(), execute=self._execute
        )
        self._stop = threading.Event()
        self._thread = threading.Thread(target=asyncio.run, args=[self._serve()])
        self._thread.start()
        wait_until(Path(socket_path(node.path)).exists)

    async def _serve(self) -> None:
        async with self.host.cluster:
            self.host.spawn(web_relay.serve(self.host, self.node.path))
            await asyncio.to_thread(self._stop.wait)

    async def _execute(self, command: str, arguments: Any = None, descriptor: int = -1) -> Any:
        if command == "getfd":
            self.viewers.append(socket.socket(fileno=os.dup(descriptor)))
            self.viewers[-1].settimeout(10)
        elif command == "add_client":
            self.viewers[-1].sendall(GREETING)
        return self.servers

    def ask(self, **changes: object) -> dict[str, Any]:
        """Send a request as the web service does, and return the answer, or {} if there is none."""
        request = {"credential": "admin:0:signed", "address": "10.0.0.9", "vmid": 100, "kind": "screen", **changes}
        with sockets.connect(socket_path(self.node.path), 10) as connection, connection.makefile("rb") as lines:
            try:
                connection.sendall(json.dumps(request).encode() + b"\n")
                return json.loads(lines.readline() or "{}")
            except ConnectionError:
                return {}

    @contextmanager
    def open(self, kind: str, user: str = "admin", origin: str = ORIGIN) -> Iterator[WebSocketTestSession]:
        browser = Browser(self.node.path, user)
        del browser.headers["sec-fetch-site"]
        address = f"{ORIGIN.replace('https:', 'wss:')}/guests/100/{kind}"
        with browser.websocket_connect(address, headers={"origin": origin}) as opened:
            yield opened

    def close(self) -> None:
        self._stop.set()
        self._thread.join()
        for viewer in self.viewers:
            viewer.close()


@pytest.fixture
def service(serve: Callable[..., ServedNode], tmp_path: Path) -> Iterator[Service]:  # noqa: F811
    node = serve(users=FakeUsers())
    owners = json.dumps({"ids": {"100": {"node": "n1", "type": "qemu"}}})
    node.backend.special = lambda name: {"name": name, "text": owners}
    with Client(node.path) as client:
        client.mkdir("nodes/n1/qemu-server", parents=True)
        client.put(guest_path("n1", 100), FILE.encode())
    running = Service(node, tmp_path)
    yield running
    running.close()


def test_qemu_gets_the_connection_of_a_screen(service: Service) -> None:
    with service.open("screen") as browser:
        assert browser.receive_json() == {"node": "n1", "run": "n1 7"}
        assert browser.receive_bytes() == GREETING
        browser.send_bytes(b"\xff\x00")
        assert service.viewers[0].recv(100) == b"\xff\x00"
        service.viewers[0].close()
        with pytest.raises(WebSocketDisconnect):
            browser.receive_bytes()
    assert "the console of VM 100 was opened (by admin@pve from 10.0.0.9)" in str(service.node.backend.entries)


def test_a_qemu_is_read_at_a_limited_rate(service: Service, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("guests.web.consoles._RATE", 500_000)
    with service.open("screen") as browser:
        assert browser.receive_json()["node"] == "n1" and browser.receive_bytes() == GREETING
        started, received = time.monotonic(), 0
        service.viewers[0].sendall(bytes(150_000))
        while received < 150_000:
            received += len(browser.receive_bytes())
        assert time.monotonic() - started > 0.15


def test_a_long_paste_reaches_a_serial_port_whole(
    service: Service, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("guests.service.console.serial._KEYS", 4096)  # fewer connections
    typed = os.urandom(200_000)
    with sockets.listen(str(tmp_path / "serial0")) as port, service.open("console") as browser:
        assert browser.receive_json()["node"] == "n1"
        assert browser.receive_bytes() == b"login: "
        for start in range(0, len(typed), 4000):
            browser.send_bytes(typed[start : start + 4000])
        port.settimeout(10)
        received = b""
        while len(received) < len(typed):
            with port.accept()[0] as connection, connection.makefile("rb") as keys:
                received += keys.read()
    assert received == typed


@pytest.mark.parametrize("kind", ["screen", "console"])
@pytest.mark.parametrize("user", ["anna", "nobody", ""])
def test_the_web_service_admits_only_administrators(service: Service, kind: str, user: str) -> None:
    Path(socket_path(service.node.path)).unlink()  # so that clusterd-guests is not the one that refuses
    with service.open(kind, user) as browser:
        assert browser.receive_json()["error"]["code"] == "DENIED"
    assert Browser(service.node.path, user).get(f"/guests/100/{kind}").status_code in (303, 403)


def test_other_websites_cannot_open_a_screen(service: Service) -> None:
    with pytest.raises(WebSocketDisconnect), service.open("screen", origin="https://elsewhere.example"):
        pass


@pytest.mark.parametrize(("credential", "code"), [("anna:0:signed", "DENIED"), ("nobody:0:x", "DENIED"), ("", "USAGE")])
def test_the_service_does_not_trust_the_web_service(service: Service, credential: str, code: str) -> None:
    assert service.ask(credential=credential)["error"]["code"] == code
    assert not service.viewers


def test_other_local_users_get_no_answer(service: Service, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(web_relay, "peer_of", lambda _: SimpleNamespace(uid=os.geteuid() + 54321))
    assert service.ask() == {}


def test_other_local_users_cannot_even_connect(service: Service) -> None:
    """Otherwise, they could fill the socket's queue, and the web service could open no console."""
    mode = Path(socket_path(service.node.path)).stat().st_mode
    assert mode & 0o007 == 0


def test_an_endless_request_is_refused(service: Service) -> None:
    assert "run" not in service.ask(credential="admin:0:" + "x" * 40_000)


def test_a_qemu_without_a_screen_is_not_given_the_connection(service: Service) -> None:
    service.servers = []
    error = service.ask()["error"]
    assert error["code"] == "CONFLICT" and "`vga`" in error["hint"]
    assert not service.viewers


def test_a_screen_ends_with_its_users_rights(service: Service, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("clusterd.web.revocation.CHECK_INTERVAL", 0.01)
    monkeypatch.setattr("clusterd.web.terminal.relay.LAST_SECONDS", 0.0)
    with service.open("screen") as browser:
        assert browser.receive_json()["node"] == "n1" and browser.receive_bytes() == GREETING
        monkeypatch.setattr(FakeUsers, "identify", lambda *_: None)
        assert browser.receive_json()["error"]["code"] == "DENIED"
        assert service.viewers[0].recv(1) == b""


def test_a_node_without_the_service_is_named(service: Service) -> None:
    Path(socket_path(service.node.path)).unlink()
    with service.open("screen") as browser:
        error = browser.receive_json()["error"]
    assert error["code"] == "FAILED" and "clusterd-guests" in error["message"] and "n1" in error["message"]


def test_a_guests_page_leads_administrators_to_its_consoles(service: Service) -> None:
    def links(user: str) -> list[str]:
        page = Browser(service.node.path, user).get("/guests/100").text
        return [kind for kind in ("screen", "console") if f'href="/guests/100/{kind}"' in page]

    assert (links("admin"), links("anna")) == (["screen", "console"], [])
    with Client(service.node.path) as client:
        client.put(guest_path("n1", 100), f"{FILE}vga: none\n".encode())
    assert links("admin") == ["console"]
