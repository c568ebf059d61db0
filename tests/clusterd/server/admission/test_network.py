"""Members measure their paths to a joining host, with requests and answers that any version may have written."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable
from typing import Any

import pytest

from cfs.node_status.service import ValueChanged
from clusterd.server.admission.member_query import StatusValues
from clusterd.server.admission.network import ANSWER, ASK, MemberMeasurement
from tests.clusterd.fake_network import FakeNetwork, row
from transport.core import SilentLog

TARGET: Any = {"name": "hp4", "address": "10.0.0.4", "port": 5405, "link": 0}


class Members:
    """Node 1, and a node 2 whose answers a test chooses."""

    def __init__(self, answer: Callable[[str], Any]) -> None:
        self._answer = answer
        self._said: dict[tuple[int, str], bytes] = {}
        loop = asyncio.get_running_loop()
        names = {1: "hp1", 2: "hp2"}
        self.network: Any = FakeNetwork()
        values = StatusValues(loop, 1, lambda: names, self._say, self._heard, SilentLog())
        self.one = MemberMeasurement(values, self.network)

    def _heard(self, node: int, key: str) -> bytes:
        return self._said.get((node, key), b"")

    def _say(self, key: str, data: bytes) -> None:
        if key == ASK and data:
            self.publish(2, ANSWER, self._answer(json.loads(data)["id"]))

    def publish(self, node: int, key: str, value: Any) -> None:
        self._said[node, key] = json.dumps(value).encode()
        asyncio.get_running_loop().call_soon(self.one.on_value_changed, ValueChanged(node, key))


async def test_paths_are_reported_as_seen_from_the_host():
    """Each row contains the name of the member that measured the path."""
    members = Members(lambda ident: {"id": ident, "rows": [row("hp4", loss_there=0.5)]})
    rows = await members.one.from_all([TARGET], b"s" * 16, 0.5)
    assert [(one["name"], one["loss_there"], one["loss_back"]) for one in rows] == [("hp1", 0, 0), ("hp2", 0, 0.5)]


@pytest.mark.parametrize("rows", [[{}], [5], 5, [{"name": "hp4"}]])
async def test_an_invalid_answer_is_ignored(monkeypatch: pytest.MonkeyPatch, rows: Any):
    """A member with an invalid answer, for example from another version, is omitted from the result."""
    monkeypatch.setattr("clusterd.server.admission.network.GRACE", 0.05)
    members = Members(lambda ident: {"id": ident, "rows": rows})
    found = await members.one.from_all([TARGET], b"s" * 16, 0.5)
    assert [one["name"] for one in found] == ["hp1"]


@pytest.mark.parametrize(
    "wrong",
    [{"address": "slow.example"}, {"port": 99999}, {"link": None}, {"port": "5405"}],
    ids=lambda wrong: str(*wrong.values()),
)
async def test_only_ip_addresses_are_measured(wrong: dict[str, Any]):
    """Host names are not accepted as targets, because every member sends to them, and a name lookup could block them
    all."""
    members = Members(lambda ident: {})
    members.publish(2, ASK, {"id": "1", "targets": [TARGET | wrong], "secret": "00" * 16, "seconds": 0.5})
    await asyncio.sleep(0.01)
    assert members.network.asked == []
    members.publish(2, ASK, {"id": "1", "targets": [TARGET], "secret": "00" * 16, "seconds": 0.5})
    await asyncio.sleep(0.01)
    assert members.network.asked == [([TARGET], bytes(16), 0.5)]
