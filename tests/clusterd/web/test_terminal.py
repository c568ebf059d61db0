"""The WebSockets of terminals: who may open one, and which messages they pass on."""

from __future__ import annotations

import asyncio
import datetime as dt
import json
import socket
import ssl
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from starlette.websockets import WebSocketDisconnect

from clusterd.auth.certificates import create_authority, create_node_certificate
from clusterd.auth.credentials import WebUser
from clusterd.client import Client
from clusterd.host.tls import load_certificate
from clusterd.web.app import POLICY
from clusterd.web.terminal import relay as terminal
from tests.clusterd.conftest import ServedNode
from tests.clusterd.web.browser import ORIGIN, Browser, FakeUsers

HERE = "/nodes/n1/terminal"
SERVER = ORIGIN.replace("https:", "wss:")


class FakeTerminal:
    """Accepts one connection as clusterd-terminal, answers with a prompt, and returns what it receives."""

    def __init__(self, path: str) -> None:
        self.opening: dict[str, str] = {}
        self.prompt = b"login: "
        self._listening = socket.socket(socket.AF_UNIX)
        self._listening.bind(path)
        self._listening.listen()
        self._thread = threading.Thread(target=self._serve, daemon=True)
        self._thread.start()

    def _serve(self) -> None:
        try:
            connection, _ = self._listening.accept()
        except OSError:  # closed before anybody has connected
            return
        with connection, connection.makefile("rb") as lines:
            self.opening = json.loads(lines.readline())
            connection.sendall(self.prompt)
            for line in lines if self.prompt else ():
                connection.sendall(line)

    def close(self) -> None:
        self._listening.shutdown(socket.SHUT_RDWR)  # ends `accept`, which must not get the next socket with its number
        self._thread.join()
        self._listening.close()


@pytest.fixture
def node(serve: Callable[..., ServedNode]) -> ServedNode:
    """A served fake node with users."""
    return serve(users=FakeUsers())


