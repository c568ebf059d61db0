"""Publishes each node's status values, metrics and cluster log entries to all other nodes.

This needs neither quorum nor a disk. A change is visible at once on the node that made it, and is sent to the other
nodes as soon as possible. Nodes that were not in the ring at the time must catch up. The members therefore exchange
digests of their data after each synchronization barrier:
- If a node finds that another member has a different copy of its values, it sends all its values once. Each node is the
  sole authority on its own values. After a node restarts, the other nodes drop the values from its previous process.
  For an absent node, the last values received are kept.
- If the members' copies of a node's log differ, each distinct copy is sent by the first member that reported it. All
  members merge the copies, so they end up with the same log. This is also how a restarted node gets its own entries
  back.

The total traffic of all members is limited to about RATE, and new data is sent first. Invalid messages are counted
and dropped. The amount of data kept for each configured node is limited.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass

from cfs.node_status import messages
from cfs.node_status.cluster_log import ClusterLog, ClusterLogEntry
from cfs.node_status.messages import FullSyncEnd, FullSyncStart, LogEntries, Message, StatusDigests, ValueUpdate
from cfs.node_status.metrics import PREFIX, NodeMetrics
from cfs.node_status.values import MAX_KEYS, NodeValues, StatusValue, check_key
from transport.core import Log
from transport.errors import BadArgument, Refused, WireError
from transport.events import ConfigurationChange
from transport.ids import MAX_RING_MEMBERS, NodeId
from transport.service import Multicast, Service

RATE = float(2 << 20)
"""Maximum total sending rate of all members, in bytes per second.

This is a small fraction of the ring's capacity, so writes are not delayed.
"""
BURST = 0.05
"""Maximum burst, in seconds: a node can send this many seconds' worth of its share of RATE at once."""
CHUNK = 8 << 10
"""Approximate size of the log entries in one message, in bytes."""
MAX_UNSENT_BYTES = 128 << 10
"""Maximum size of this node's unsent log entries, in bytes.

Beyond this limit, the oldest entries are not sent until the next exchange of digests.
"""
MAX_REMOVED = 8
"""Number of removed nodes whose log entries are kept, because they belong to the history of the cluster."""

NODE_IP_KEY = "nodeip"
"""The status value with which a node overrides the address that other nodes show for it."""
STORE_STATE_KEY = "clusterd/store"
"""The status value with which a node reports that its store cannot be updated: `damaged` or `disk_error`."""


@dataclass(slots=True)
class ValueChanged:
    """Reports that a status value has been changed or deleted."""

    node: NodeId
    key: str


@dataclass(slots=True)
class EntryLogged:
    """Reports a new entry in the cluster log."""

    node: NodeId
    entry: ClusterLogEntry


Event = ValueChanged | EntryLogged


