"""The dialogs about nodes change a real cluster, with the permissions of the page's user."""

from __future__ import annotations

import html
import re
from collections.abc import Callable, Iterator

import pytest
from anyio.from_thread import start_blocking_portal

from clusterd.client import Denied
from clusterd.web.callers import COOKIE
from tests.clusterd.web.browser import Browser
from tests.harness.cluster import Cluster
from tests.harness.waiting import wait_until

pytestmark = pytest.mark.full


@pytest.fixture
def three(lab: Callable[..., Cluster]) -> Cluster:
    return lab(3)


@pytest.fixture
def browser(three: Cluster) -> Iterator[Browser]:
    """Yield an administrator's browser in front of node 1."""
    with three.client(1) as client:
        ticket = client.log_in("127.0.0.1", "", client.create_web_link()["secret"])["ticket"]
    visitor = Browser(three.lab.socket(1), user="")
    visitor.cookies.set(COOKIE, ticket)
    with start_blocking_portal() as visitor.portal:  # one event loop for all requests, so that commands continue
        yield visitor


def change(browser: Browser, dialog: str, **form: str) -> str:
    """Submit a dialog, and wait until its command has succeeded. Return its page."""
    answer = browser.post(f"/change/{dialog}", data={**form, "run": "yes"})
    assert answer.status_code == 303, answer.text

    def ended() -> str:
        text = browser.get(answer.headers["location"]).text
        return "" if "<strong>Running</strong>" in text else text

    text = wait_until(ended, f"{dialog} has ended", 60)
    assert '<strong class="ok">Done</strong>' in text, html.unescape(re.sub("<[^>]*>", "", text))
    return text


def test_votes_addresses_names_and_the_nodelist_are_changed(browser: Browser, three: Cluster) -> None:
    """A dead node is removed without options."""
    change(browser, "votes", NODE="n1", **{"--votes": "2"})
    other = three.status(1)["nodes"][1]["addresses"][1].replace(".1.2", ".5.2")  # of the lab's unused link 5
    change(browser, "address", NODE="n2", **{"--link": "1", "--address": other})
    change(browser, "rename-node", NODE="n2", NEW="hp2")
    change(browser, "rename-cluster", **{"--cluster": "prod"})
    three.kill(3)
    wait_until(lambda: three.members(1) == [1, 2], "n3 is offline")
    change(browser, "remove-node", NODE="n3")
    status = three.status(1)
    assert [(node["name"], node["votes"]) for node in status["nodes"]] == [("n1", 2), ("hp2", 1)]
    assert status["cluster"]["name"] == "prod" and status["nodes"][1]["addresses"][1] == other


@pytest.mark.parametrize("dialog, form", [("rotate-key", {}), ("remove-node", {"NODE": "n3"})])
def test_a_command_that_ends_all_sessions_is_shown_to_its_end(
    browser: Browser, three: Cluster, dialog: str, form: dict[str, str]
) -> None:
    three.kill(3)
    wait_until(lambda: three.members(1) == [1, 2], "n3 is offline")
    text = change(browser, dialog, **form)
    assert "Log in again" in text and "could be replaced" not in text and "could not be read" not in text
    assert browser.get("/").headers["location"] == "/login"
    with pytest.raises(Denied), three.client(2) as client:
        client.renew_session(browser.cookies[COOKIE])


def test_a_node_continues_alone_after_a_promise(browser: Browser, three: Cluster) -> None:
    three.kill(2, 3)
    wait_until(lambda: three.members(1) == [1], "the others are gone")  # their votes count until then
    change(browser, "expected", N="1", promised="yes")
    assert three.status(1)["quorum"]["quorate"]
