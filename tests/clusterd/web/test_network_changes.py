"""Network changes: the dialogs for links, and the bar with the change on trial."""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Mapping
from typing import Any

import pytest

from tests.clusterd.conftest import ServedNode
from tests.clusterd.web.browser import Browser, FakeUsers


@pytest.fixture
def node(serve: Callable[..., ServedNode]) -> ServedNode:
    """A served fake node with users. Its cluster has the links 0 and 1."""
    return serve(users=FakeUsers())


def set_cluster(node: ServedNode, **fields: Any) -> None:
    """Add these fields to the status of the cluster."""
    status = node.backend.status

    def changed() -> Mapping[str, Any]:
        return {**status(), "cluster": {**status()["cluster"], **fields}}

    node.backend.status = changed  # type: ignore[method-assign]


def show_cluster(node: ServedNode, **fields: Any) -> str:
    """Return a page of a cluster whose status has these additional fields."""
    set_cluster(node, **fields)
    return Browser(node.path).get("/history").text


def test_the_change_on_trial_is_on_every_page(node: ServedNode):
    """With its countdown, what is missing, and a button that rolls it back."""
    trial = {"until": time.time() + 43, "missing": ["no contact with n3"], "changed": ["link 2: added"]}
    text = show_cluster(node, trial=trial)
    assert '<div class="trial">' in text and "no contact with n3" in text and "link 2: added" in text
    assert f'data-until="{trial["until"]}">0:4' in text and 'action="/change/undo"' in text


def test_the_end_of_a_trial_is_shown_with_the_reasons(node: ServedNode):
    outcome = {"config_version": 2, "confirmed": False, "reasons": ["no contact with n3"], "changed": []}
    last = {**outcome, "time": time.time() - 5}
    assert "Reason: no contact with n3" in show_cluster(node, last_trial=last)
    assert "Change rolled back" not in show_cluster(node, last_trial={**last, "time": time.time() - 3600})


@pytest.fixture
def ended(node: ServedNode) -> ServedNode:
    """A served node that has just rolled back a change."""
    last = {"config_version": 2, "confirmed": False, "reasons": [], "changed": ["link 1: mcastport: 1 -> 2"]}
    set_cluster(node, last_trial={**last, "time": time.time() - 5})
    return node


def test_a_closed_outcome_stays_closed(ended: ServedNode):
    browser = Browser(ended.path)
    sent = re.search('name="time" value="([0-9.]+)"', browser.get("/history").text)
    assert sent
    answer = browser.post("/outcome", data={"time": sent[1], "next": "/history"})
    assert answer.headers["location"] == "/history" and "Change rolled back" not in browser.get("/history").text


def test_the_next_command_hides_an_earlier_outcome(ended: ServedNode):
    """Otherwise, the page shows the results of two changes."""
    browser = Browser(ended.path)
    started = browser.post("/change/undo", data={"run": "yes"})
    assert "Change rolled back" not in browser.get(started.headers["location"]).text


def test_without_quorum_no_outcome_is_shown(ended: ServedNode):
    """It would look like the reason, or like good news."""
    ended.backend.quorate = False
    assert "Change rolled back" not in Browser(ended.path).get("/history").text
