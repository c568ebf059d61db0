"""Records on disk each configuration change that this node agrees to, before the node votes for it.

A change becomes active when the last member agrees. A node may be disconnected just before that, or crash before
writing its new configuration file. It then continues with the old configuration, while other nodes may already use the
new one. The record of a node's vote must therefore survive a restart.

As long as its outcome is unknown, the change is *in doubt*. During that time, this node accepts no older configuration,
and agrees to no other text with the same or a lower version. It adopts the change when it reaches a node that uses it.
The doubt also ends once all nodes whose votes were required are back in one ring. If all of them had agreed, they
complete the change. Otherwise, no node can have applied it.

As a result, two majorities cannot agree on different texts with the same version. Any two majorities share a node, and
that node has a record of the first change. This resembles the acceptors in Lamport, "Paxos Made Simple", 2001, section
2.2, but with one change at a time instead of ballots.

The records are in the file `promises` in the state directory, with a checksum (transport/checksum.py). The format is
big-endian:

    u8 format version (1), u64 `since` (see PreparedChanges), u8 number of changes
    for each change, oldest first:
        16-byte change id, u64 configuration version, u64 ring number,
        u16 number of holders, u16 node id of each holder, configuration text as a blob
    once the cluster has chosen its timeouts: the choice (timeout_choice.py), u32 `exclusion` in ms
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable
from dataclasses import dataclass

from clusterd.records.timeout_choice import TimeoutChoice, read_choice
from transport.codec import Reader, Writer
from transport.errors import WireError
from transport.ids import NodeId

NAME = "promises"
MAX_TEXT = 256 * 1024
MAX_HELD = 4
"""The maximum number of changes in doubt. Further changes are refused."""
_MAX_HOLDERS = 1024
_VERSION = 1


@dataclass(frozen=True, slots=True)
class PreparedChange:
    """A configuration change that this node has agreed to.

    ring_seq: the sequence number of the ring in which the change was proposed.
    holders:  the nodes that must store the change on disk before they vote for it.
    """

    change_id: bytes
    version: int
    ring_seq: int
    holders: tuple[NodeId, ...]
    text: bytes

    @property
    def digest(self) -> bytes:
        return hashlib.sha256(self.text).digest()


class PreparedChanges:
    """Holds the most recent configuration changes that this node has agreed to.

    since: the sequence number of the first quorate ring that these records cover; 0 if there is none. This node may
           have agreed to changes in earlier rings, but lost those records when its disk was replaced.

    The same file holds another promise: how long this node waits before it excludes a silent one.

    timeouts:  the newest choice of the token timeout (clusterd/node/timeouts.py).
    exclusion: a previous, longer timeout on which quorum leases may still rely, in seconds; 0.0 for none.
    """

    def __init__(self, since: int = 0, held: Iterable[PreparedChange] = ()) -> None:
        self.since = since
        self.timeouts = TimeoutChoice()
        self.exclusion = 0.0
        self._held = list(held)

    def in_doubt(self, version: int) -> list[PreparedChange]:
        """Return the changes that this node agreed to but whose outcome is unknown, oldest first.

        version: the version of this node's active configuration.
        """
        return [change for change in self._held if change.version > version]

    @property
    def texts(self) -> list[bytes]:
        """The texts of all recorded changes, and of the last active configuration before them."""
        return [change.text for change in self._held]

    def find(self, text: bytes) -> PreparedChange | None:
        """Return the recorded change with this configuration text, even if it is already active, or None."""
        return next((change for change in self._held if change.version and change.text == text), None)

    def keep_active(self, version: int, text: bytes) -> bool:
        """Drop the records that are older than the active configuration. Return True if the records have changed.

        The record of the active configuration is kept, because the configuration file may not have been written yet. If
        that record does not exist, one is added with version 0, so that it never counts as a change in doubt.
        """
        before = self._held
        self._held = [change for change in before if change.version >= version]
        if text not in self.texts:
            self._held.insert(0, PreparedChange(bytes(16), 0, 0, (), text))
        return self._held != before

    def add(self, change: PreparedChange, version: int, text: bytes) -> None:
        """Add `change`, and drop all records older than the active configuration.

        version, text: the active configuration.
        """
        self.keep_active(version, text)
        self._held.append(change)

    def drop(self, change_id: bytes) -> bool:
        """Drop a change that was not made. Return True if it was recorded."""
        before = len(self._held)
        self._held = [change for change in self._held if change.change_id != change_id]
        return len(self._held) < before

    def encode(self) -> bytes:
        """Encode the recorded changes for the state file `promises`, without the checksum."""
        writer = Writer().u8(_VERSION).u64(self.since).u8(len(self._held))
        for change in self._held:
            writer.raw(change.change_id).u64(change.version).u64(change.ring_seq).u16(len(change.holders))
            for node in change.holders:
                writer.u16(node)
            writer.blob(change.text)
        if self.timeouts != TimeoutChoice():
            writer.raw(self.timeouts.encode()).u32(round(self.exclusion * 1000))
        return writer.done()


def decode(data: bytes) -> PreparedChanges:
    """Decode the output of `encode`. Raises WireError."""
    reader = Reader(data)
    if reader.u8() != _VERSION:
        raise WireError("unsupported version of this file")
    since, held = reader.u64(), []
    for _ in range(reader.u8()):
        change_id, version, ring_seq, count = reader.raw(16), reader.u64(), reader.u64(), reader.u16()
        if count > _MAX_HOLDERS:
            raise WireError(f"invalid number of holders: {count}")
        holders = tuple(reader.u16() for _ in range(count))
        held.append(PreparedChange(change_id, version, ring_seq, holders, reader.blob(MAX_TEXT)))
    prepared = PreparedChanges(since, held)
    if reader.left:
        prepared.timeouts, prepared.exclusion = read_choice(reader), reader.u32() / 1000
    return prepared
