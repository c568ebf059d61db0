"""One port serves HTTPS, with the right certificate for each client, and redirects HTTP."""

from __future__ import annotations

import asyncio
import contextlib
import ssl
import sys

import pytest

from clusterd.admin.shared.https_client import HttpsClient, trust_fingerprint
from clusterd.auth import certificates
from clusterd.web import entrance, limits
from clusterd.web.tls import Identity, report_unraisable
from tests.clusterd.web.test_limits import exchange, served
from tests.clusterd.web.test_tls import CLUSTER, issue, loaded, shown


@pytest.mark.parametrize(
    ("target", "host", "location"),
    [
        ("/nodes?a=b", "hp1:8006", "hp1:8006/nodes?a=b"),
        ("/", "evil.example", "10.0.0.1:8006/"),
        ("/", "6.6.6.6:8006", "10.0.0.1:8006/"),
        ("/", "hp1:1@evil.example", "10.0.0.1:8006/"),
        ("@evil.example/", "hp1", "hp1/"),
        ("http://evil.example/", "hp1", "hp1/"),
        ("//evil.example/", "hp1", "hp1//evil.example/"),
        ("/\x00", "hp1", "hp1/"),
    ],
)
def test_a_redirect_leads_to_this_node(target: str, host: str, location: str):
    request = f"GET {target} HTTP/1.1\r\nHost: {host}\r\n\r\n".encode()
    answer = entrance.answer_plain_request(request, "10.0.0.1:8006", "hp1".__eq__)
    assert answer.startswith(f"HTTP/1.1 307 Temporary Redirect\r\nLocation: https://{location}\r\n".encode())


@pytest.mark.parametrize(
    "head", [b"POST /login HTTP/1.1\r\n", b"GET / HTTP/1.1\r\nAuthorization: x\r\n", b"GET /\rX: y HTTP/1.1\r\n", b"\0"]
)
def test_other_plain_requests_are_refused(head: bytes):
    assert entrance.answer_plain_request(head, "10.0.0.1:8006", bool).startswith(b"HTTP/1.1 400 ")


@pytest.mark.parametrize("rest", [b"\r\n", b"x" * (entrance.MAX_HEAD - 20)], ids=["complete", "endless"])
async def test_a_plain_request_never_reaches_the_application(rest: bytes):
    async with served(Identity()) as port:
        answer = await exchange(port, b"GET /join", b" HTTP/1.1\r\n", rest)
    assert f"\r\nLocation: https://127.0.0.1:{port}/join\r\n".encode() in answer


@pytest.mark.parametrize("beginning", [b"", b"GET / HT", b"\x16\x03"])
async def test_a_slow_beginning_is_cut_off(beginning: bytes, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(limits, "HANDSHAKE_TIMEOUT", 0.02)
    async with served(Identity()) as port:
        assert await exchange(port, beginning) == b""


async def test_a_host_joins_by_a_name_in_an_expired_own_certificate():
    identity, _ = await loaded(issue("localhost", days_left=-5))
    async with served(identity) as port:
        member = HttpsClient("localhost", port, trust_fingerprint(certificates.fingerprint(CLUSTER.certificate)))
        assert (await asyncio.to_thread(member.get, "/join"))["cluster"] == "prod"
    assert shown(identity, "localhost") != CLUSTER.certificate.decode()


async def test_a_name_that_is_not_ascii_is_not_logged(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
):

    monkeypatch.setattr(sys, "unraisablehook", report_unraisable)
    hello = ssl.MemoryBIO()
    with contextlib.suppress(ssl.SSLWantReadError):
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).wrap_bio(
            ssl.MemoryBIO(), hello, server_hostname="a.test"
        ).do_handshake()
    async with served((await loaded(None))[0]) as port:
        await exchange(port, hello.read().replace(b"a.test", b"\xff.test"))
    assert capsys.readouterr().err == ""
