"""Records which nodes have been removed from the cluster.

The records serve two purposes. First, a removed node that connects is notified of its removal after authentication.
Second, the cluster key is replaced if a removed node may hold it. All members record every removal, so the key rotation
does not depend on the node that requested the removal.

The records are in the file `removed` in the state directory, with a checksum (transport/checksum.py). The format is
big-endian:

    u8 format version (1), u16 number of nodes
    for each node, oldest first:
        u16 node id, 32-byte identity, u64 Unix time of the removal in seconds, u64 cluster key generation,
        name of the node that requested the removal as text
    u64 `forgotten` (see RemovedNodes), omitted if it is 0
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace

from transport.codec import Reader, Writer
from transport.errors import WireError
from transport.ids import NodeId
from transport.security.session_table import MAX_TOMBSTONES

NAME = "removed"
_VERSION = 1
_MAX_BY = 256  # maximum length of a node's name in bytes; enough for a quarter as many characters


@dataclass(frozen=True, slots=True)
class RemovedNode:
    """The record of a node that was removed from the cluster.

    date:       the Unix time of the removal, in seconds.
    generation: the newest cluster key generation that the removed node may hold.
    by:         the name of the node that requested the removal.
    """

    node: NodeId
    identity: bytes
    date: int
    generation: int
    by: str


@dataclass(frozen=True, slots=True)
class RemovalsChanged:
    """A request to save the list of removed nodes.

    `data` must reach the disk before the new configuration does.
    """

    data: bytes


class RemovedNodes:
    """Tracks the 64 most recently removed nodes. Only the latest removal of each node id is kept.

    forgotten: if earlier records were lost, the newest cluster key generation that the nodes in those
               records may hold. Otherwise 0.
    """

    def __init__(self, known: Iterable[RemovedNode] = (), forgotten: int = 0) -> None:
        self._forgotten = forgotten
        self._known: dict[NodeId, RemovedNode] = {}
        for removal in known:
            self.add(removal)

    def __iter__(self) -> Iterator[RemovedNode]:
        return iter(list(self._known.values()))

    def add(self, removal: RemovedNode) -> None:
        """Add a removal. If there are too many, drop the oldest one."""
        self._known.pop(removal.node, None)
        self._known[removal.node] = replace(removal, by=removal.by[: _MAX_BY // 4])
        while len(self._known) > MAX_TOMBSTONES:
            del self._known[next(iter(self._known))]

    def forget(self, listed: Iterable[NodeId]) -> bool:
        """Drop the records of nodes that are back in the nodelist. Return True if there were any."""
        again = [node for node in listed if node in self._known]
        for node in again:
            del self._known[node]
        return bool(again)

    @property
    def generation(self) -> int:
        """The newest cluster key generation that a removed node may hold; 0 if there is none."""
        return max([self._forgotten, *(removal.generation for removal in self._known.values())])

    def encode(self) -> bytes:
        """Encode the removal records for the state file `removed`, without the checksum."""
        writer = Writer().u8(_VERSION).u16(len(self._known))
        for removal in self._known.values():
            writer.u16(removal.node).raw(removal.identity).u64(removal.date).u64(removal.generation)
            writer.text(removal.by)
        return (writer.u64(self._forgotten) if self._forgotten else writer).done()


def decode(data: bytes) -> RemovedNodes:
    """Decode the output of `encode`. Raises WireError."""
    reader = Reader(data)
    if (version := reader.u8()) != _VERSION:
        raise WireError(f"unsupported removal record version {version}, expected {_VERSION}")
    known = []
    for _ in range(reader.u16()):
        node, identity, date, generation = reader.u16(), reader.raw(32), reader.u64(), reader.u64()
        known.append(RemovedNode(node, identity, date, generation, reader.text(_MAX_BY)))
    return RemovedNodes(known, reader.u64() if reader.left >= 8 else 0)
