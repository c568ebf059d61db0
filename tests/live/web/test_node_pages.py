"""Hosts join and leave a cluster through the web interface, in a real browser.

The numbers in the test names refer to tests/proxmox-manual.md.
"""

from __future__ import annotations

import json
from collections.abc import Iterator

import pytest
from playwright.sync_api import Browser, Page, expect

from tests.harness.hosts import NamespaceHost, hosts
from tests.harness.pages import Pages, accessibility_faults

pytestmark = [pytest.mark.full, pytest.mark.needs("root")]
PATIENCE = 60_000  # milliseconds


@pytest.fixture
def two(browser: Browser, tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[NamespaceHost]]:
    """Yield host hp1, a cluster that the browser can reach, and host hp2."""
    with hosts(tmp_path_factory.mktemp("hosts"), ["hp1", "hp2"]) as made:
        made[0].connect_tests()
        made[0].ctl("create", "prod")
        yield made


def log_in(browser: Browser, host: NamespaceHost) -> Page:
    context = browser.new_context(ignore_https_errors=True, permissions=["clipboard-read", "clipboard-write"])
    context.set_default_timeout(PATIENCE)
    page = context.new_page()
    page.goto(json.loads(host.ctl("web", "--json").stdout)["url"])
    page.get_by_role("button", name="Log in").click()
    return page


@pytest.mark.system
def test_r060_a_host_joins_after_two_clicks_and_a_paste(browser: Browser, two: list[NamespaceHost]) -> None:
    """The copied command runs unchanged on the new host. Then the page shows the node, which can be removed there."""
    one, new = two
    page = log_in(browser, one)
    page.get_by_role("button", name="Add a node").click()
    page.get_by_role("button", name="Copy").first.click()
    expect(page.get_by_role("button", name="Copied")).to_be_visible()
    new.run_line(page.evaluate("navigator.clipboard.readText()"))
    page.get_by_role("link", name="Show hp2").click(timeout=PATIENCE)
    expect(page.get_by_role("heading", level=1)).to_have_text("hp2")

    page.get_by_role("link", name="Remove").click()
    page.get_by_label("stop its daemon").check()
    page.get_by_role("button", name="Remove").click()
    expect(page.get_by_text("Done", exact=True)).to_be_visible(timeout=PATIENCE)
    expect(page.get_by_role("link", name="Log in again")).to_be_visible()  # a removal ends all sessions
    page = log_in(browser, one)
    page.get_by_role("link", name="Nodes", exact=True).click()
    expect(page.get_by_role("link", name="hp1")).to_be_visible()
    expect(page.get_by_role("link", name="hp2")).to_have_count(0)


@pytest.mark.parametrize("colors", ["light", "dark"])
def test_dialogs_and_invitations_are_accessible(pages: Pages, colors: str) -> None:
    page = pages.open("/nodes", color_scheme=colors)
    page.get_by_role("button", name="Add a node").click()
    page.get_by_text("Join with the cluster's password").click()
    faults = accessibility_faults(page)
    for path in ("remove-node?NODE=n2", "votes?NODE=n2", "arbiter", "expected"):
        page.goto(pages.address(f"/change/{path}"))
        faults += [f"{path}: {fault}" for fault in accessibility_faults(page)]
    assert faults == []


def test_the_way_out_of_a_loss_of_quorum_appears_by_itself(pages: Pages) -> None:
    page = pages.open("/")
    pages.cluster.kill(2, 3)
    expect(page.get_by_role("heading", name="How to continue")).to_be_visible()
    assert accessibility_faults(page) == []
