"""The page on which users enable their own second factor."""

from __future__ import annotations

import re
from collections.abc import Callable

from clusterd.web.callers import COOKIE
from tests.clusterd.conftest import ServedNode
from tests.clusterd.web.browser import Browser, FakeUsers


def test_a_viewer_keeps_the_new_key_after_a_typo_and_the_session_after_the_change(serve: Callable[..., ServedNode]):
    browser = Browser(serve(users=FakeUsers()).path, "anna")
    page = browser.get("/account")
    (key,) = re.findall('name="key" value="(.*?)"', page.text)
    assert "<svg" in page.text and f"secret={key}" in page.text and page.headers["cache-control"] == "no-store"
    refused = browser.post("/account", data={"key": key, "password": "wrong", "code": "123456"})
    assert "wrong password" in refused.text and f'value="{key}"' in refused.text
    done = browser.post("/account", data={"key": key, "password": "right", "code": "123456"})
    assert done.headers["location"] == "/account" and "admin:1:signed" in done.cookies[COOKIE]
