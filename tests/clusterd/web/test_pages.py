"""Pages, the login, and the protection against other websites."""

from __future__ import annotations

import json
from collections.abc import Callable
from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
from starlette.requests import Request
from starlette.responses import PlainTextResponse, Response
from starlette.routing import Route
from starlette.testclient import TestClient

from clusterd.client import Client, Denied
from clusterd.web.app import make_app
from clusterd.web.callers import COOKIE
from clusterd.web.pages.page import Page
from tests.clusterd.conftest import ServedNode
from tests.clusterd.web.browser import ORIGIN, Browser, FakeUsers
from tests.clusterd.web.invented import InventedCluster, served
from transport.errors import Refused


@pytest.fixture
def node(serve: Callable[..., ServedNode]) -> ServedNode:
    """A served fake node with users."""
    return serve(users=FakeUsers())


def test_the_overview_starts_with_the_verdict(node: ServedNode):
    page = Browser(node.path).get("/")
    assert page.status_code == 200 and 'class="verdict"' in page.text
    assert page.headers["cache-control"] == "no-store"


def test_visitors_log_in_first_and_return_to_their_page(node: ServedNode):
    browser = Browser(node.path, user="")
    redirected = browser.get("/?a=b")
    assert redirected.status_code == 303 and redirected.headers["location"] == "/login?next=/%3Fa%3Db"
    form = {"user": "admin", "password": "p", "next": "/?a=b"}
    logged_in = browser.post("/login", data=form)
    assert logged_in.status_code == 303 and logged_in.headers["location"] == "/?a=b"
    cookie = logged_in.headers["set-cookie"]
    assert all(flag in cookie for flag in (f"{COOKIE}=admin:", "HttpOnly", "Secure", "SameSite=strict", "Path=/"))
    assert browser.get("/").status_code == 200


@pytest.mark.parametrize("wanted", ["//elsewhere.example", "https://elsewhere.example", "/\\elsewhere.example", ""])
def test_a_login_never_leads_to_another_website(node: ServedNode, wanted: str):
    answer = Browser(node.path, user="").post("/login", data={"user": "admin", "password": "p", "next": wanted})
    assert answer.headers["location"] == "/"


@pytest.mark.parametrize(
    "headers",
    [
        {"sec-fetch-site": "cross-site"},
        {"sec-fetch-site": "same-site"},
        {"host": "rebound.example"},
    ],
)
def test_requests_caused_by_other_websites_are_refused(node: ServedNode, headers: dict[str, str]):
    answer = Browser(node.path).post("/logout", headers=headers)
    assert answer.status_code == 403 and "set-cookie" not in answer.headers


def test_a_logout_ends_the_session(node: ServedNode):
    answer = Browser(node.path).post("/logout")
    assert answer.status_code == 303 and f'{COOKIE}=""' in answer.headers["set-cookie"]
    assert node.backend.login.ended == ["admin:0:signed"]


def test_a_logout_without_a_daemon_names_the_risk(node: ServedNode):
    """The browser forgets the ticket in any case."""
    browser = Browser(node.path)
    node.stop()
    answer = browser.post("/logout")
    assert "expires within two hours" in answer.text and f'{COOKIE}=""' in answer.headers["set-cookie"]


def test_browsers_without_fetch_metadata_must_send_our_origin(node: ServedNode):
    browser = Browser(node.path)
    del browser.headers["sec-fetch-site"]
    assert browser.post("/logout").status_code == 403
    assert browser.post("/logout", headers={"origin": "https://10.0.0.1:8006"}).status_code == 303


def test_an_open_page_receives_only_its_changed_parts(node: ServedNode):
    browser = Browser(node.path)
    parts = browser.get("/", headers={"x-parts": ""}).json()["parts"]
    known = ",".join(f"{name}={digest}" for name, (digest, _) in parts.items() if name != "nodes")
    assert list(browser.get("/", headers={"x-parts": known}).json()["parts"]) == ["nodes"]


def test_a_page_without_a_daemon_says_so(node: ServedNode):
    browser = Browser(node.path)
    node.stop()
    answer = browser.get("/")
    assert answer.status_code == 503 and "no daemon is listening" in answer.text


def test_names_in_the_cluster_are_shown_as_text(node: ServedNode):
    """HTML in a message does not become part of the page."""
    node.run_in_loop(lambda: node.backend.write_log("<script>alert(1)</script>", "clusterctl", "<b>", 6, 1))
    for page in ("/", "/history"):
        text = Browser(node.path).get(page).text
        assert "<script>alert" not in text and "&lt;script&gt;alert" in text and "<b>" not in text


