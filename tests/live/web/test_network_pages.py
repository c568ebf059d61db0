"""Network changes in a real browser: they are on trial, and are confirmed or rolled back by themselves."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest
from playwright.sync_api import Browser, expect

from tests.harness.blocked_address import lab_with_a_blocked_address
from tests.harness.cluster import Cluster
from tests.harness.networks import run_inside
from tests.harness.pages import FLAGS, Pages, accessibility_faults

pytestmark = pytest.mark.full


def test_r079_a_link_is_added_in_four_clicks(pages: Pages) -> None:
    """The networks of all nodes are in a list with their measured quality. The new link is confirmed by all nodes."""
    page = pages.open("/")
    page.get_by_role("link", name="Network").click()
    page.get_by_role("link", name="Add a link").click()
    choice = page.get_by_role("radio", name=".3.0/24")
    expect(page.locator("label", has=choice)).to_contain_text("no loss")
    assert accessibility_faults(page) == []
    choice.click()
    expect(page.locator("#part-preview")).to_contain_text("ring2_addr")
    page.get_by_role("button", name="Apply").click()
    expect(page.locator("header")).to_contain_text("Change confirmed by all nodes at")
    expect(page.locator("#part-output")).to_contain_text("link 2 was added")
    page.get_by_role("button", name="Close").click()
    expect(page.locator("header")).not_to_contain_text("Change confirmed")
    page.get_by_role("link", name="Continue").click()
    expect(page.get_by_role("heading", name="Link 2")).to_be_visible()


@pytest.mark.needs("root", "nft")
def test_a_change_that_cuts_a_node_off_is_rolled_back(browser: Browser, tmp_path: Path) -> None:
    """The page shows what is missing, and then the rollback with its reason, even if it loses its own connection."""
    starter = tmp_path / "chromium"
    with lab_with_a_blocked_address(tmp_path) as (space, cluster, base):
        starter.write_text(f'#!/bin/sh\nexec ip netns exec {space} {shutil.which("chromium")} "$@"\n')
        starter.chmod(0o755)
        inside = browser.browser_type.launch(executable_path=starter, args=list(FLAGS))
        _change_addresses(PagesInside(space, inside, cluster), " ".join(f"n{n}={base}.100.{n}" for n in (1, 2, 3)))
        inside.close()


class PagesInside(Pages):
    """The pages of a lab in a network namespace."""

    def __init__(self, space: str, browser: Browser, cluster: Cluster) -> None:
        super().__init__(browser, cluster)
        self._space = space

    def _start_service(self, node: int) -> None:
        run_inside(self._space, "curl", "--insecure", "--silent", "--output", "/dev/null", self.address("/login", node))


def _change_addresses(pages: Pages, addresses: str) -> None:
    page = pages.open("/change/change-link?K=0")
    page.get_by_label("New addresses").fill(addresses)
    expect(page.locator("#part-preview")).to_contain_text("ring0_addr")
    page.get_by_role("button", name="Apply").click()
    bar = page.locator("#part-trial")
    expect(bar).to_contain_text("no contact with n3")
    expect(bar.locator("[data-until]")).to_contain_text("0:0")
    pages.expect_in_console("ERR_INTERNET_DISCONNECTED")
    page.context.set_offline(True)
    expect(bar.get_by_text("This browser has lost its connection to n1.")).to_be_visible()
    page.context.set_offline(False)
    expect(bar).to_contain_text("Change rolled back")
    expect(bar).to_contain_text("no contact with n3")
    expect(page.locator("#part-output")).to_contain_text("the previous configuration is active")
    pages.close()
