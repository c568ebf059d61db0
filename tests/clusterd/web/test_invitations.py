"""Inviting a host: the token appears only where it should, and only as long as it is valid."""

from __future__ import annotations

import datetime as dt
import re
import time
from collections.abc import Callable

import pytest

from clusterd.auth import certificates
from clusterd.auth.tokens import token_path
from clusterd.client import Client
from clusterd.web import invitations
from clusterd.web.new_host.forms import find_invitation
from tests.clusterd.conftest import ServedNode
from tests.clusterd.web.browser import Browser, FakeUsers

COMMAND = re.compile(r"echo (\S+) \| clusterctl join 127\.77\.0\.1 --token-file -")


@pytest.fixture
def node(serve: Callable[..., ServedNode], monkeypatch: pytest.MonkeyPatch) -> ServedNode:
    """A served fake node with users and a certificate."""
    served, now = serve(users=FakeUsers()), dt.datetime.now(dt.UTC)
    made = certificates.create_node_certificate(certificates.create_authority("lab", now), "n1", ["n1"], now)
    identity = {"certificate": made.certificate.decode(), "key": made.key.decode(), "authority": None}
    monkeypatch.setattr(served.backend, "web_identity", lambda: identity)
    return served


def invite(browser: Browser) -> str:
    """Create an invitation, and return the address of its page."""
    answer = browser.post("/invitations")
    assert answer.status_code == 303, answer.text
    return answer.headers["location"]


@pytest.mark.slow
def test_r059_the_page_shows_what_a_new_host_must_know(node: ServedNode):
    """The whole command with its token, and the join information with address and fingerprint."""
    browser = Browser(node.path)
    page = browser.get(invite(browser))
    token = COMMAND.findall(page.text)[0]
    with Client(node.path) as cluster:
        cluster.stat(token_path(token))  # the cluster knows it
    assert 'id="join-info"' in page.text and 'class="fingerprint"' in page.text
    assert page.headers["cache-control"] == "no-store" and token not in str(page.url)


@pytest.mark.slow
def test_the_page_of_a_new_host_accepts_the_command(node: ServedNode):
    browser = Browser(node.path)
    found = COMMAND.search(browser.get(invite(browser)).text)
    assert found and find_invitation(found[0]) == ("127.77.0.1", found[1])


@pytest.mark.slow
def test_only_its_creator_sees_a_token(node: ServedNode):
    address = invite(Browser(node.path))
    assert "--token-file" not in Browser(node.path, user="anna").get(address).text


def test_viewers_cannot_invite(node: ServedNode):
    assert Browser(node.path, user="anna").post("/invitations").status_code == 403


@pytest.mark.slow
def test_an_open_page_loses_the_token_when_it_expires(node: ServedNode, monkeypatch: pytest.MonkeyPatch):
    browser = Browser(node.path)
    address = invite(browser)
    later = time.time() + 601
    monkeypatch.setattr(invitations.time, "time", lambda: later)
    parts = browser.get(address, headers={"x-parts": ""}).json()["parts"]
    assert "has expired" in parts["invitation"][1] and "--token-file" not in str(parts)


@pytest.mark.slow
def test_the_page_shows_the_new_node(node: ServedNode, monkeypatch: pytest.MonkeyPatch):
    """The used token disappears, and a link leads to the node."""
    browser = Browser(node.path)
    address = invite(browser)
    token = COMMAND.findall(browser.get(address).text)[0]
    with Client(node.path) as cluster:
        cluster.remove(token_path(token))
    nodes = node.backend.nodes()
    joined = {**nodes["nodes"][1], "id": 4, "name": "n4"}
    status = node.backend.status
    monkeypatch.setattr(node.backend, "status", lambda: {**status(), "nodes": [*nodes["nodes"], joined]})
    text = browser.get(address).text
    assert "n4 has joined" in text and 'href="/nodes/n4"' in text and token not in text


@pytest.mark.slow
def test_the_history_does_not_contain_the_token(node: ServedNode):
    browser = Browser(node.path)
    token = COMMAND.findall(browser.get(invite(browser)).text)[0]
    history = browser.get("/history").text
    assert "admin@pve from 10.0.0.9: wrote a join token" in history and token[:26] not in history


def test_a_login_that_interrupts_the_invitation_leads_to_the_nodes(node: ServedNode):
    """The browser returns from the login with a GET request."""
    answer = Browser(node.path, user="").post("/invitations")
    assert answer.headers["location"] == "/login?next=/invitations"
    assert Browser(node.path).get("/invitations").headers["location"] == "/nodes"