class NodeStatus(Service):
    """The ring service that holds the status values, metrics and cluster log entries of all nodes.

    Callers may read `values`, `metrics` and `log`, but must not change them.
    """

    early = True

    def __init__(self, me: NodeId, nodes: Iterable[NodeId], log: Log) -> None:
        """Create the service, with no data yet for this node or the configured `nodes`."""
        self.me = me
        self.values: dict[NodeId, NodeValues] = {}
        self.metrics: dict[NodeId, NodeMetrics] = {}
        self.log = ClusterLog()
        self.events: deque[Event] = deque()
        self.has_output = False
        """True if there is something to send. `next_event` returns it no earlier than `next_timeout`."""
        self.malformed = 0
        self.refused = 0  # messages that exceeded a node's limits
        self._logger = log
        self.ring_idle: Callable[[], bool] = lambda: True
        """Returns True if nothing more urgent is waiting to be sent on the ring."""
        self._now = 0.0
        self._members = 1  # number of ring members
        self._paced_until = 0.0  # time at which everything sent so far is within this node's share of RATE
        # data to be sent, in this order
        self._digests_due = False
        self._new_entries: deque[bytes] = deque()
        self._new_entries_bytes = 0
        self._changed_keys: dict[str, None] = {}
        self._full_sync: deque[str | FullSyncStart | FullSyncEnd] = deque()
        self._logs_to_send: deque[NodeId] = deque()
        # state of the current exchange of digests
        self._digests_sent = False
        self._full_sync_sent = False
        self._sent_up_to: dict[NodeId, int] = {}  # node -> number of the last log entry sent
        self._barrier_digests: dict[NodeId, tuple[int, int]] = {}  # this node's own digests at the barrier
        self._log_states: dict[
            NodeId, dict[int, NodeId]
        ] = {}  # node -> digest of its log -> first member that reported it
        self.set_nodes(nodes)

    def set_nodes(self, nodes: Iterable[NodeId]) -> None:
        """Set the list of configured nodes. Drop the values and metrics of nodes that are no longer configured."""
        listed = {self.me, *nodes}
        for node in sorted(listed - self.values.keys()):
            self.values[node], self.metrics[node] = NodeValues(), NodeMetrics()
        for node in sorted(self.values.keys() - listed):
            del self.values[node], self.metrics[node]

    # --- changes on this node ------------------------------------------------------------------------------------

    def set_value(self, key: str, data: bytes, now: float) -> None:
        """Set one of this node's status values. Raises BadArgument, TooLarge or QueueFull.

        If `key` starts with PREFIX, the value is a line of metrics. Metrics cannot be deleted.
        """
        check_key(key)
        if key.startswith(PREFIX):
            try:
                self.metrics[self.me].add(key[len(PREFIX) :], data.decode(), now)
            except UnicodeDecodeError as error:
                raise BadArgument(f"{key}: metrics must be UTF-8 text") from error
        elif self.values[self.me].set(key, data, now):
            self.events.append(ValueChanged(self.me, key))
        self._changed_keys[key] = None
        if len(self._changed_keys) > 2 * MAX_KEYS:  # most of them were deleted before they could be sent
            self._changed_keys.clear()
            self._schedule_full_sync()
        self.has_output = True

    def update_value(self, key: str, data: bytes, now: float) -> None:
        """Publish one of the daemon's own status values if it has changed.

        Do nothing if this node has reached its limit on status values.
        """
        known = self.get_value(self.me, key)
        if data != (b"" if known is None else known.data):
            with suppress(Refused):
                self.set_value(key, data, now)

    def write_log_entry(self, time: int, user: str, tag: str, pid: int, priority: int, text: str) -> None:
        """Add an entry to the cluster log. Raises BadArgument.

        time: Unix microseconds.
        text: truncated if it is too long.
        """
        _, data = self.log.write_entry(self.me, time, user, tag, pid, priority, text)
        self.events.append(EntryLogged(self.me, ClusterLogEntry.decode(data)))
        self._new_entries.append(data)
        self._new_entries_bytes += len(data)
        while self._new_entries_bytes > MAX_UNSENT_BYTES:
            self._new_entries_bytes -= len(self._new_entries.popleft())
        self.has_output = True

    def restore_log(self, saved: LogEntries) -> None:
        """Add log entries that this node has saved. Call this before the node starts. Raises WireError."""
        if self._keeps_log(saved.node):
            list(self.log.merge_copy(saved.node, saved.entries))

    def saved_log(self) -> list[LogEntries]:
        """Return the whole cluster log as messages of about CHUNK bytes each, for a later call to `restore_log`."""
        found = []
        for node, log in self.log.node_logs.items():
            last = 0
            while entries := log.entries_after(last, CHUNK):
                last = entries[-1][0]
                found.append(LogEntries(node, 0, [data for _, _, data in entries]))
        return found

    def get_value(self, node: NodeId, key: str) -> StatusValue | None:
        """Return the node's status value named `key`, or None."""
        values = self.values.get(node)
        return values.get(key) if values is not None else None

    # --- from the ring -------------------------------------------------------------------------------------------

    def on_configuration(self, change: ConfigurationChange, now: float) -> None:
        """Adjust the sending rate to the ring's size."""
        if change.regular:
            self._members = len(change.members)

    def sync_activate(self, states: dict[NodeId, bytes], now: float) -> None:
        """Start an exchange of digests to find out which data each member is missing."""
        self._full_sync.clear()
        self._logs_to_send.clear()
        self._sent_up_to.clear()
        self._log_states.clear()
        self._digests_sent = self._full_sync_sent = False
        self._drop_old_logs()
        self._barrier_digests = self._current_digests()
        self._digests_due = self._members > 1 and bool(self._barrier_digests)
        self.has_output |= self._digests_due

    def receive(self, sender: NodeId, payload: bytes, now: float) -> None:
        """Handle one message from the ring."""
        if sender not in self.values:
            return
        try:
            message = messages.decode(payload)
            if isinstance(message, StatusDigests):
                self._on_digests(sender, message)
            elif sender != self.me:  # this node's own values are already set
                self._on_update(sender, message, now)
        except WireError as error:
            self.malformed += 1
            if self.malformed & (self.malformed - 1) == 0:  # log only the 1st, 2nd, 4th, 8th ... message
                self._logger.warning(
                    f"status: ignored {self.malformed} malformed messages so far, the last from node {sender}: {error}"
                )
        except Refused:
            self.refused += 1

    def _on_update(self, sender: NodeId, message: Message, now: float) -> None:
        """Apply another node's update. Raises WireError if it is invalid, and Refused if it exceeds a limit."""
        values = self.values[sender]
        if isinstance(message, ValueUpdate):
            if message.metric:
                self.metrics[sender].add(message.key, message.data.decode(errors="replace"), now)
            elif values.set(message.key, message.data, now):
                self.events.append(ValueChanged(sender, message.key))
        elif isinstance(message, LogEntries):
            if self._keeps_log(message.node):
                for entry in self.log.merge_copy(message.node, message.entries):
                    self.events.append(EntryLogged(message.node, entry))
        elif isinstance(message, FullSyncStart):
            values.start_full_sync()
        elif isinstance(message, FullSyncEnd):
            self.events.extend(ValueChanged(sender, key) for key in values.finish_full_sync())

    def _keeps_log(self, node: NodeId) -> bool:
        """Return True if this node stores cluster log entries from `node`.

        Only a limited number of logs is accepted from nodes that are not configured. The limit is high enough for all
        logs that the members send. The oldest of these logs are dropped at the next synchronization barrier.
        """
        return node in self.values or node in self.log.node_logs or len(self.log.node_logs) < 2 * MAX_RING_MEMBERS

    def _drop_old_logs(self) -> None:
        """Drop the logs of removed nodes, except for the few logs with the most recent entries.

        All members drop the same logs.
        """
        logs = self.log.node_logs
        removed = sorted(logs.keys() - self.values.keys(), key=lambda node: (logs[node].last_number, node))
        kept = min(MAX_REMOVED, max(0, MAX_RING_MEMBERS - len(self.values)))  # a message has no more rows
        for node in removed[: max(0, len(removed) - kept)]:
            del logs[node]

    def _known_nodes(self) -> list[NodeId]:
        return sorted(self.values.keys() | self.log.node_logs.keys())

    def _current_digests(self) -> dict[NodeId, tuple[int, int]]:
        rows: dict[NodeId, tuple[int, int]] = {}
        for node in self._known_nodes():
            values, node_log = self.values.get(node), self.log.node_logs.get(node)
            row = (values.digest if values is not None else 0, node_log.digest if node_log is not None else 0)
            if row != (0, 0):
                rows[node] = row
        return rows

    def _on_digests(self, sender: NodeId, message: StatusDigests) -> None:
        """Compare a member's digests with this node's own, and schedule the data that this node has to send."""
        rows, ours, nothing = message.rows, self._barrier_digests, (0, 0)
        if not self._digests_sent and rows != ours:
            self._digests_due = self.has_output = True
        if not self._full_sync_sent and rows.get(self.me, nothing)[0] != ours.get(self.me, nothing)[0]:
            self._schedule_full_sync()
        for node in self._known_nodes():
            states = self._log_states.setdefault(node, {})
            states.setdefault(rows.get(node, nothing)[1], sender)
            first_of_one = any(first == self.me and digest for digest, first in states.items())
            if len(states) > 1 and first_of_one and node not in self._sent_up_to:
                self._sent_up_to[node] = 0
                self._logs_to_send.append(node)
                self.has_output = True

    def _schedule_full_sync(self) -> None:
        self._full_sync_sent = True
        self._full_sync.clear()
        self._full_sync.append(FullSyncStart())
        self.has_output = True

    # --- to the ring ---------------------------------------------------------------------------------------------

    def advance(self, now: float) -> bool:
        """Store the current time, which `next_event` uses to pace the messages."""
        self._now = now
        return False

    def next_event(self) -> Event | Multicast | None:
        """Return the next queued event. If there is none, return the next message to multicast, or None.

        A message is returned only if the ring is idle and the rate limit allows it.
        """
        if self.events:
            return self.events.popleft()
        payload = self._next_payload(self._now) if self.has_output and self.ring_idle() else None
        return Multicast(payload) if payload is not None else None

    def _next_payload(self, now: float) -> bytes | None:
        if not self.has_output or now < self._paced_until - BURST:
            return None
        message = self._next_message()
        if message is None:
            self.has_output = False
            return None
        payload = messages.encode(message)
        self._paced_until = max(self._paced_until, now) + len(payload) * self._members / RATE
        return payload

    def next_timeout(self) -> float | None:
        """Return the earliest time to send the next message; None if there is nothing to send or the ring is busy."""
        return self._paced_until - BURST if self.has_output and self.ring_idle() else None

    def _next_message(self) -> Message | None:
        if self._digests_due:
            self._digests_due, self._digests_sent = False, True
            return StatusDigests(self._barrier_digests)
        if self._new_entries:
            return self._next_log_entries()
        while self._changed_keys:
            key = next(iter(self._changed_keys))
            del self._changed_keys[key]
            if not key.startswith(PREFIX):
                value = self.get_value(self.me, key)
                return ValueUpdate(key, value.data if value is not None else b"")
            name = key[len(PREFIX) :]
            line = self.metrics[self.me].latest_line(name)
            if line is not None:
                return ValueUpdate(name, line.text.encode(), metric=True)
        while self._full_sync:
            item = self._full_sync.popleft()
            if isinstance(item, FullSyncStart):
                self._full_sync.extend(self.values[self.me].keys())
                self._full_sync.append(FullSyncEnd())
                return item
            if isinstance(item, FullSyncEnd):
                return item
            value = self.get_value(self.me, item)
            if value is not None:
                return ValueUpdate(item, value.data)
        while self._logs_to_send:
            node = self._logs_to_send[0]
            node_log = self.log.node_log(node)
            entries = node_log.entries_after(self._sent_up_to[node], CHUNK)
            if entries:
                self._sent_up_to[node] = entries[-1][0]
                return LogEntries(node, 0, [data for _, _, data in entries])
            self._logs_to_send.popleft()
        return None

    def _next_log_entries(self) -> LogEntries:
        message = LogEntries(self.me, 0, [])
        size = 0
        while self._new_entries and size < CHUNK:
            data = self._new_entries.popleft()
            size += len(data)
            message.entries.append(data)
        self._new_entries_bytes -= size
        return message
