"""The page with the options, users, tokens, keys and certificates."""

from __future__ import annotations

import html
import re
from collections.abc import Callable

import pytest
from anyio.from_thread import start_blocking_portal

from clusterd.cli.root import ROOT
from clusterd.client import Client
from clusterd.web.settings import SETTINGS, read_settings
from tests.clusterd.conftest import ServedNode
from tests.clusterd.fake import CONFIG
from tests.clusterd.web.browser import Browser, FakeUsers

SECRET = "a-long-and-random-secret-7391"


@pytest.fixture
def node(serve: Callable[..., ServedNode]) -> ServedNode:
    """A served fake node with users."""
    return serve(users=FakeUsers())


def values_of(totem: str = "") -> dict[str, tuple[str, bool]]:
    text = CONFIG.replace("  version: 2\n", f"  version: 2\n{totem}")
    return {one.setting.key: (one.text, one.changed) for one in read_settings(text, 1)}


def test_settings_show_whether_they_have_been_changed():
    assert values_of()["totem.confirm"] == ("60 s", False)
    assert values_of("  confirm: 90\n")["totem.confirm"] == ("90 s", True)


def test_the_shown_value_is_one_that_can_be_chosen():
    for one in read_settings(CONFIG, 1):
        assert not one.setting.choices or one.value in one.setting.choices


def test_every_setting_is_a_known_key():
    """`clusterctl config set` accepts each of them."""
    convert = ROOT.find("config set").arguments[0].type.parse
    assert [convert(one.key) for one in SETTINGS] == [one.key for one in SETTINGS]


def keys_on(browser: Browser, address: str) -> list[str]:
    """Return the configuration keys that a page shows beside its labels."""
    return re.findall('<code class="key">(.*?)</code>', browser.get(address).text)


@pytest.mark.parametrize("user", ["admin", "anna"])
def test_the_page_shows_the_key_of_each_setting(node: ServedNode, user: str):
    keys = keys_on(Browser(node.path, user=user), "/options")
    assert keys == ["totem.cluster_name", *(one.key for one in SETTINGS)]


@pytest.mark.slow
@pytest.mark.parametrize("dialog", ["setting", "reset-setting"])
@pytest.mark.parametrize("key", ["totem.token", "quorum.auto_tie_breaker"])  # a number and a choice
def test_a_dialog_shows_the_key_of_its_setting(node: ServedNode, dialog: str, key: str):
    assert keys_on(Browser(node.path), f"/change/{dialog}?KEY={key}") == [key]


def test_the_datacenter_options_show_their_keys(node: ServedNode):
    keys = keys_on(Browser(node.path), "/options/datacenter")
    assert keys == ["migration: network", "migration: type", "next-id: lower", "next-id: upper"]


@pytest.mark.slow
def test_a_setting_is_changed_with_a_command(node: ServedNode):
    page = Browser(node.path).get("/change/setting?KEY=totem.confirm").text
    assert "clusterctl config set totem.confirm 60" in page
    assert (
        "clusterctl config set totem.confirm --unset"
        in Browser(node.path).get("/change/reset-setting?KEY=totem.confirm").text
    )


@pytest.mark.slow
def test_a_new_token_is_shown_once(node: ServedNode):
    """It is not among the outputs of commands, which a page could show again."""
    browser = Browser(node.path)
    form = {"NAME": "grafana", "--role": "viewer", "--days": "30", "run": "yes"}
    created = browser.post("/change/create-token", data=form)
    assert created.status_code == 200 and ">grafana:" in created.text and created.headers["cache-control"] == "no-store"
    again = browser.post("/change/create-token", data=form).text
    assert "already exists" in again and 'value="grafana"' in again
    listed = browser.get("/options").text
    assert "grafana" in listed and "grafana:" not in listed


@pytest.mark.slow
def test_a_password_never_reaches_a_page(node: ServedNode):
    form = {"NAME": "carla", "--role": "viewer", "--password-file": SECRET, "run": "yes"}
    browser = Browser(node.path)
    with start_blocking_portal() as browser.portal:  # one event loop for all requests, in which the command runs
        started = browser.post("/change/add-user", data=form)
        while "Running" in (page := browser.get(started.headers["location"]).text):
            pass
        assert "carla was added" in page and SECRET not in page
        assert "carla" in browser.get("/options").text
    with Client(node.path) as cluster:
        assert SECRET.encode() not in cluster.cat("priv/web/users/carla")["data"]


def test_a_failed_command_leads_back_to_the_filled_form(node: ServedNode):
    """Without the password."""
    form = {"NAME": "carla", "--role": "admin", "--password-file": "short", "run": "yes"}
    browser = Browser(node.path)
    with start_blocking_portal() as browser.portal:
        started = browser.post("/change/add-user", data=form)
        while "Running" in (page := browser.get(started.headers["location"]).text):
            pass
        back = re.search('href="([^"]+)">Back to the form', page)
        assert back and "short" not in back[1]
        filled = browser.get(html.unescape(back[1])).text
    assert 'value="carla"' in filled and 'value="admin" checked' in filled and "At least 8 characters" in filled


def test_viewers_see_the_settings_only(node: ServedNode):
    text = Browser(node.path, user="anna").get("/options").text
    assert "Only administrators can see the users" in text and "/change/" not in text
    assert "Only administrators can change" in text and " disabled" not in text
