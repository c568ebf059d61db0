"""Provides cmap's statistics on the ring, the links and the connected programs, under corosync's key names.

The counters are zero when the daemon starts. Programs can reset them through the keys `stats.clear.*`; this affects
only what cmap shows. Counters for components that exist only in corosync are omitted.
"""

from __future__ import annotations

from asyncio import AbstractEventLoop
from collections.abc import Callable, Iterable, Mapping

from clusterd.compat.corosync.cmap.keys import ADD, DELETE, MODIFY, PREFIX, Keys, Tracker
from clusterd.compat.corosync.cmap.runtime import SERVICES
from clusterd.compat.corosync.cmap.values import Kind, Value, as_integer, string, u8, u32, u64
from clusterd.compat.ipc.connection import Connection
from clusterd.compat.ipc.messages import CsError
from transport.io.repeat import Repeater
from transport.link.status import PathRow
from transport.totem.stats import Stats

INTERVAL = 1.5
"""Seconds between two checks for changes while programs track keys, as in corosync."""
_CURRENT = 0.2  # seconds for which values count as current, so that listing all keys does not read all values each time
_CLEAR = "stats.clear."
_CLEARED = {
    "knet": ("stats.knet.",),
    "ipc": ("stats.ipcs.",),
    "totem": ("stats.srp.",),
    "schedmiss": (),
    "all": ("stats.",),
}
"""The last part of the key that resets counters -> the prefixes of these counters. All counters have 64 bits."""


def ring_stats(stats: Stats) -> dict[str, Value]:
    counters = {
        "orf_token_rx": stats.tokens,
        "memb_join_tx": stats.joins_sent,
        "memb_join_rx": stats.joins_received,
        "mcast_tx": stats.mcasts_sent,
        "mcast_retx": stats.answered,
        "mcast_rx": stats.mcasts_received,
        "token_hold_cancel_tx": stats.wants_sent,
        "operational_entered": stats.rings,
        "gather_entered": stats.gathers,
        "recovery_entered": stats.recoveries,
    }
    return {f"stats.srp.{name}": u64(value) for name, value in counters.items()}


def link_stats(rows: Iterable[PathRow]) -> dict[str, Value]:
    keys = {}
    for row in rows:
        values = {
            "enabled": u8(row.state != "disabled"),
            "connected": u8(row.state == "up"),
            "mtu": u32(row.mtu),
            "tx_total_packets": u64(row.tx_packets),
            "rx_total_packets": u64(row.rx_packets),
            "tx_total_bytes": u64(row.tx_bytes),
            "rx_total_bytes": u64(row.rx_bytes),
        }
        if row.latency_s is not None:
            values["latency_ave"] = u32(round(row.latency_s * 1e6))
        keys.update({f"stats.knet.node{row.peer}.link{row.link}.{name}": value for name, value in values.items()})
    return keys


def program_stats(connections: Iterable[Connection], closed: Mapping[str, int]) -> dict[str, Value]:
    """Return the statistics of the programs that use corosync's services.

    closed: name of a service -> the number of its closed connections.
    """
    keys = {}
    present = [connection for connection in connections if connection.service.name in SERVICES]
    for connection in present:
        counters, service = connection.counters, SERVICES[connection.service.name]
        values = {
            "procname": string(connection.name),
            "requests": u64(counters.requests),
            "responses": u64(counters.responses),
            "dispatched": u64(counters.events),
            "send_retries": u64(counters.send_retries),
            "flow_control": u32(counters.flow_control_state),
            "flow_control_count": u64(counters.flow_control_count),
        }
        prefix = f"stats.ipcs.service{service}.{connection.credentials.pid}.{id(connection):#x}."
        keys.update({f"{prefix}{name}": value for name, value in values.items()})
    keys["stats.ipcs.global.active"] = u64(len(present))
    keys["stats.ipcs.global.closed"] = u64(sum(closed[name] for name in SERVICES if name in closed))
    return keys


class Statistics:
    """The cmap map that contains statistics. Programs select it as map 1.

    read: a function that returns the current values.
    """

    def __init__(self, read: Callable[[], dict[str, Value]], loop: AbstractEventLoop) -> None:
        self.keys = Keys()
        self._read = read
        self._loop = loop
        self._current_until = 0.0
        self._cleared: dict[str, int] = {}  # counter -> its value when a program reset it
        self._checks = Repeater(loop)

    def refresh(self) -> None:
        now = self._loop.time()
        if now < self._current_until:
            return
        self._current_until = now + _CURRENT
        values = self._read()
        for key, before in self._cleared.items():
            present = as_integer(values[key]) if key in values else None
            if present is not None and present >= before:  # otherwise, the link is a new one
                values[key] = u64(present - before)
        self.keys.replace(("stats.",), values)

    def set(self, key: str, value: Value, program: str) -> CsError:
        prefixes = _CLEARED.get(key.removeprefix(_CLEAR)) if key.startswith(_CLEAR) else None
        if prefixes is None:
            return CsError.ACCESS
        for name, counter in self._read().items():
            count = as_integer(counter)
            if counter.kind is Kind.UINT64 and name.startswith(prefixes) and count is not None:
                self._cleared[name] = count
        self._current_until = 0.0
        return CsError.OK

    def delete(self, key: str, program: str) -> CsError:
        return CsError.ACCESS

    def adjust(self, key: str, step: int, program: str) -> CsError:
        return CsError.ACCESS

    def track(self, tracker: Tracker) -> CsError:
        """Add a tracker. A prefix tracker is notified only of added and deleted keys."""
        if tracker.flags & PREFIX:
            if not (tracker.flags & ADD and tracker.flags & DELETE):
                return CsError.NOT_SUPPORTED
            tracker.flags &= ~MODIFY
        self.keys.track(tracker)
        if not self._checks.running:
            self._checks.every(INTERVAL, self._check)
        return CsError.OK

    def _check(self) -> None:
        """Notify the trackers of changes. Stop the periodic check if no trackers remain."""
        if self.keys.tracked:
            self.refresh()
        else:
            self._checks.stop()
