"""A joining host sends its secret only to a server with the expected certificate."""

from __future__ import annotations

import contextlib
import datetime as dt
import io
import json
import socket
import ssl
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from clusterd.admin.cluster.join_info import JoinInfo
from clusterd.admin.shared import https_client
from clusterd.admin.shared.https_client import HttpsClient, check_reachable, find_port, trust_fingerprint
from clusterd.auth import certificates, tokens
from clusterd.cli.main import main
from clusterd.client import ClientError, Conflict, Denied, Failed, UsageError
from clusterd.control.codes import JOIN_VERSION
from clusterd.host import proxmox

NOW = dt.datetime.now(dt.UTC)
AUTHORITY = certificates.create_authority("prod", NOW)
PAIRS = {name: certificates.create_node_certificate(AUTHORITY, "n1", ["n1"], NOW) for name in ("member", "impostor")}
FINGERPRINT = certificates.fingerprint(PAIRS["member"].certificate)
TOKEN = tokens.new_token(FINGERPRINT)


class Server:
    """A TLS server on loopback that acts as the member or as an impostor, and records what each of them receives."""

    def __init__(self, folder: Path) -> None:
        self.acts_as = "member"
        self.header = "Server: clusterd-web"
        self.body = b'{"nodeid": 4}'
        self.sent: int | None = None  # the number of bytes of the body after which the server hangs
        self._received = dict.fromkeys(PAIRS, b"")
        self._contexts = {name: ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER) for name in PAIRS}
        for name, pair in PAIRS.items():
            (folder / name).write_bytes(pair.certificate + pair.key)
            self._contexts[name].load_cert_chain(folder / name)
        self._listener = socket.create_server(("127.0.0.1", 0))
        self._listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.port: int = self._listener.getsockname()[1]
        self._thread = threading.Thread(target=self._serve, daemon=True)
        self._thread.start()

    def stop(self) -> dict[str, bytes]:
        """Finish the current connection, and return all bytes that the member and the impostor have received."""
        with contextlib.suppress(OSError), self._listener:
            self._listener.shutdown(socket.SHUT_RDWR)
        self._thread.join()
        return self._received

    def _serve(self) -> None:
        while True:
            try:
                connection, _ = self._listener.accept()
            except OSError:
                return
            with contextlib.suppress(OSError), connection:
                self._answer(connection, self.acts_as)

    def _answer(self, connection: socket.socket, name: str) -> None:
        if name not in PAIRS:
            connection.recv(4096)
            connection.sendall(b"SSH-2.0-OpenSSH\r\n")
            return
        with self._contexts[name].wrap_socket(connection, server_side=True) as tls:
            self._received[name] += tls.recv(4096)
            tls.sendall(f"HTTP/1.1 200 OK\r\n{self.header}\r\nContent-Length: {len(self.body)}\r\n\r\n".encode())
            tls.sendall(self.body[: self.sent])
            while data := tls.recv(4096):
                self._received[name] += data


@pytest.fixture
def server(tmp_path: Path) -> Iterator[Server]:
    running = Server(tmp_path)
    yield running
    running.stop()


@pytest.fixture
def client(server: Server) -> HttpsClient:
    return HttpsClient("127.0.0.1", server.port, trust_fingerprint(FINGERPRINT))


def test_the_secret_reaches_the_server_with_the_expected_certificate(server: Server, client: HttpsClient):
    assert client.post("/join", {"secret": TOKEN}) == {"nodeid": 4}
    assert TOKEN.encode() in server.stop()["member"]


@pytest.mark.parametrize(("path", "status"), [("/join/check", 124), ("/join", 5)])
def test_an_incomplete_reply_ends_at_the_deadline(
    server: Server, client: HttpsClient, monkeypatch: pytest.MonkeyPatch, path: str, status: int
):
    """The member may have admitted the host."""
    server.sent = 1
    monkeypatch.setattr(https_client, "TIMEOUT", 0.05)
    with pytest.raises(ClientError, match="did not reply within") as caught:
        client.post(path, {})
    assert caught.value.exit_status == status


def test_a_server_with_another_fingerprint_receives_nothing(server: Server, client: HttpsClient):
    """Its certificate has the same name and authority. A second attempt does not trust it either."""
    server.acts_as = "impostor"
    for _ in range(2):
        with pytest.raises(Denied):
            client.post("/join", {"secret": TOKEN})
    assert server.stop()["impostor"] == b""


