"""Root's commands read what another node's daemon publishes about its network cards."""

from __future__ import annotations

import json

import pytest

from clusterd.host.wake_on_lan import Card, WakeFacts

MAC = "bc:24:11:00:00:01"


@pytest.mark.parametrize("mac", [7, None, [], "none"])
def test_an_invalid_address_makes_the_value_invalid(mac: object) -> None:
    assert WakeFacts.decode(json.dumps({"boot": "a", "cards": [["eno1", mac, True]]}).encode()) is None


@pytest.mark.parametrize(("name", "shown"), [("enp1s0.7", "enp1s0.7"), (";sh /tmp/x;", "_sh__tmp_x_")])
def test_a_name_cannot_add_a_command_to_the_advice_for_root(name: str, shown: str) -> None:
    sent = WakeFacts("a", (Card(name, MAC, False),))
    assert WakeFacts.decode(sent.encode()) == WakeFacts("a", (Card(shown, MAC, False),))
