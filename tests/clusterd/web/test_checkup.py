"""The page that checks this node."""

from __future__ import annotations

import re
from collections.abc import Callable

import pytest
from anyio.from_thread import start_blocking_portal

from tests.clusterd.conftest import ServedNode
from tests.clusterd.web.browser import Browser, FakeUsers


@pytest.mark.slow
def test_findings_are_shown_worst_first_and_skipped_checks_with_their_reason(serve: Callable[..., ServedNode]):
    browser = Browser(serve(users=FakeUsers()).path)
    with start_blocking_portal() as browser.portal:  # one event loop for all requests, so that the command continues
        address = browser.post("/checks").headers["location"]
        while "<strong>Running</strong>" in (text := browser.get(address).text):
            pass
    results = re.findall("<strong>(ok|warning|problem)</strong>", text)
    order = ["problem", "warning", "ok"]
    assert "ok" in results and results == sorted(results, key=order.index)
    assert "as root on n1" in text and "<dt>" in text


def test_viewers_cannot_start_checks(serve: Callable[..., ServedNode]):
    node = serve(users=FakeUsers())
    assert Browser(node.path, user="anna").post("/checks").status_code == 403
