"""Provides status values, the cluster log, metrics and special files to local clients.

A change is visible on this node before the call returns, and reaches the other nodes shortly afterward
(cfs/node_status/service.py).
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Collection
from contextlib import suppress

from cfs.errors import NoSuchEntry
from cfs.node_status.cluster_log import DEFAULT_COUNT, MAX_TEXT, ClusterLogEntry
from cfs.node_status.log_filter import LogFilter
from cfs.node_status.metrics import PREFIX
from cfs.node_status.service import NODE_IP_KEY, STORE_STATE_KEY, EntryLogged, ValueChanged
from cfs.node_status.values import MAX_BYTES, MAX_KEYS, MAX_VALUE, check_key
from clusterd.auth.audit import clean
from clusterd.control.log_kinds import LogKind, kind_of, tag_of
from clusterd.control.reserved_names import is_reserved_value
from clusterd.control.responses.status import (
    ClusterLog,
    Debug,
    LogEntry,
    LogWritten,
    Metrics,
    Special,
    StatusValue,
    StatusValues,
    ValueSet,
)
from clusterd.health import clock_report, link_report
from clusterd.health.link_report import LinkReport
from clusterd.health.report_rate import ReportRate
from clusterd.host import log
from clusterd.server.handlers.context import HandlerContext
from clusterd.server.handlers.host_metrics import HostMetrics
from clusterd.server.handlers.special_files import SpecialFiles
from transport.core import Log
from transport.errors import BadArgument, QueueFull
from transport.ids import NodeId
from transport.io.alarm import clock
from transport.io.repeat import Repeater

RESERVED = "clusterd/"
"""Prefix of the status values that only the daemon may set."""
ORDINARY_KEYS, ORDINARY_BYTES = MAX_KEYS * 3 // 4, MAX_BYTES * 3 // 4
"""Beyond these totals of a node, only reserved values can grow. Logouts and the guests' reports depend on them."""
_WARNING, _INFO = 4, 6  # syslog priorities


