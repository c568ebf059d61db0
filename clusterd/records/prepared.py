"""Records on disk each configuration change that this node agrees to, before the node votes for it.

A change becomes active when the last member agrees. If a node is disconnected just before that, or crashes before
writing its new file, it continues with the old configuration. Other nodes may already use the new one. Therefore, a
node must remember its agreement after a restart. As long as the outcome is unknown, the change is *in doubt*. While a
change is in doubt, this node accepts no older configuration, and agrees to no other text with the same or a lower
version. It adopts the change when it meets a node that uses it. Once all nodes that had to agree are back in the same
ring, they complete the change if all of them had agreed. If one of them had not agreed, no node has applied the change.

Therefore, two majorities cannot agree on different texts with the same version. Any two majorities share a node, and
the shared node has a record of the first change. Compare the acceptors in Lamport, "Paxos Made Simple", 2001, section
2.2, with one change at a time instead of ballots.

The records are in the file `promises` in the state directory, with a checksum (transport/checksum.py). Its format is
big-endian: u8 version 1, u64 since, u8 count, then for each change, oldest first: 16 bytes change id, u64 version, u64
ring number, u16 count and u16 each of the holders, configuration text as a blob.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable
from dataclasses import dataclass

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
    """A change that this node has agreed to.

    ring_seq: number of the ring in which it was proposed.
    holders:  the nodes that have the change on disk if all members have agreed.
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
    """Holds the most recently recorded changes.

    since: number of the first ring with quorum that these records cover; 0 for none. A node whose disk was replaced
           after a change cannot tell whether it had agreed to the change.
    """

    def __init__(self, since: int = 0, held: Iterable[PreparedChange] = ()) -> None:
        self.since = since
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
        """Drop the records older than the active configuration. Return True if the records have changed.

        The record of the active version stays, because its configuration file may not have been written yet. If there
        is no such record, the active text is added as version 0, which is never in doubt.
        """
        before = self._held
        self._held = [change for change in before if change.version >= version]
        if text not in self.texts:
            self._held.insert(0, PreparedChange(bytes(16), 0, 0, (), text))
        return self._held != before

    def add(self, change: PreparedChange, version: int, text: bytes) -> None:
        """Add a change, and drop the records older than the active configuration, given by `version` and `text`."""
        self.keep_active(version, text)
        self._held.append(change)

    def drop(self, change_id: bytes) -> bool:
        """Drop a change that was not made. Return True if it was recorded."""
        before = len(self._held)
        self._held = [change for change in self._held if change.change_id != change_id]
        return len(self._held) < before

    def encode(self) -> bytes:
        """Return the file's content, without its checksum."""
        writer = Writer().u8(_VERSION).u64(self.since).u8(len(self._held))
        for change in self._held:
            writer.raw(change.change_id).u64(change.version).u64(change.ring_seq).u16(len(change.holders))
            for node in change.holders:
                writer.u16(node)
            writer.blob(change.text)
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
    return PreparedChanges(since, held)
