"""Files in a real browser: an open editor keeps what was typed, whatever happens in the meantime."""

from __future__ import annotations

import pytest
from playwright.sync_api import expect

from tests.harness.pages import Pages

pytestmark = pytest.mark.full


@pytest.mark.system
def test_two_people_edit_the_same_file(pages: Pages) -> None:
    """The editor announces the other change, and saving shows both versions."""
    with pages.cluster.client(2) as other:
        other.put("notes", b"one\r\ntwo\r\n")
        page = pages.open("/files/notes")
        page.get_by_role("link", name="Edit").click()
        text = page.locator("textarea")
        text.fill("one\nmine\n")
        other.put("notes", b"one\r\ntheirs\r\n")
        expect(page.get_by_text("This file has just been changed")).to_be_visible()
        page.get_by_role("button", name="Save").click()
        expect(page.locator(".output .removed")).to_have_text("-theirs")
        expect(text).to_have_value("one\nmine\n")
        page.get_by_role("button", name="Overwrite").click()
        expect(page).to_have_url(pages.address("/files/notes"))
        assert other.cat("notes", linearizable=True)["data"] == b"one\r\nmine\r\n"


def test_a_text_survives_a_logout_in_another_tab(pages: Pages) -> None:
    """The user logs in again in a new tab, and saves."""
    pages.expect_in_console("401|403|503")
    with pages.cluster.client(1) as cluster:
        cluster.put("draft", b"")
    page, other = pages.open("/files/draft?edit=0"), pages.open("/")
    page.locator("textarea").fill(text := "typed " * 10_000)  # more than the server would return
    other.get_by_role("button", name="Log out").click()
    expect(page.locator("#live")).to_contain_text("Your session has ended")
    page.get_by_role("button", name="Save").click()
    expect(page.get_by_role("alert")).to_contain_text("Not saved")
    expect(page.locator("textarea")).to_have_value(text)
    pages.open("/")
    page.get_by_role("button", name="Save").click()
    expect(page).to_have_url(pages.address("/files/draft"))
