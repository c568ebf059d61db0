"""Dialogs about one node show what the user must know before a change."""

from __future__ import annotations

import json
import re
from collections.abc import Callable

import pytest

from clusterd.host.interfaces import ADDRESSES
from tests.clusterd.conftest import ServedNode
from tests.clusterd.web.browser import Browser, FakeUsers


@pytest.fixture
def node(serve: Callable[..., ServedNode]) -> ServedNode:
    """A served fake node with users."""
    return serve(users=FakeUsers())


@pytest.mark.slow
def test_an_online_node_is_removed_only_on_request(node: ServedNode):
    browser, address = Browser(node.path), "/change/remove-node?NODE=n3"
    assert "n3 is still online" in browser.get(address).text
    assert browser.post(address, data={"NODE": "n3", "run": "yes"}).status_code == 200
    assert browser.post(address, data={"NODE": "n3", "--leave": "yes", "run": "yes"}).status_code == 303


@pytest.mark.slow
def test_the_removal_of_an_offline_node_needs_one_more_click(node: ServedNode):
    """The dialog has no fields left to fill in, and shows which nodes may fail afterward."""
    node.backend.members = [1, 2]
    text = Browser(node.path).get("/change/remove-node?NODE=n3").text
    assert "n3 is offline" in text and "2 of 2 votes, 2 needed. No node may fail." in text
    assert 'type="checkbox"' not in text and ">Effect<" in text


def test_guests_are_named_before_their_node_is_removed(node: ServedNode, monkeypatch: pytest.MonkeyPatch):
    guests = '{"ids": {"100": {"node": "n3", "type": "qemu"}, "101": {"node": "n2", "type": "qemu"}}}'
    monkeypatch.setattr(node.backend, "special", lambda name: {"name": name, "text": guests})
    text = Browser(node.path).get("/change/remove-node?NODE=n3").text
    assert "Guests on n3: 100." in text and 'name="--force"' in text


def test_a_new_address_is_chosen_from_those_of_the_node(node: ServedNode):
    """Addresses that it already uses are not offered."""
    rows = [["eth0", "127.77.0.1", 24], ["eth4", "127.77.4.1", 24]]
    node.backend.values[ADDRESSES] = json.dumps(rows).encode()
    text = Browser(node.path).get("/change/address?NODE=n1").text
    assert re.findall(r'name="--address" value="([^"]*)"', text) == ["127.77.4.1"] and " 127.77.1.1" in text


@pytest.mark.slow
def test_the_maintenance_button_of_a_node_concerns_only_that_node(node: ServedNode):
    browser, address = Browser(node.path), "/change/node-maintenance?NODE=n3"
    assert f'href="{address}">Enter maintenance<' in browser.get("/nodes/n3").text
    assert "clusterctl node maintenance n3 on" in browser.get(address).text
