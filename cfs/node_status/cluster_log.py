"""Keeps the cluster log: messages for operators, written by programs on all nodes. The log is the same on every node.

The number of entries is limited per node and per author (log_shares.py). clusterd/state/cluster_log_file.py keeps a
copy of the log on disk.

Each entry's number is its timestamp in microseconds, increased if necessary to exceed the number of the node's previous
entry. The numbers determine the order of the log and which entries are kept.

The same entries always produce the same log, regardless of duplicates or arrival order.
"""

from __future__ import annotations

import hashlib
import struct
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from heapq import merge
from itertools import islice

from cfs.node_status.log_filter import LogFilter
from cfs.node_status.log_shares import LONG_ENTRIES, ROOT_ENTRIES, SHORT, USER_ENTRIES, Shares, StoredEntry
from transport.errors import BadArgument, WireError
from transport.ids import NodeId

MAX_TEXT = 4096
"""Maximum size of an entry's text, in bytes. Longer text is truncated."""
MAX_NAME = 255
"""Maximum size of `user` and `tag`, in bytes each."""
MAX_NUMBER = 1 << 62
DEFAULT_COUNT = 50
_HEAD = struct.Struct("!QQIB")
MAX_ENTRY = _HEAD.size + 2 * (1 + MAX_NAME) + MAX_TEXT
MAX_BYTES = (ROOT_ENTRIES + USER_ENTRIES) * SHORT + LONG_ENTRIES * MAX_ENTRY
"""Maximum size of one node's encoded entries, in bytes."""
_MASK = (1 << 64) - 1


@dataclass(slots=True)
class ClusterLogEntry:
    """One entry of the cluster log.

    number:   determines the entry's place in the log.
    time:     Unix microseconds on the writer's clock.
    pid:      the id of the process that wrote the entry.
    priority: as in syslog, 0 (emergency) to 7 (debug).
    tag:      the name of the program.
    """

    number: int
    time: int
    pid: int
    priority: int
    user: str
    tag: str
    text: str

    def encode(self) -> bytes:
        """Encode the log entry.

        The fields are: u64 number, u64 time, u32 pid, u8 priority, user, tag, text. The user and the tag are each
        preceded by a u8 length.
        """
        user, tag = self.user.encode(), self.tag.encode()
        head = _HEAD.pack(self.number, self.time, self.pid, self.priority)
        return b"".join((head, bytes((len(user),)), user, bytes((len(tag),)), tag, self.text.encode()))

    @classmethod
    def decode(cls, data: bytes) -> ClusterLogEntry:
        """Decode an entry. Raises WireError."""
        if not _HEAD.size + 2 <= len(data) <= MAX_ENTRY:
            raise WireError(f"log entry: {len(data)} bytes, expected {_HEAD.size + 2} to {MAX_ENTRY}")
        number, time, pid, priority = _HEAD.unpack_from(data)
        if not 0 < number <= MAX_NUMBER or time > MAX_NUMBER or priority > 7:
            raise WireError(f"log entry: number {number}, time {time} or priority {priority} out of range")
        user = _HEAD.size + 1
        tag = user + data[user - 1] + 1
        text = tag + data[tag - 1] if tag <= len(data) else len(data) + 1
        if not len(data) - MAX_TEXT <= text <= len(data):
            raise WireError(
                f"log entry: field lengths do not match its {len(data)} bytes, or the text exceeds {MAX_TEXT} bytes"
            )
        try:
            return cls(
                number,
                time,
                pid,
                priority,
                data[user : tag - 1].decode(),
                data[tag:text].decode(),
                data[text:].decode(),
            )
        except UnicodeDecodeError as error:
            raise WireError("log entry: not UTF-8") from error