@pytest.fixture
def login(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[FakeTerminal]:
    monkeypatch.setattr(terminal, "SOCKET", str(tmp_path / "terminal.sock"))
    running = FakeTerminal(terminal.SOCKET)
    yield running
    running.close()


def open_terminal(browser: Browser, path: str = HERE, **headers: str) -> None:
    """Open a terminal with these headers, as a page or another website does. Raises WebSocketDisconnect if refused."""
    del browser.headers["sec-fetch-site"]  # not all browsers send it with a WebSocket
    with browser.websocket_connect(SERVER + path, headers={"origin": ORIGIN, **headers}) as opened:
        assert opened.receive_bytes() == b"login: "


def test_messages_pass_in_both_directions(node: ServedNode, login: FakeTerminal):
    with Browser(node.path).websocket_connect(SERVER + HERE, headers={"origin": ORIGIN}) as browser:
        assert browser.receive_bytes() == b"login: "
        browser.send_text('{"keys": "root"}\n')
        assert browser.receive_bytes() == b'{"keys": "root"}\n'
    assert login.opening == {"credential": "admin:0:signed", "address": "10.0.0.9"}


@pytest.mark.parametrize(
    "headers",
    [
        {"origin": "https://elsewhere.example"},
        {"origin": ""},
        {"host": "rebound.example"},
        {"sec-fetch-site": "same-site"},
    ],
)
def test_other_websites_cannot_open_a_terminal(node: ServedNode, login: FakeTerminal, headers: dict[str, str]):
    """Browsers send the session's cookie with every WebSocket, whichever website opens it."""
    open_terminal(Browser(node.path))  # the same without these headers works
    with pytest.raises(WebSocketDisconnect):
        open_terminal(Browser(node.path), **headers)


@pytest.mark.parametrize("user", ["anna", "nobody", ""])
def test_only_administrators_can_open_a_terminal(node: ServedNode, login: FakeTerminal, user: str):
    with pytest.raises(WebSocketDisconnect):
        open_terminal(Browser(node.path, user))


def test_a_node_that_does_not_exist_has_no_terminal(node: ServedNode):
    with pytest.raises(WebSocketDisconnect):
        open_terminal(Browser(node.path), "/nodes/n9/terminal")


def test_a_host_without_the_service_says_so(node: ServedNode, tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(terminal, "SOCKET", str(tmp_path / "missing.sock"))
    with Browser(node.path).websocket_connect(SERVER + HERE, headers={"origin": ORIGIN}) as browser:
        assert browser.receive_bytes() == b"No terminal on n1: No such file or directory\r\n"


def test_a_node_that_cannot_be_reached_is_named_with_all_addresses(node: ServedNode, monkeypatch: pytest.MonkeyPatch):
    with Client(node.path) as client:
        client.put("pve-root-ca.pem", create_authority("lab", dt.datetime.now(dt.UTC)).certificate)
    with Browser(node.path).websocket_connect(f"{SERVER}/nodes/n2/terminal", headers={"origin": ORIGIN}) as browser:
        shown = browser.receive_bytes().decode()
    assert shown.startswith("No terminal on n2: ") and all(one in shown for one in ("127.77.0.2", "127.77.1.2"))
    assert "a terminal on n2 was requested from 10.0.0.9" in str(node.backend.entries)


async def test_a_credential_is_sent_only_to_nodes_of_this_cluster():
    """The certificate must come from the cluster's own authority, for the name of the node, which is not asked for."""
    now, received = dt.datetime.now(dt.UTC), []
    own, other = (create_authority("lab", now) for _ in range(2))

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        received.append(await reader.read(1000))
        writer.close()

    for authority, name, trusted in ((own, "n2", True), (own, "n3", False), (other, "n2", False)):
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        made = create_node_certificate(authority, name, {name}, now)
        load_certificate(context, made.certificate + made.key)
        context.sni_callback = lambda _, asked, __: asked and ssl.ALERT_DESCRIPTION_UNRECOGNIZED_NAME
        async with await asyncio.start_server(serve, "127.0.0.1", 0, ssl=context) as server:
            browser: Any = SimpleNamespace(scope={"server": server.sockets[0].getsockname()})
            node: Any = {"name": "n2", "addresses": ["127.0.0.1"]}
            with pytest.raises(OSError, match="port"):
                await terminal._open_there(browser, node, "admin:0:signed", own.certificate)
        assert [b"admin:0:signed" in data for data in received] == [True] * trusted, (name, received)
        received.clear()


def test_a_terminal_that_closes_at_once_is_explained(node: ServedNode, login: FakeTerminal):
    """systemd does so if too many terminals are open."""
    login.prompt = b""
    with Browser(node.path).websocket_connect(SERVER + HERE, headers={"origin": ORIGIN}) as browser:
        assert b"journalctl -u 'clusterd-terminal@*'" in browser.receive_bytes()


def test_not_even_a_node_can_name_another_address(node: ServedNode, login: FakeTerminal):
    """Any user of that host could send the header."""
    member = Browser(node.path, user="")
    member._transport.client = ("127.77.0.2", 4000)  # type: ignore[attr-defined]
    headers = {"authorization": "Bearer admin:0:signed", "x-forwarded-for": "192.0.2.1"}
    del member.headers["sec-fetch-site"]
    with member.websocket_connect(f"{SERVER}/terminal", headers=headers) as other:
        assert other.receive_bytes() == b"login: "
    assert login.opening == {"credential": "admin:0:signed", "address": "127.77.0.2"}


def test_the_nodes_page_leads_to_a_terminal(node: ServedNode):
    assert "clusterctl config set web.terminal on" in Browser(node.path).get("/nodes/n1").text
    node.backend.terminal = True
    assert f'href="{HERE}"' in Browser(node.path).get("/nodes/n1").text
    assert "erminal" not in Browser(node.path, "anna").get("/nodes/n1").text


def test_a_terminal_names_the_command_that_fetches_its_library(
    node: ServedNode, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr("clusterd.web.assets.FOLDER", tmp_path / "assets")
    page = Browser(node.path).get(HERE).text
    assert "make assets" in page and "terminal.js" not in page
    (tmp_path / "assets/1a2b").mkdir(parents=True)
    page = Browser(node.path).get(HERE).text
    assert "make assets" not in page and "terminal.js" in page and '"/static/assets/1a2b"' in page


def test_only_the_page_of_a_terminal_may_have_inline_styles(node: ServedNode):
    def rules(path: str) -> set[str]:
        return set(Browser(node.path).get(path).headers["content-security-policy"].split("; "))

    assert rules("/nodes/n1") == set(POLICY.split("; "))
    assert rules(HERE) - rules("/nodes/n1") == {"style-src 'unsafe-inline' 'self'", "img-src data: 'self'"}


@pytest.mark.parametrize("left", [None, WebUser("admin", "viewer")], ids=["revoked", "demoted"])
def test_a_silent_terminal_ends_with_its_users_rights(
    node: ServedNode, login: FakeTerminal, monkeypatch: pytest.MonkeyPatch, left: WebUser | None
):
    monkeypatch.setattr("clusterd.web.revocation.CHECK_INTERVAL", 0.01)
    monkeypatch.setattr(terminal, "LAST_SECONDS", 0.0)
    with Browser(node.path).websocket_connect(SERVER + HERE, headers={"origin": ORIGIN}) as browser:
        assert browser.receive_bytes() == b"login: "
        monkeypatch.setattr(FakeUsers, "identify", lambda *_: left)
        assert b"log in again" in browser.receive_bytes()
        with pytest.raises(WebSocketDisconnect):
            browser.receive_bytes()


def test_a_terminal_ends_if_its_user_cannot_be_checked(
    node: ServedNode, login: FakeTerminal, monkeypatch: pytest.MonkeyPatch
):
    """A revocation could not reach it."""
    monkeypatch.setattr("clusterd.web.revocation.CHECK_INTERVAL", 0.01)
    monkeypatch.setattr(terminal, "LAST_SECONDS", 0.0)
    monkeypatch.setattr(terminal, "UNCHECKED_SECONDS", 0.1)
    with Browser(node.path).websocket_connect(SERVER + HERE, headers={"origin": ORIGIN}) as browser:
        assert browser.receive_bytes() == b"login: "
        Path(node.path).unlink()
        assert b"cannot check your session" in browser.receive_bytes()
