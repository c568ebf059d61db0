"""Tests which addresses the firewall is opened for, given what the daemon reports."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from clusterd.client import Failed
from clusterd.firewall.__main__ import Follower
from clusterd.firewall.packet_filter import Packet
from transport.core import SilentLog


class FakeClient:
    """Answers like the daemon of a node with one link to another node."""

    def __init__(self) -> None:
        self.cluster: dict[str, Any] = {}
        self.remote = "10.0.0.2:5405"

    async def status(self) -> Any:
        return {"cluster": self.cluster}

    async def set_value(self, key: str, data: bytes) -> None:
        pass

    async def links(self) -> Any:
        return {"links": [{"local": "10.0.0.1:5405", "remote": self.remote}]}


async def test_previous_addresses_stay_open_until_a_change_is_confirmed():
    """The nodes may return to them. A node that was removed, or whose cluster does not want this, opens nothing."""
    follower, client = Follower("", SilentLog()), FakeClient()
    follower._client = client  # type: ignore[assignment]

    async def opened(**cluster: Any) -> set[str]:
        client.cluster = {"firewall": True, "removed": None, "trial": None} | cluster
        await follower._read_packets()
        assert follower._packets is not None
        return {packet.source for packet in follower._packets if packet.inward}

    assert await opened() == {"10.0.0.2"}
    client.remote = "10.9.0.2:5405"
    assert await opened(trial={"until": 1.0, "missing": []}) == {"10.0.0.2", "10.9.0.2"}
    assert await opened(trial=None) == {"10.9.0.2"}
    assert await opened(removed={"time": 1.0, "by": "hp2"}) == set()
    assert await opened(firewall=False) == set()


async def test_a_problem_is_reported_again_if_the_daemon_was_busy(monkeypatch: pytest.MonkeyPatch):
    """No later change may follow, so `status` would never show the problem."""
    monkeypatch.setattr("clusterd.firewall.__main__._RETRY", 0.0)
    follower, client = Follower("", SilentLog()), FakeClient()
    reported = asyncio.Event()

    async def set_value(key: str, data: bytes) -> None:
        if not calls:
            calls.append(data)
            raise Failed("not now")
        reported.set()

    class Firewall:
        def adapt(self, packets: frozenset[Packet]) -> list[str]:
            return ["a rule drops everything"]

    calls: list[bytes] = []
    client.set_value = set_value  # type: ignore[method-assign]
    follower._client, follower._firewall = client, Firewall()  # type: ignore[assignment]
    follower._packets = frozenset()
    follower._changed.set()
    task = asyncio.create_task(follower.follow_rules())
    await asyncio.wait_for(reported.wait(), 10)
    task.cancel()
    assert calls == [b"a rule drops everything"]


async def test_ports_are_closed_although_the_rules_change_at_the_same_time():
    """At the end, there is no later attempt: the ports would stay open."""
    follower, calls = Follower("", SilentLog()), list[frozenset[Packet]]()

    class BusyFirewall:
        def adapt(self, packets: frozenset[Packet]) -> list[str]:
            calls.append(packets)
            if len(calls) == 1:
                raise Failed("nft: Could not process rule: No such file or directory")
            return []

    follower._client, follower._firewall = FakeClient(), BusyFirewall()  # type: ignore[assignment]
    await follower.close_ports()
    assert calls == [frozenset(), frozenset()]