class NodeLog:
    """The log entries of one node."""

    __slots__ = ("_digest", "_entries", "_node", "_shares", "size")

    def __init__(self, node: NodeId) -> None:
        self._node = node
        self._entries: list[StoredEntry] = []  # sorted
        self._digest = 0
        self._shares = Shares()
        self.size = 0

    @property
    def last_number(self) -> int:
        """The highest entry number; 0 if there are no entries."""
        return self._entries[-1][0] if self._entries else 0

    @property
    def digest(self) -> int:
        """A digest of the entries. Nodes with the same entries have the same digest.

        It is 0 if there have never been any entries.
        """
        return self._digest & _MASK

    def add(self, number: int, data: bytes) -> bool:
        """Add an encoded entry. Return False if the entry is already present or too old."""
        entry = (number, self._node, data)
        position = bisect_left(self._entries, entry)
        if position < len(self._entries) and self._entries[position] == entry:
            return False
        self._entries.insert(position, entry)
        self.size += len(data)
        self._digest += _hash(data)
        dropped = self._shares.add(entry)
        if dropped is not None:
            del self._entries[bisect_left(self._entries, dropped)]
            self.size -= len(dropped[2])
            self._digest -= _hash(dropped[2])
        return dropped != entry

    def entries_after(self, number: int, size: int) -> list[StoredEntry]:
        """Return the next entries after `number`, in order, totaling about `size` bytes.

        Entries with the same number stay together.
        """
        found: list[StoredEntry] = []
        for position in range(bisect_right(self._entries, number, key=_number), len(self._entries)):
            entry = self._entries[position]
            if size <= 0 and entry[0] != found[-1][0]:
                break
            found.append(entry)
            size -= len(entry[2])
        return found

    def newest(self, since: int, matches: Callable[[bytes], bool]) -> Iterator[StoredEntry]:
        """Yield the matching entries whose number is at least `since`, newest first."""
        for position in range(len(self._entries) - 1, bisect_left(self._entries, since, key=_number) - 1, -1):
            entry = self._entries[position]
            if matches(entry[2]):
                yield entry


class ClusterLog:
    """The logs of all nodes, which together form the cluster log."""

    def __init__(self) -> None:
        self.node_logs: dict[NodeId, NodeLog] = {}

    def node_log(self, node: NodeId) -> NodeLog:
        """Return a node's log, creating it if it is missing. The caller must limit the number of nodes."""
        log = self.node_logs.get(node)
        if log is None:
            log = self.node_logs[node] = NodeLog(node)
        return log

    def write_entry(
        self, node: NodeId, time: int, user: str, tag: str, pid: int, priority: int, text: str
    ) -> tuple[int, bytes]:
        """Add an entry written by a program on `node`. Return its number and encoding. Raises BadArgument.

        time: the current time in Unix microseconds.
        """
        if not 0 <= priority <= 7:
            raise BadArgument(f"invalid priority {priority}: must be between 0 (emergency) and 7 (debug)")
        log, time = self.node_log(node), min(max(time, 0), MAX_NUMBER)
        number = min(max(log.last_number + 1, time), MAX_NUMBER)
        try:
            names = [name.encode() for name in (user, tag)]
            cut = text.encode()[:MAX_TEXT].decode(errors="ignore")
        except UnicodeEncodeError as error:
            raise BadArgument("cluster log: the entry is not UTF-8") from error
        if max(map(len, names)) > MAX_NAME:
            raise BadArgument(f"cluster log: user and tag can have at most {MAX_NAME} bytes each")
        data = ClusterLogEntry(number, time, pid & 0xFFFFFFFF, priority, user, tag, cut).encode()
        log.add(number, data)
        return number, data

    def merge_copy(self, node: NodeId, entries: Iterable[bytes]) -> Iterator[ClusterLogEntry]:
        """Merge entries from another copy of a node's log into the local copy. Yield the entries that were added.

        Raises WireError for an invalid entry.
        """
        log = self.node_log(node)
        for data in entries:
            entry = ClusterLogEntry.decode(data)
            if log.add(entry.number, data):
                yield entry

    def newest(
        self, count: int = DEFAULT_COUNT, selected: LogFilter | None = None
    ) -> list[tuple[NodeId, ClusterLogEntry]]:
        """Return the newest `count` matching entries across all nodes, as (node, entry) pairs, newest first."""
        selected = selected or LogFilter()
        matches = selected.matcher()
        since = selected.since or 0  # a number is never less than the time
        logs = [log.newest(since, matches) for node, log in self.node_logs.items() if selected.node in (None, node)]
        return [(node, ClusterLogEntry.decode(data)) for _, node, data in islice(merge(*logs, reverse=True), count)]


def _number(entry: StoredEntry) -> int:
    return entry[0]


def _hash(data: bytes) -> int:
    return int.from_bytes(hashlib.blake2b(data, digest_size=8).digest(), "big")
