"""The addresses that nodes publish, from which `clusterctl link add` selects."""

from __future__ import annotations

import json
from types import SimpleNamespace
from typing import Any, cast

import pytest

from clusterd.admin.cluster import join_steps
from clusterd.admin.shared.addresses import published_addresses
from clusterd.host import interfaces, resolver
from tests.clusterd.config.samples import config_of, three


def published(value: Any) -> list[interfaces.InterfaceAddress]:
    client = SimpleNamespace(value=lambda key, node: {"data": json.dumps(value).encode()})
    return published_addresses(cast(Any, client), "hp2")


def test_the_addresses_of_another_node():
    """Published addresses are decoded without changes."""
    assert published([["eth0", "10.0.0.2", 24]]) == [interfaces.InterfaceAddress("eth0", "10.0.0.2", 24)]


@pytest.mark.parametrize("value", [5, [5], [["eth0"]], [["eth0", "eth1", 24]], [["eth0", "10.0.0.2", 99]]], ids=str)
def test_unknown_formats_are_ignored(value: Any):
    """Addresses in an unknown format are ignored, because a node may run another version."""
    assert published(value) == []


@pytest.mark.parametrize(
    ("address", "known"), [("n2", True), ("10.0.0.2", True), ("FD00:0::2", True), ("10.9.9.2", False), ("n9", False)]
)
def test_a_member_is_found_by_any_of_its_names_and_addresses(address: str, known: bool, monkeypatch: Any):
    """A member is also found by an address outside the cluster's links, which a repeated `add` may use."""
    monkeypatch.setattr(resolver, "choose_address", lambda answers, version: None)
    monkeypatch.setattr("socket.getaddrinfo", lambda *_, **how: [])
    other = json.dumps([["eth1", "fd00::2", 64]]).encode()
    client = SimpleNamespace(value=lambda key, node: {"data": other if node == "n2" else b"[]"})
    assert join_steps.is_member(config_of(three()), address, cast(Any, client)) is known
