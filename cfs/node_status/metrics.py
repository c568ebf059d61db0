"""Keeps metrics for the last few minutes: the resource usage of nodes, guests and storage, as named lines of text.

Metrics are kept in memory only. A program publishes a line by setting the status value `rrd/NAME`, about every ten
seconds. All nodes keep the lines from the last RETENTION seconds, up to the limits below. The daemon publishes its own
node's metrics as `pve2-node/NODE`, unless another program already publishes them. It uses the same columns as pmxcfs.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass

from cfs.node_status.values import MAX_KEYS
from transport.errors import BadArgument, QueueFull, TooLarge

PREFIX = "rrd/"
"""Prefix of the status values that are metrics."""
MAX_TEXT = 4095
"""Maximum size of one line, in bytes."""
RETENTION = 300.0
"""Time for which a line is shown, in seconds."""
HISTORY_BYTES = 256 << 10
"""Maximum size of one node's history, including the names, in bytes."""
MAX_BYTES = 1 << 20
"""Maximum size of one node's newest lines, including the names, in bytes."""
NODE_KEY = "pve2-node/"


@dataclass(slots=True)
class MetricLine:
    """One line of metrics, `value:value:...`."""

    key: str
    text: str
    received_at: float  # when it was received, in seconds on the caller's clock


class NodeMetrics:
    """The metrics of one node."""

    __slots__ = ("_history", "_history_bytes", "_newest", "_newest_bytes")

    def __init__(self) -> None:
        self._newest: dict[str, MetricLine] = {}
        self._newest_bytes = 0  # bytes in `_newest`
        self._history: deque[MetricLine] = deque()
        self._history_bytes = 0  # bytes in `_history`

    def add(self, key: str, text: str, now: float) -> None:
        """Add a line of metrics.

        Raises BadArgument if the line is malformed, TooLarge if it is too long, and QueueFull if the node would exceed
        its limits on metrics.

        key: the name of the metric, without PREFIX.
        """
        if not text or "\n" in text or "\0" in text or "\n" in key:
            raise BadArgument(f"metrics {key}: must be one non-empty line of text without NUL")
        size = len(text.encode())
        if size > MAX_TEXT:
            raise TooLarge(f"metrics {key}: line too long: {size} bytes (maximum {MAX_TEXT})")
        line, width = MetricLine(key, text, now), _size(key, text)
        known = self._newest.get(key)
        if known is None and (len(self._newest) >= MAX_KEYS or self._newest_bytes + width > MAX_BYTES):
            self.expire(now)
        width -= _size(key, known.text) if known is not None else 0
        if self._newest_bytes + width > MAX_BYTES or (known is None and len(self._newest) >= MAX_KEYS):
            raise QueueFull(
                f"metrics {key}: a node can set at most {MAX_KEYS} names and {MAX_BYTES} bytes in {RETENTION:g} s"
            )
        self._newest_bytes += width
        self._newest[key] = line
        self._history.append(line)
        self._history_bytes += _size(key, text)
        while self._history_bytes > HISTORY_BYTES or now - self._history[0].received_at > RETENTION:
            oldest = self._history.popleft()
            self._history_bytes -= _size(oldest.key, oldest.text)

    def expire(self, now: float) -> None:
        """Drop all metrics that have not been updated for RETENTION seconds."""
        for key in [key for key, line in self._newest.items() if now - line.received_at > RETENTION]:
            self._newest_bytes -= _size(key, self._newest.pop(key).text)

    def latest_line(self, key: str) -> MetricLine | None:
        """Return the newest line with this name, or None."""
        return self._newest.get(key)

    def latest_lines(self, now: float) -> list[MetricLine]:
        """Return the newest line of each metric, sorted by the metric's name."""
        return sorted((line for line in self._newest.values() if now - line.received_at <= RETENTION), key=_name)

    def history(self, now: float) -> list[MetricLine]:
        """Return all lines in the history, oldest first."""
        return [line for line in self._history if now - line.received_at <= RETENTION]


def _name(line: MetricLine) -> str:
    return line.key


def _size(key: str, text: str) -> int:
    return len(key.encode()) + len(text.encode())


@dataclass(slots=True)
class NodeSample:
    """A node's resource usage. The fields are in the same order as the columns in a line of metrics.

    uptime:             seconds.
    sub:                always 0; included because pmxcfs has this column.
    time:               Unix seconds.
    load:               the average over one minute.
    cpu, iowait:        fractions of total CPU time since the last sample, 0 to 1.
    memory, swap, root: bytes; root is the root file system.
    received, sent:     bytes on all network interfaces since boot.
    """

    uptime: int
    sub: int
    time: int
    load: float
    cpus: int
    cpu: float
    iowait: float
    memory: int
    memory_used: int
    swap: int
    swap_used: int
    root: int
    root_used: int
    received: int
    sent: int

    def format(self) -> str:
        """Return the sample as a line of metrics."""
        parts = (
            *(self.uptime, self.sub, self.time, self.load, self.cpus, round(self.cpu, 6), round(self.iowait, 6)),
            *(self.memory, self.memory_used, self.swap, self.swap_used, self.root, self.root_used),
            *(self.received, self.sent),
        )
        return ":".join(map(str, parts))

    @classmethod
    def parse(cls, text: str) -> NodeSample | None:
        """Parse a line of metrics. Return None if it does not describe a node.

        Lines from other programs may have more columns.
        """
        columns = text.split(":")
        try:
            numbers = [float(column) for column in columns[:15]]
            integers = [int(number) for number in numbers]
        except (ValueError, OverflowError):
            return None
        if len(numbers) < 15:
            return None
        uptime, sub, time, _, cpus, _, _, memory, memory_used, swap, swap_used, root, root_used, received, sent = (
            integers
        )
        load, cpu, iowait = numbers[3], numbers[5], numbers[6]
        return cls(
            uptime=uptime,
            sub=sub,
            time=time,
            load=load,
            cpus=cpus,
            cpu=cpu,
            iowait=iowait,
            memory=memory,
            memory_used=memory_used,
            swap=swap,
            swap_used=swap_used,
            root=root,
            root_used=root_used,
            received=received,
            sent=sent,
        )
