"""The map of statistics (corosync's stats.c)."""

from __future__ import annotations

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any, cast

import pytest

from clusterd.compat.corosync.cmap.session import CmapSession
from clusterd.compat.corosync.cmap.stats import INTERVAL, Statistics, link_stats, program_stats
from clusterd.compat.corosync.cmap.values import Value, as_integer, string, u8, u32, u64
from clusterd.compat.ipc.connection import Counters
from clusterd.compat.service import Credentials
from tests.clusterd.compat.corosync.cmap.requests import (
    ACCESS,
    ADD,
    DELETE,
    MODIFY,
    NOT_SUPPORTED,
    OK,
    PREFIX,
    U32,
    adjust,
    call,
    changes,
    delete,
    get,
    list_keys,
    set_key,
    track,
)
from tests.clusterd.compat.fake_client import FakeClient
from transport.link.status import PathRow


class FakeLoop:
    """A clock with one timer."""

    def __init__(self) -> None:
        self.now = 100.0
        self.timer: Callable[[], None] | None = None

    def time(self) -> float:
        return self.now

    def call_later(self, delay: float, callback: Callable[[], None]) -> object:
        assert delay == INTERVAL and self.timer is None
        self.timer = callback
        return SimpleNamespace(cancel=lambda: setattr(self, "timer", None))

    def pass_interval(self) -> None:
        """Run the timer."""
        callback, self.timer = self.timer, None
        assert callback is not None
        self.now += INTERVAL
        callback()


class Statistic:
    """A program that has selected the map of statistics."""

    def __init__(self) -> None:
        self.values: dict[str, Value] = {"stats.knet.node2.link0.connected": u8(1), "stats.srp.mcast_tx": u64(5)}
        self.loop = FakeLoop()
        self.client = FakeClient()
        self.statistics = Statistics(lambda: dict(self.values), cast(Any, self.loop))
        self.session = CmapSession(self.client, (self.statistics,), may_control=True)

    def __call__(self, message: bytes) -> tuple[int, bytes]:
        return call(self.session, self.client, message)


@pytest.fixture
def stats() -> Statistic:
    return Statistic()


def test_a_value_is_read_when_it_is_needed(stats: Statistic):
    assert list_keys(stats.session, stats.client) == sorted(stats.values)
    stats.values["stats.srp.mcast_tx"] = u64(6)
    stats.loop.now += 1
    assert stats(get("stats.srp.mcast_tx", 8))[1][16:] == bytes((6, *bytes(7)))


def test_counters_can_be_reset(stats: Statistic):
    """`corosync-cmapctl -C totem` does so. The node's own counters go on, and states keep their values."""
    assert stats(set_key("stats.clear.totem", U32, bytes(4)))[0] == OK
    stats.values["stats.srp.mcast_tx"] = u64(7)
    assert stats(get("stats.srp.mcast_tx", 8))[1][16:] == bytes((2, *bytes(7)))
    assert stats(set_key("stats.clear.all", U32, bytes(4)))[0] == OK
    assert stats(get("stats.srp.mcast_tx", 8))[1][16:] == bytes(8)
    assert stats(get("stats.knet.node2.link0.connected", 8))[1][16:] == b"\1"


def test_everything_else_is_read_only(stats: Statistic):
    assert stats(set_key("stats.srp.mcast_tx", U32, bytes(4)))[0] == ACCESS
    assert stats(set_key("stats.clear.other", U32, bytes(4)))[0] == ACCESS
    assert stats(delete("stats.srp.mcast_tx"))[0] == stats(adjust("stats.srp.mcast_tx", 1))[0] == ACCESS


def test_a_link_that_goes_down_is_reported(stats: Statistic):
    """corosync-notifyd tracks each link in this way."""
    stats(track("stats.knet.node2.link0.connected", MODIFY, 7))
    stats.loop.pass_interval()
    assert changes(stats.client) == []
    stats.values["stats.knet.node2.link0.connected"] = u8(0)
    stats.loop.pass_interval()
    assert changes(stats.client) == [(7, MODIFY, "stats.knet.node2.link0.connected", b"\0", b"\1")]


def test_trackers_of_a_prefix_learn_about_new_and_removed_keys(stats: Statistic):
    stats(track("stats.", ADD | DELETE | MODIFY | PREFIX, 7))
    stats.values = {"stats.srp.mcast_tx": u64(9), "stats.ipcs.global.active": u64(1)}
    stats.loop.pass_interval()
    assert [(kind, key) for _, kind, key, *_ in changes(stats.client)] == [
        (DELETE, "stats.knet.node2.link0.connected"),
        (ADD, "stats.ipcs.global.active"),
    ]
    assert stats(track("stats.", ADD | PREFIX, 7))[0] == NOT_SUPPORTED


def test_nothing_is_checked_without_trackers(stats: Statistic):
    stats(track("stats.srp.mcast_tx", MODIFY, 7))
    stats(track("stats.srp.mcast_tx", MODIFY, 8))
    stats.session.close()
    stats.loop.pass_interval()
    assert stats.loop.timer is None


@pytest.mark.parametrize(("state", "enabled", "connected"), [("up", 1, 1), ("down", 1, 0), ("disabled", 0, 0)])
def test_a_link_has_corosyncs_figures(state: str, enabled: int, connected: int):
    """Latencies are in microseconds."""
    row = PathRow(2, "n2", 1, None, "", state, True, 1, 0.000495, None, None, 0.0, 1500, 0.0, None, 1, 2, 3, 4)
    values = {
        key.removeprefix("stats.knet.node2.link1."): as_integer(value) for key, value in link_stats([row]).items()
    }
    assert values == {
        "enabled": enabled,
        "connected": connected,
        "mtu": 1500,
        "latency_ave": 495,
        "tx_total_packets": 1,
        "rx_total_packets": 2,
        "tx_total_bytes": 3,
        "rx_total_bytes": 4,
    }
    assert link_stats([row])["stats.knet.node2.link1.latency_ave"] == u32(495)


def test_connected_programs_are_listed_under_corosyncs_service_numbers():
    def connection(service: str) -> Any:
        return SimpleNamespace(
            service=SimpleNamespace(name=service),
            name="crmd",
            credentials=Credentials(7, 0, 0),
            counters=Counters(3, 2, 1),
        )

    cpg = connection("cpg")
    keys = program_stats([cpg, connection("pve2")], {"cpg": 4, "pve2": 5})
    prefix = f"stats.ipcs.service2.7.{id(cpg):#x}."
    assert {key.rpartition(".")[0] for key in keys} == {prefix[:-1], "stats.ipcs.global"}
    assert keys[f"{prefix}procname"] == string("crmd")
    assert [keys[f"{prefix}{name}"] for name in ("requests", "responses", "dispatched")] == [u64(3), u64(2), u64(1)]
    assert [keys[f"stats.ipcs.global.{name}"] for name in ("active", "closed")] == [u64(1), u64(4)]