def test_every_response_has_the_strict_policy(node: ServedNode):
    for path in ("/", "/login", "/static/live.js", "/missing"):
        policy = Browser(node.path).get(path).headers["content-security-policy"]
        assert "default-src 'none'" in policy and "unsafe" not in policy


def test_nodes_show_what_happens_without_them(node: ServedNode):
    """The page can be reduced to the nodes that are online or offline."""
    browser = Browser(node.path)
    text = browser.get("/nodes").text
    assert text.count("keeps working") == 3 and "/nodes/n1" in text
    assert "No node is offline" in browser.get("/nodes?only=offline").text


def test_each_node_has_a_page(node: ServedNode):
    browser = Browser(node.path)
    assert "Links from n1 to n2" in browser.get("/nodes/n2").text
    missing = browser.get("/nodes/n9")
    assert missing.status_code == 404 and "n9 is not a node of this cluster" in missing.text


def test_the_page_of_a_node_lists_its_guests(node: ServedNode, monkeypatch: pytest.MonkeyPatch):
    """A node whose files cannot be read has a page, too."""
    kinds = {1000: ("n2", "qemu"), 101: ("n2", "qemu"), 200: ("n2", "lxc"), 300: ("n3", "qemu")}
    guests = {"ids": {number: {"node": name, "type": kind} for number, (name, kind) in kinds.items()}}
    monkeypatch.setattr(node.backend, "special", lambda name: {"name": name, "text": json.dumps(guests)})
    text = Browser(node.path).get("/nodes/n2").text
    assert "<dt>Virtual machines</dt><dd>101, 1000</dd>" in text and "<dt>Containers</dt><dd>200</dd>" in text
    assert "<dt>Guests</dt><dd>none</dd>" in Browser(node.path).get("/nodes/n1").text

    def refuse(_: str) -> None:
        raise Refused("the files are damaged")

    monkeypatch.setattr(node.backend, "special", refuse)
    page = Browser(node.path).get("/nodes/n2")
    assert page.status_code == 200 and "<dt>Guests" not in page.text


def test_the_page_of_an_offline_node_has_no_outdated_values():
    with served(InventedCluster(3, "problem")) as browser:
        online, offline = (browser.get(f"/nodes/{name}").text for name in ("hp3", "hp2"))
    assert "<dt>If this node" in online and "running since" in online and "ms</td>" in online
    assert "<dt>If this node" not in offline and "running since" not in offline and "ms</td>" not in offline


def test_the_loss_of_quorum_leaves_guests_running():
    with served(InventedCluster(2, "healthy")) as browser:
        assert browser.get("/nodes").text.count("the cluster becomes read-only") == 2
    with served(InventedCluster(3, "lost")) as browser:
        assert "guests keep running" in browser.get("/").text


def test_a_single_node_is_a_risk():
    with served(InventedCluster(1, "healthy")) as browser:
        assert "If this node fails, the cluster is down." in browser.get("/").text
        assert "the cluster is down</strong>" in browser.get("/nodes").text


def test_links_are_grouped_and_name_their_state(node: ServedNode):
    text = Browser(node.path).get("/network").text
    assert "Link 0, from n1" in text and "/nodes/n2" in text


def test_files_are_shown_as_text(node: ServedNode):
    """HTML in a file is text, and binary files are described only."""
    with Client(node.path) as cluster:
        cluster.mkdir("docs")
        cluster.put("docs/a&b", b"<b>bold</b>")
        cluster.put("docs/binary", bytes(range(256)))
    browser = Browser(node.path, user="anna")
    assert "/files/docs/a%26b" in browser.get("/files/docs").text
    assert "&lt;b&gt;bold&lt;/b&gt;" in browser.get("/files/docs/a%26b").text
    assert "is not text" in browser.get("/files/docs/binary").text
    assert browser.get("/files/missing").status_code == 404
    assert browser.get("/files/%00").status_code == 400


@pytest.mark.parametrize(
    "path",
    [
        "priv/authkey.key",
        "priv",
        "nodes/n1/priv/key",
        "docs/../priv/authkey.key",
        "nodes//n1/priv/key",
        "nodes/n1/x.key",
    ],
)
def test_private_files_never_reach_a_browser(node: ServedNode, path: str):
    """Not even that of an administrator."""
    with Client(node.path) as cluster:
        cluster.mkdir("priv")
        cluster.put("priv/authkey.key", b"very secret")
        cluster.mkdir("nodes/n1/priv", parents=True)
        cluster.put("nodes/n1/priv/key", b"very secret")
        cluster.put("nodes/n1/x.key", b"very secret")
    browser = Browser(node.path)
    answer = browser.get(f"/files/{path.replace('..', '%2e%2e')}")
    assert answer.status_code != 200 and "very secret" not in answer.text
    assert "/files/priv" not in browser.get("/files").text


