"""The web interface in a real browser, with real daemons behind it."""

from __future__ import annotations

import time

import pytest
from playwright.sync_api import Locator, Page, expect

from tests.harness.pages import PHONE, Pages, accessibility_faults
from tests.harness.totp import code_of

pytestmark = pytest.mark.full
ALL = (
    "/",
    "/nodes",
    "/nodes/n2",
    "/network",
    "/files",
    "/files/corosync.conf",
    "/files/corosync.conf?edit=0",
    "/files?new",
    "/files?quarantine",
    "/history",
    "/options",
    "/options/datacenter",
    "/change/remove-node",
)
"""One page of each kind."""
TABS = 12
"""More than the six connections that a browser opens to one host."""


def bar(page: Page) -> Locator:
    return page.locator(".bar")


@pytest.mark.system
def test_a_link_from_the_console_logs_in(pages: Pages) -> None:
    status, answer, problem = pages.cluster.ctl(1, "web")
    assert status == 0, problem
    page = pages.open("/login", login=None)
    page.goto(answer["url"])
    page.get_by_role("button", name="Log in").click()
    expect(page).to_have_url(pages.address("/"))
    expect(page.locator("#live")).to_contain_text("live")


def test_a_password_logs_in_after_a_wrong_one(pages: Pages) -> None:
    pages.expect_in_console("403")
    status, _, problem = pages.cluster.ctl(1, "user", "add", "anna", "--password-file", "-", stdin=b"correct horse")
    assert status == 0, problem
    page = pages.open("/network", login=None)
    for password in ("wrong", "correct horse"):
        page.get_by_label("User").fill("anna")
        page.get_by_label("Password").fill(password)
        page.get_by_role("button", name="Log in").click()
        if password == "wrong":
            expect(page.get_by_role("alert")).to_be_visible()
    expect(page.get_by_role("banner")).to_contain_text("anna · Log out")


def test_a_viewer_enables_a_second_factor_and_logs_in_on_another_node(pages: Pages) -> None:
    pages.expect_in_console("403")
    status, _, problem = pages.cluster.ctl(1, "user", "add", "bert", "--password-file", "-", stdin=b"correct horse")
    assert status == 0, problem
    page = pages.open("/", login=("bert", "correct horse"))
    page.get_by_role("link", name="bert").click()
    key = page.locator("#key").inner_text()
    assert accessibility_faults(page) == []
    page.get_by_label("Your password").fill("correct horse")
    page.get_by_label("Code from the app").fill(code_of(key))
    page.get_by_role("button", name="Enable").click()
    expect(page.get_by_text("Enabled.", exact=True)).to_be_visible()
    page = pages.open("/", node=2, login=None, **PHONE)
    for code in ("", code_of(key, time.time() + 30)):
        page.get_by_label("User").fill("bert")
        page.get_by_label("Password").fill("correct horse")
        page.get_by_label("Code").fill(code)
        page.get_by_role("button", name="Log in").click()
        if not code:
            expect(page.get_by_role("alert")).to_be_visible()
    expect(page.get_by_role("banner")).to_contain_text("bert · Log out")


def test_all_pages_are_accessible(pages: Pages) -> None:
    page = pages.open()
    faults = []
    for path in ALL:
        page.goto(pages.address(path))
        faults += [f"{path}: {fault}" for fault in accessibility_faults(page)]
    assert faults == []


def test_a_cut_between_other_nodes_is_shown_live(pages: Pages) -> None:
    """The page's node has this from the reports of the others."""
    network, overview = pages.open("/network?link=1"), pages.open("/")
    expect(network.get_by_text("All 12 paths between online nodes are up")).to_be_visible()
    pages.cluster.cut("2", "3", 1)
    expect(network.locator(".matrix .bad")).to_have_count(2)
    expect(overview.locator(".problems")).to_contain_text("link 1 between n2 and n3")
    pages.cluster.heal()
    expect(network.locator(".matrix .bad")).to_have_count(0)


@pytest.mark.system
def test_pages_show_lost_quorum_and_still_work(pages: Pages) -> None:
    """Everything stays readable, users can log in, and the pages show the return of quorum."""
    page = pages.open("/")
    pages.cluster.kill(2, 3)
    expect(bar(page)).to_contain_text("Not quorate")
    other = pages.open("/login", login=None, locale="en-US")
    other.goto(pages.cluster.ctl(1, "web")[1]["url"])
    other.get_by_role("button", name="Log in").click()
    for path in ALL:
        other.goto(pages.address(path))
        expect(other.locator("h1")).to_be_visible()
    pages.cluster.start(2, 3)
    expect(bar(page)).to_contain_text("Any one node may fail")


