"""The setup page of a host that is not in a cluster, with a fake root process behind it."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable
from typing import Any, cast

import pytest
from starlette.testclient import TestClient

from clusterd.admin.cluster.join_info import JoinInfo
from clusterd.client import AsyncClient
from clusterd.web.app import make_app
from clusterd.web.changes import Changes
from clusterd.web.new_host.forms import Invitation, find_invitation
from clusterd.web.new_host.host_requests import Create, Join, ListNetworks, Request
from clusterd.web.new_host.one_time_link import OneTimeLink
from clusterd.web.new_host.pages import SetupPages
from clusterd.web.new_host.root_process import RootProcess

ORIGIN = "https://10.0.0.2:8007"
TOKEN = "AS6L2VA5CBQDNPEDIVVJILZO7M.NV2ZDQ4YIJYROGP2"
INFO = JoinInfo("10.0.0.1", fingerprint="AB:" * 31 + "AB", cluster="prod", links={0: "10.0.0.1"}).encode()
NETWORKS = {
    "networks": [
        {
            "interface": f"eth{number}",
            "address": f"10.{number}.0.2",
            "network": f"10.{number}.0.0/24",
            "mtu": 1500,
            "connected": True,
            "speed": 1000,
            "neighbors": number,
            "latency_s": 0.0002 if number else None,
            "loss": 0.0,
        }
        for number in range(2)
    ],
    "clusters": [{"name": "prod", "node": "hp1", "address": "10.0.0.1"}],
    "default": "10.0.0.2",
}


class FakeRoot:
    """Records the requests. Commands succeed, except those for the cluster or the member `fails`."""

    def __init__(self) -> None:
        self.requests: list[Create | Join] = []

    async def send(self, request: Request, on_output: Callable[[str], Awaitable[None]] | None = None) -> dict[str, Any]:
        if isinstance(request, ListNetworks):
            return NETWORKS
        self.requests.append(request)
        assert on_output is not None
        await on_output(json.dumps({"kind": "ok", "text": request.kind}))
        if "fails" in request.shown_words():
            return {"status": 1}
        once = "secret" if isinstance(request, Create) else ""
        return {"status": 0} if request.dry_run else {"status": 0, "certificate": "AB:CD", "once": once, "cluster": "c"}


class SetupSite:
    """The page's application."""

    def __init__(self) -> None:
        self.root, self.finished = FakeRoot(), asyncio.Event()
        link, changes = OneTimeLink("secret"), Changes(AsyncClient(""))
        pages = SetupPages("hp2", link, cast(RootProcess, self.root), changes, self.finished)
        self._app = make_app(pages.routes, lambda name: name == "hp2")
        self.browser = self.new_browser()

    def new_browser(self, address: str = "10.0.0.9") -> TestClient:
        browser = TestClient(self._app, ORIGIN, follow_redirects=False, client=(address, 4000))
        browser.headers["sec-fetch-site"] = "same-origin"
        return browser


@pytest.fixture
def site() -> SetupSite:
    """The application, with a browser that has used the link."""
    made = SetupSite()
    assert made.browser.post("/login", data={"once": "secret"}).headers["location"] == "/"
    return made


def test_a_link_works_for_one_browser(site: SetupSite):
    """Others cannot see anything, and cannot use the link again."""
    other = site.new_browser()
    for path in ("/", "/create", "/join", "/progress", "/continue", "/live"):
        assert other.get(path).headers["location"] == "/login", path
    assert other.post("/join/run").headers["location"] == "/login"
    assert "already used by another browser" in other.post("/login", data={"once": "secret"}).text
    assert "/create" in site.browser.get("/").text


def test_wrong_links_are_limited_by_address(site: SetupSite):
    stranger = site.new_browser("10.0.0.66")
    answers = [stranger.post("/login", data={"once": f"guess{number}"}).text for number in range(6)]
    assert "this link is not valid" in answers[4] and "wait a minute" in answers[5]


def test_another_website_cannot_use_the_session(site: SetupSite):
    headers = {"sec-fetch-site": "cross-site"}
    assert site.browser.post("/create", data={"name": "prod", "run": "yes"}, headers=headers).status_code == 403
    assert site.root.requests == []


def test_networks_are_listed_with_their_quality(site: SetupSite):
    page = site.browser.get("/create").text
    assert "10.1.0.0/24" in page and "0.2\xa0ms</span> to 1 neighbor" in page and "no neighbor" in page
    assert page.count('<option value="7">Link 7</option>') == 2