def test_a_wrong_password_does_not_clear_the_login_form(node: ServedNode, monkeypatch: pytest.MonkeyPatch):
    """The user's name, and the page that they wanted."""

    async def refuse(*_: str) -> None:
        raise Refused("wrong user name or password")

    monkeypatch.setattr(node.backend.login, "log_in", refuse)
    form = {"user": "anna", "password": "guessed", "next": "/history"}
    text = Browser(node.path, user="").post("/login", data=form).text
    assert 'name="user" value="anna"' in text and 'name="next" value="/history"' in text
    assert "wrong user name" in text and "guessed" not in text


@pytest.mark.parametrize("path", ["/login", "/theme", "/join/check"])
def test_other_websites_cannot_send_forms_without_a_session_either(node: ServedNode, path: str):
    """They could log in a visitor as another user, or use visitors to guess passwords."""
    answer = Browser(node.path, user="").post(path, data={"user": "x"}, headers={"sec-fetch-site": "cross-site"})
    assert answer.status_code == 403 and "set-cookie" not in answer.headers


def test_live_updates_need_a_session(node: ServedNode):
    assert Browser(node.path, user="").get("/live").status_code == 401


@pytest.mark.parametrize("host", ["a{b.example", "hp1:99999", "[::1"])
def test_an_invalid_host_is_refused(node: ServedNode, host: str):
    assert Browser(node.path).get("/", headers={"host": host}).status_code == 403


@pytest.mark.parametrize("theme", ["\u2603", "a\r\nb: c", "dark; Domain=x"])
def test_unknown_colors_are_not_stored(node: ServedNode, theme: str):
    answer = Browser(node.path).post("/theme", data={"theme": theme})
    assert answer.status_code == 303 and 'theme="";' in answer.headers["set-cookie"]


def test_a_form_that_is_too_large_is_refused(node: ServedNode):
    assert Browser(node.path).post("/theme", content=b"x" * 100_000).status_code == 400


def test_a_page_is_shown_even_if_its_old_session_cannot_be_renewed(node: ServedNode):
    """The user may have been identified by an API token."""
    browser = Browser(node.path, user="")
    browser.cookies.set(COOKIE, "a:0:" + "x" * 2000)
    assert browser.get("/", headers={"authorization": "Bearer admin:secret"}).status_code == 200


def test_the_login_page_asks_the_daemon_at_most_once_per_second(node: ServedNode, monkeypatch: pytest.MonkeyPatch):
    """Anyone can request it at any rate."""
    asked: list[int] = []
    status = node.backend.status
    monkeypatch.setattr(node.backend, "status", lambda: (asked.append(1), status())[1])
    browser = Browser(node.path, user="")
    assert all("lab" in browser.get("/login").text for _ in range(5))
    assert len(asked) == 1


def test_an_internal_error_shows_no_details():
    async def broken(_: Request) -> Response:
        raise ValueError("very secret")

    app = make_app([Route("/", broken)], lambda _: False)
    answer = TestClient(app, ORIGIN, raise_server_exceptions=False).get("/")
    assert answer.status_code == 500 and "secret" not in answer.text
    assert "content-security-policy" in answer.headers


def test_a_private_file_is_refused_without_another_login(node: ServedNode):
    answer = Browser(node.path).get("/files/priv/authkey.key")
    assert answer.status_code == 403 and "private files are not shown" in answer.text


def test_connections_of_users_are_replaced_last(node: ServedNode):
    admitted: list[str] = []
    assert Browser(node.path, on_admitted=admitted.append).get("/").status_code == 200
    assert Browser(node.path, user="stranger", on_admitted=admitted.append).get("/").status_code == 303
    assert admitted == ["10.0.0.9"]


async def test_a_session_that_ends_while_a_page_loads_gets_the_page_for_ended_sessions():
    """A command can end its own session just after the daemon has identified the user."""
    last = PlainTextResponse("the last command")
    cluster = SimpleNamespace(connect=AsyncMock(), status=AsyncMock(side_effect=Denied("no longer valid")))
    callers = SimpleNamespace(client_for=lambda _: nullcontext(cluster))
    page = Page(callers, cluster, "command.html", AsyncMock(), logged_out=lambda _: last)
    assert await page.show(Request({"type": "http", "method": "GET", "headers": []})) is last
