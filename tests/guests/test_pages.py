"""The web interface shows guests, starts and migrates them, and its metrics and problems know them."""

from __future__ import annotations

from collections.abc import Iterator
from urllib.parse import urlsplit

import pytest
from playwright.sync_api import Browser, Page, expect

from tests.guests.site import Site, needs_qemu
from tests.harness.pages import Pages, accessibility_faults
from tests.live.conftest import browser  # noqa: F401

pytestmark = [pytest.mark.full, needs_qemu, pytest.mark.usefixtures("browser")]


@pytest.fixture
def pages(browser: Browser, site: Site) -> Iterator[Pages]:  # noqa: F811
    opened = Pages(browser, site.cluster)
    yield opened
    opened.close()


def run_dialog(page: Page, button: str) -> None:
    page.get_by_role("button", name=button, exact=True).click()
    expect(page.get_by_role("status").first).to_contain_text("Done")
    page.get_by_role("link", name="Continue").click()


def test_a_guest_is_started_moved_and_taken(pages: Pages, site: Site) -> None:
    vmid = site.add_guest(shared=True, name="web")
    page = pages.open("/", node=3)
    page.get_by_role("link", name="Guests").click()
    page.get_by_role("link", name=f"{vmid} web").click()
    page.get_by_role("link", name="Start", exact=True).click()
    run_dialog(page, "Start")
    page.get_by_role("link", name="Migrate").click()
    page.get_by_role("radio", name="n2").check()
    expect(page.get_by_text(f"VM {vmid} can migrate from n1 to n2")).to_be_visible()
    run_dialog(page, "Migrate")
    site.check_runs_only_on(vmid, 2)
    assert accessibility_faults(page) == []
    metrics = page.request.get(pages.address("/metrics", 3)).text()
    assert f'clusterd_guest_info{{guest="{vmid}",name="web",node="n2",state="running"}} 1' in metrics
    site.kill_node(2)
    page.get_by_role("link", name="Recover from n2").click()  # the page has updated itself
    expect(page.get_by_text("problems need attention")).to_be_visible()
    assert (
        'clusterd_problems{check="guests",severity="warning"} 1'
        in page.request.get(pages.address("/metrics", 3)).text()
    )
    page.get_by_role("checkbox", name="n2 is powered off").check()
    run_dialog(page, "Recover")
    assert urlsplit(page.url).path == f"/guests/{vmid}" and site.owner(vmid) != "n2"


def test_a_guest_is_created_with_the_proposed_number_and_destroyed(pages: Pages, site: Site) -> None:
    site.put("datacenter.cfg", "next-id: lower=4000\n")
    page = pages.open("/guests", node=3)
    page.get_by_role("link", name="Create a VM").click()
    expect(page.get_by_text("the next free one, now 4000")).to_be_visible()
    page.get_by_label("Name").fill("db")
    run_dialog(page, "Create")
    page.get_by_role("link", name="4000 db").click()
    page.get_by_role("link", name="Change settings").click()  # a plain form
    page.get_by_label("Settings").fill("cores=3")
    assert accessibility_faults(page) == []
    run_dialog(page, "Run")
    assert "cores: 3\n" in site.read("nodes/n3/qemu-server/4000.conf")

    page.get_by_role("link", name="Tasks").click()
    assert accessibility_faults(page) == []
    task = page.get_by_role("link", name="guest set 4000 cores=3").get_attribute("href")
    elsewhere = pages.open(task or "", node=1)
    expect(elsewhere.get_by_text("The log is on n3")).to_be_visible()
    assert accessibility_faults(elsewhere) == []

    for command in ("ha add", "guest replicate", "guest drain", "guest shutdown", "guest destroy"):
        page.goto(pages.address(f"/change/{command.replace(' ', '-')}?ID=4000", 3))
        expect(page.get_by_text(f"clusterctl {command}")).to_be_visible()
    page.get_by_role("checkbox").check()
    run_dialog(page, "Destroy")
    expect(page.get_by_text("There are no guests.")).to_be_visible()


def test_maintenance_begins_and_ends_on_the_pages(pages: Pages, site: Site) -> None:
    vmid = site.add_guest(2)
    assert site.cluster.ctl(3, "guest", "start", str(vmid))[0] == 0
    page = pages.open("/guests", node=3)
    for label, is_on in (("Pause HA", True), ("Resume HA", False)):
        page.get_by_role("link", name=label).click()
        assert accessibility_faults(page) == []
        run_dialog(page, label)
        assert (site.cluster.ctl(3, "fs", "stat", "ha/maintenance")[0] == 0) == is_on
    page.goto(pages.address("/nodes/n2", 3))
    for word, is_home in (("Enter", False), ("Leave", True)):
        page.get_by_role("link", name=f"{word} maintenance").click()
        run_dialog(page, "Apply")
        assert (site.qemus(vmid) == [2]) == is_home