def test_r040_the_chosen_networks_become_links(site: SetupSite):
    form = {"name": "prod", "link 10.0.0.2": "1", "link 10.1.0.2": "0", "priority 10.1.0.2": "9", "password": "long"}
    preview = site.browser.post("/create", data=form).text
    assert "clusterctl create prod --link0 10.1.0.2,priority=9 --link1 10.0.0.2" in preview
    assert site.browser.post("/create", data={**form, "run": "yes"}).headers["location"] == "/progress"
    site.browser.get("/progress")
    checked, created = site.root.requests
    assert checked.dry_run and not checked.password, "a preview needs no password"
    assert (created.dry_run, created.password) == (False, "long")


def test_two_networks_cannot_be_the_same_link(site: SetupSite):
    form = {"name": "prod", "link 10.0.0.2": "0", "link 10.1.0.2": "0"}
    assert "link 0 has two addresses" in site.browser.post("/create", data={**form, "run": "yes"}).text
    assert site.root.requests == []


def test_a_failed_creation_can_be_repeated(site: SetupSite):
    site.browser.post("/create", data={"name": "fails", "run": "yes"})
    page = site.browser.get("/progress").text
    assert "Failed" in page and 'href="/create"' in page
    assert site.browser.get("/create").status_code == 200


def test_r069_joining_announces_the_certificate_and_ends_the_session(site: SetupSite):
    """Checks come first. Then the page shows the new certificate's fingerprint, before the browser meets it."""
    assert site.browser.post("/join/run").headers["location"] == "/join", "nothing was checked yet"
    checks = site.browser.post("/join", data={"invitation": TOKEN, "member": "10.0.0.1"}).text
    assert "new certificate" in checks and TOKEN not in checks
    site.browser.post("/join/run")
    page = site.browser.get("/progress").text
    assert "AB:CD" in page and site.browser.get("/join").headers["location"] == "/progress"
    assert [one.dry_run for one in site.root.requests] == [True, False]
    assert site.browser.get("/continue").headers["location"] == "https://10.0.0.2:8006/"
    assert site.finished.is_set() and site.browser.get("/").headers["location"] == "/login"


def test_a_failed_check_keeps_the_form(site: SetupSite):
    """It keeps everything that was typed, except the password."""
    form = {"invitation": "fails", "password": "copper-kettle-41", "link 10.1.0.2": "3"}
    for page in (site.browser.post("/join", data=form).text, site.browser.get("/join").text):
        assert ">fails</textarea>" in page and '<option value="3" selected>' in page
        assert "copper-kettle-41" not in page
    assert site.browser.post("/join/run").headers["location"] == "/join"


def test_the_code_reaches_the_command_only_on_its_standard_input(site: SetupSite):
    form = {"invitation": "fails", "password": "copper-kettle-41", "code": "081 804"}
    assert "081 804" not in site.browser.post("/join", data=form).text
    (request,) = site.root.requests
    assert (request.secret, request.code, request.dry_run) == ("copper-kettle-41", "081804", True)


def test_r079_a_joining_host_can_choose_its_links(site: SetupSite):
    form = {"invitation": JOIN_TOKEN, "link 10.0.0.2": "0", "link 10.1.0.2": "1"}
    checks = site.browser.post("/join", data=form).text
    assert "clusterctl join 10.0.0.1 --link0 10.0.0.2 --link1 10.1.0.2" in checks


def test_the_creator_of_a_cluster_is_logged_in(site: SetupSite):
    """Without a password, there would be no other way than the console."""
    site.browser.post("/create", data={"name": "prod", "run": "yes"})
    site.browser.get("/progress")
    assert site.browser.get("/continue").headers["location"].startswith("https://10.0.0.2:8006/login?once=secret")


JOIN_TOKEN = f"""{TOKEN}

Valid for one host until 16:30.
On that host, run this command and enter the token:

  clusterctl join 10.0.0.1
"""
JOIN_INFO = f"""{INFO}

On the new host, run `clusterctl join` with this string. The command asks for the
cluster's password or a one-time token, which `clusterctl node invite` creates.

Address:      10.0.0.1
"""


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (JOIN_TOKEN, ("10.0.0.1", TOKEN)),
        (JOIN_INFO, (INFO, "")),
        (f"{TOKEN}\n\n  clusterctl join 10.0.0.1", ("10.0.0.1", TOKEN)),
        (f"echo {TOKEN} | clusterctl join 10.0.0.1:8009 --token-file -", ("10.0.0.1:8009", TOKEN)),
        (f"{INFO}\n{TOKEN}", (INFO, TOKEN)),
        (f"{INFO[:70]}\n{INFO[70:]}", (INFO, "")),
        (f" {TOKEN.lower()} ", ("", TOKEN)),
        ("fd00::1", ("fd00::1", "")),
        ("hp1:8006", ("hp1:8006", "")),
        ("", ("", "")),
    ],
)
def test_copied_texts_are_understood(text: str, expected: tuple[str, str]):
    assert find_invitation(text) == Invitation(*expected)