class NodeValues:
    """Reads and changes status values and the cluster log in memory, with or without quorum.

    The daemon passes the node's events to the `on_*` methods.
    """

    def __init__(self, context: HandlerContext) -> None:
        loop, node, driver, views = context.loop, context.node, context.driver, context.views
        self._node = node
        self._driver = driver
        self._views = views
        self.specials = SpecialFiles(node, clock, time.time())
        self._loop = loop
        self.host_metrics = HostMetrics(loop, self._own_name, self.publish)
        self._link_report = LinkReport(
            lambda: node.endpoint.links.path_rows(), lambda then: views.unix_time(then), self.publish
        )
        self._host_rate = ReportRate(self._count_nodes)
        self._link_rate = ReportRate(self._count_nodes)
        self.watchers: list[Callable[[LogEntry], None]] = []

    def publish(self, key: str, data: bytes) -> None:
        """Set a status value of the daemon itself. Raises Refused."""
        self._driver.call_core(self._node.set_value, key, data)

    def start_reports(self, tasks: Repeater, log: Log) -> None:
        """Publish this host's metrics, clock and links regularly."""
        self.host_metrics.start(log)
        self._publish_clock()
        tasks.every(clock_report.INTERVAL, self._publish_host)
        tasks.every(link_report.INTERVAL, self._publish_links, first=0)

    def _publish_host(self) -> None:
        """Publish the metrics and the clock together, so that they share a visit of the token."""
        if self._host_rate.tick():
            self.host_metrics.report()
            self._publish_clock()

    def _publish_clock(self) -> None:
        clock_report.publish_clock(self.publish, self._own_name(), self._views.version, time.time())

    def _publish_links(self) -> None:
        if self._link_rate.tick():
            self._link_report.publish_if_due(self._loop.time(), self._link_rate.slowdown)

    def _count_nodes(self) -> int:
        return len(self._node.active_config.config.votes)

    def _own_name(self) -> str:
        return self._name(self._node.me)

    def _name(self, node: NodeId) -> str:
        return self._node.active_config.config.name_of(node)

    def _id_of(self, name: str) -> NodeId:
        """Return the id of the node with this name. Raises NoSuchEntry if the name is unknown.

        A removed node is still found as long as the cluster log has entries from it.
        """
        for node in (*self._node.active_config.config.transport.nodes, *self._node.node_status.log.node_logs):
            if self._name(node) == name:
                return node
        raise NoSuchEntry(f"{name}: not a node of this cluster")

    def on_logged(self, event: EntryLogged) -> None:
        if self.watchers:
            entry = self._entry(event.node, event.entry)
            for push in list(self.watchers):
                push(entry)

    def on_value_changed(self, event: ValueChanged) -> None:
        if event.key in (NODE_IP_KEY, STORE_STATE_KEY):
            self.specials.count_members_change()

    # -- operations ------------------------------------------------------------------------------------------

    def set_value(self, key: str, data: bytes) -> ValueSet:
        """Set a status value for this node. Empty data deletes it. Raises BadArgument, TooLarge, QueueFull."""
        if key.removeprefix(PREFIX).startswith(RESERVED):
            raise BadArgument(f"{key}: names that start with {RESERVED} are reserved for the daemon")
        if data and not is_reserved_value(key):
            self._require_room(key, len(data))
        self._driver.call_core(self._node.set_value, key, data)
        self.host_metrics.on_value_set(key)
        return {"key": key, "size": len(data)}

    def _require_room(self, key: str, size: int) -> None:
        """Raise QueueFull if a status value of `size` bytes would use space that is set aside for reserved keys."""
        check_key(key)
        values = self._node.node_status.values[self._node.me]
        known = values.get(key)
        growth = size + len(key.encode()) if known is None else size - len(known.data)
        too_many = known is None and len(values) >= ORDINARY_KEYS
        if size <= MAX_VALUE and (too_many or (growth > 0 and values.size + growth > ORDINARY_BYTES)):
            text = f"a node may have at most {ORDINARY_KEYS} status values and {ORDINARY_BYTES} bytes in total"
            raise QueueFull(f"status value {key}: {text}; delete some by setting them to an empty value")

    def value(self, key: str, node: str | None) -> StatusValue:
        """Return the newest value that a node has set for `key`. Raises NoSuchEntry.

        node: the node's name; None for this node.
        """
        name = self._own_name() if node is None else node
        ident = self._id_of(name)
        status = self._node.node_status
        if key.startswith(PREFIX):
            metrics = status.metrics.get(ident)
            line = None if metrics is None else metrics.latest_line(key[len(PREFIX) :])
            found = None if line is None else (0, line.received_at, line.text.encode())
        else:
            value = status.get_value(ident, key)
            found = None if value is None else (value.version, value.received_at, value.data)
        if found is None:
            raise NoSuchEntry(f"{key}: not set by {name}, or not received yet")
        version, heard, data = found
        return {"node": name, "key": key, "version": version, "time": self._views.unix_time(heard), "data": data}

    def list_values(self, key: str) -> StatusValues:
        """Return the newest value of each node that has set `key`, including offline nodes."""
        found: list[StatusValue] = []
        for node in sorted(self._node.active_config.config.transport.nodes):
            with suppress(NoSuchEntry):
                found.append(self.value(key, self._name(node)))
        return {"values": found}

    def write_log(self, text: str, tag: str, user: str, priority: int, pid: int) -> LogWritten:
        """Add an entry to the cluster log. Long text is truncated. Raises BadArgument."""
        now = time.time_ns() // 1000
        self._driver.call_core(self._node.write_log, now, user, tag, pid, priority, text)
        return {"time": now / 1e6}

    def log_as_daemon(self, text: str, kind: LogKind = "admin", warn: bool = False) -> None:
        """Add an entry from the daemon itself to the cluster log."""
        self.write_log(clean(text, MAX_TEXT), tag_of(kind), "root@pam", _WARNING if warn else _INFO, os.getpid())

    def log(
        self,
        limit: int = DEFAULT_COUNT,
        user: str | None = None,
        node: str | None = None,
        kinds: Collection[LogKind] | None = None,
        since: float | None = None,
        until: float | None = None,
    ) -> ClusterLog:
        """Return the newest cluster log entries that match all given filters, newest first.

        since, until: Unix times in seconds.
        Raises NoSuchEntry if `node` is not a known node name.
        """
        selected = LogFilter(
            user or "",
            None if node is None else self._id_of(node),
            None if since is None else round(since * 1e6),
            None if until is None else round(until * 1e6),
            None if kinds is None else lambda tag: kind_of(tag) in kinds,
        )
        return {"entries": [self._entry(*found) for found in self._node.node_status.log.newest(limit, selected)]}

    def metrics(self, key: str, history: bool) -> Metrics:
        """Return the metrics whose names start with `key`.

        history: return all stored lines, sorted by node and time. Otherwise, return the newest line for each name,
                 sorted by node and name.
        """
        now, found = clock(), self._node.node_status.metrics
        offset = self._views.unix_time(0.0)
        return {
            "metrics": [
                {
                    "node": self._name(node),
                    "key": line.key,
                    "time": line.received_at + offset,
                    "text": line.text,
                }
                for node in sorted(found)
                for line in (found[node].history(now) if history else found[node].latest_lines(now))
                if line.key.startswith(key)
            ]
        }

    def special(self, name: str) -> Special:
        """Return a special file such as `.members`. Raises the same errors as `SpecialFiles.text`."""
        return {"name": name, "text": self.specials.text(name)}

    def set_debug(self, on: bool) -> Debug:
        """Turn debug logging on, or restore the log level that the daemon was started with."""
        log.threshold.debugging = on
        return {"debug": on}

    def _entry(self, node: NodeId, entry: ClusterLogEntry) -> LogEntry:
        return {
            "node": self._name(node),
            "number": entry.number,
            "time": entry.time / 1e6,
            "user": entry.user,
            "tag": entry.tag,
            "pid": entry.pid,
            "priority": entry.priority,
            "text": entry.text,
            "kind": kind_of(entry.tag),
        }