def test_a_page_survives_the_restart_of_its_node(pages: Pages) -> None:
    """Figures stay on the screen in grey, and are live again without a login."""
    pages.expect_in_console("ERR_|Failed to load resource")
    page = pages.open("/nodes")
    live = page.locator("#live")
    expect(live).to_contain_text("live")
    pages.cluster.kill(1)
    expect(live).to_contain_text("not responding")
    expect(bar(page).get_by_text("No contact with n1")).to_be_visible()
    expect(page.get_by_role("link", name="n2")).to_be_visible()
    pages.cluster.start(1)
    expect(live).to_contain_text("live")
    expect(live).not_to_contain_text("not responding")


def test_old_figures_are_not_live_if_only_the_daemon_hangs(pages: Pages) -> None:
    """The web service still answers, but with an error."""
    pages.expect_in_console("Failed to load resource")
    page = pages.open("/")
    live = page.locator("#live")
    expect(live).to_contain_text("live")
    pages.cluster.pause(1)
    expect(live).to_contain_text("not responding")
    pages.cluster.resume(1)
    expect(live).not_to_contain_text("not responding")


def test_a_logout_ends_the_other_tabs_but_keeps_what_was_typed(pages: Pages) -> None:
    pages.expect_in_console("401")
    nodes, dialog, last = (pages.open(path) for path in ("/nodes", "/change/rename-cluster", "/"))
    last.get_by_role("button", name="Log out").click()
    expect(nodes.get_by_role("button", name="Log in")).to_be_visible()
    expect(dialog.locator("#live")).to_contain_text("Your session has ended")


def test_a_page_does_not_refresh_itself_while_its_form_ends_the_session(pages: Pages) -> None:
    """The refresh would be refused, and the reload that follows would cancel the form's request."""
    leaving, staying = pages.open("/files"), pages.open("/files")
    leaving.evaluate("addEventListener('submit', (event) => event.preventDefault())")  # as if the answer were slow
    leaving.get_by_role("button", name="Log out").click()
    for name in ("while-leaving", "after-leaving"):  # by the second, the first has reached all tabs
        with pages.cluster.client(2) as client:
            client.put(name, b"")
        expect(staying.get_by_role("link", name=name)).to_be_visible()
    assert leaving.get_by_role("link", name="after-leaving").count() == 0


def test_a_double_click_makes_a_change_once(pages: Pages) -> None:
    page = pages.open("/change/make-directory")
    page.get_by_label("Path").fill("clicked")
    page.get_by_role("button", name="Create").dblclick()
    expect(page.locator("main [role=status]")).to_contain_text("Done")


def test_many_tabs_are_live(pages: Pages) -> None:
    tabs = [pages.open("/files") for _ in range(TABS)]
    with pages.cluster.client(2) as client:
        client.put("seen-in-all-tabs", b"")
    for tab in tabs:
        expect(tab.get_by_role("link", name="seen-in-all-tabs")).to_be_visible()


def test_pages_and_login_work_without_scripts(pages: Pages) -> None:
    page = pages.open("/login", login=None, java_script_enabled=False)
    page.goto(pages.cluster.ctl(1, "web")[1]["url"])
    page.get_by_role("button", name="Log in").click()
    for name in ("Nodes", "Network", "Files", "History", "Overview"):
        page.get_by_role("navigation").get_by_role("link", name=name).click()
        expect(page.get_by_role("navigation").locator("[aria-current]")).to_have_text(name)


def test_pages_fit_on_a_phone(pages: Pages) -> None:
    page = pages.open(**PHONE)
    wide = []
    for path in ALL:
        page.goto(pages.address(path))
        if page.evaluate("document.documentElement.scrollWidth") > PHONE["viewport"]["width"]:
            wide.append(path)
    assert wide == []


def test_html_in_names_and_files_is_text(pages: Pages) -> None:
    html = "<img src=x onerror=alert(1)>"
    with pages.cluster.client(1) as client:
        client.put(html, html.encode())
    page = pages.open("/files")
    page.get_by_role("link", name=html).click()
    expect(page.locator("pre")).to_have_text(html)
    expect(page.locator("img")).to_have_count(0)