def test_a_certificate_that_changes_between_requests_receives_nothing(server: Server):
    """Only the first certificate is confirmed, so even a user who confirms everything is protected afterwards."""
    confirmed: list[str] = []
    client = HttpsClient("127.0.0.1", server.port, lambda found: confirmed.append(found) is None)
    client.get("/join")
    server.acts_as = "impostor"
    for _ in range(2):
        with pytest.raises(Denied):
            client.post("/join", {"secret": TOKEN})
    server.acts_as = "member"
    assert client.post("/join", {"secret": TOKEN}) == {"nodeid": 4}
    assert server.stop()["impostor"] == b"" and confirmed == [FINGERPRINT]


@pytest.mark.parametrize("acts_as", ["member", "impostor"])
@pytest.mark.parametrize("source", ["token", "option", "join-info", "nothing"])
def test_add_sends_the_secret_only_to_a_verified_member(
    server: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, source: str, acts_as: str
):
    """The fingerprint has three possible sources. Without any of them and without a terminal, nobody is trusted."""
    address = f"127.0.0.1:{server.port}"
    words = {
        "token": [address, "--token-file", "-"],
        "option": [address, "--password-file", "-", "--fingerprint", FINGERPRINT],
        "join-info": [JoinInfo("127.0.0.1", server.port, FINGERPRINT).encode(), "--password-file", "-"],
        "nothing": [address, "--password-file", "-"],
    }[source]
    secret = TOKEN.encode() if source == "token" else b"copper-kettle-41"
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(secret)))
    monkeypatch.setattr(socket, "gethostname", lambda: "hp4")
    hello = {"join": JOIN_VERSION, "time": time.time(), "cluster": "prod", "nodeid": 4, "ip_version": "ipv4"}
    check = {"links": {}, "nodes": [], "problems": [{"message": "the test ends here", "forced": False}], "warnings": []}
    server.acts_as, server.body = acts_as, json.dumps(hello | check).encode()
    assert main(["add", *words, "--config", str(tmp_path / "conf"), "--state", str(tmp_path), "--dry-run"]) != 0
    received = server.stop()
    assert received["impostor"] == b""
    assert (secret in received["member"]) is (acts_as == "member" and source != "nothing")


def test_the_whole_fingerprint_is_compared_in_any_notation():
    trust = trust_fingerprint("ab" * 32)
    assert trust(":".join(["AB"] * 32)) and not trust(":".join(["AB"] * 31 + ["AC"]))


@pytest.mark.parametrize("text", ["", "AB" * 31, "AB" * 33, "AG" * 32])
def test_a_malformed_fingerprint_is_refused(text: str):
    with pytest.raises(UsageError):
        trust_fingerprint(text)


def test_the_members_error_is_raised(server: Server, client: HttpsClient):
    server.body = json.dumps({"error": Conflict("hp5 is joining").as_dict()}).encode()
    with pytest.raises(Conflict, match="hp5 is joining"):
        client.post("/join", {})


@pytest.mark.parametrize("body", [b"<html>", b"5", b'{"error": 5}', b'{"a": "%s"}' % (b"x" * 100)])
def test_a_malformed_or_oversized_reply_is_a_failure(
    server: Server, client: HttpsClient, monkeypatch: pytest.MonkeyPatch, body: bytes
):
    monkeypatch.setattr(https_client, "_MOST", 100)
    server.body = body
    with pytest.raises(Failed, match="not a clusterd web service"):
        client.get("/join")


def test_a_server_without_tls_is_a_failure(server: Server, client: HttpsClient):
    server.acts_as = "ssh"
    with pytest.raises(Failed, match="does not use HTTPS"):
        client.get("/join")


@pytest.mark.parametrize(
    "host, error, reason",
    [("hp1", socket.gaierror(), "does not resolve"), ("fe80::1%none7", OSError(), "no interface none7")],
)
def test_a_wrong_address_is_not_blamed_on_the_member(host: str, error: OSError, reason: str):
    assert reason in https_client.connection_error(host, 8006, error).message


def test_a_closed_port_is_a_failure(monkeypatch: pytest.MonkeyPatch):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        host, port = closed.getsockname()
        monkeypatch.setattr(https_client, "WEB_PORT", port)
        for connect in (check_reachable, find_port, lambda *where: HttpsClient(*where, bool).get("/join")):
            with pytest.raises(Failed, match="Connection refused"):
                connect(host, port)


@pytest.mark.parametrize(
    "header, usual_port, moves",
    [("Server: pve-api-daemon/3.0", True, True), ("Server: pve-api-daemon/3.0", False, False), ("A: b", True, False)],
)
def test_the_other_port_is_used_if_proxmox_ve_answers_on_the_usual_one(
    server: Server, monkeypatch: pytest.MonkeyPatch, header: str, usual_port: bool, moves: bool
):
    monkeypatch.setattr(https_client, "WEB_PORT", server.port if usual_port else 0)
    server.header = header
    assert find_port("127.0.0.1", server.port) == (proxmox.OTHER_WEB_PORT if moves else server.port)
