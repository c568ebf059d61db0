"""Encodes and decodes the messages of channel 6 (STATUS).

They carry values, metrics, log entries, and digests of each member's data. docs/internals/wire-protocol.md lists the
fields. A message with an unsupported version or of an unknown kind may come from a newer node. Such messages are
counted and ignored, like malformed ones.
"""

from __future__ import annotations

import struct
from dataclasses import dataclass

from cfs.node_status.cluster_log import MAX_ENTRY
from cfs.node_status.values import MAX_KEY
from transport.codec import Reader, Writer
from transport.errors import WireError
from transport.ids import MAX_RING_MEMBERS, NodeId

VERSION = 1
_HELD, _BEGIN, _VALUE, _END, _METRIC, _ENTRIES = range(1, 7)
_ROW = struct.Struct("!HQQ")


@dataclass(slots=True)
class StatusDigests:
    """Digests of the status data that the sender has for each node.

    rows: two digests per node id: one of the node's status values, and one of its log entries. Nodes that have neither
          values nor log entries are omitted.
    """

    rows: dict[NodeId, tuple[int, int]]


@dataclass(slots=True)
class FullSyncStart:
    """Starts a full list of the sender's values."""


@dataclass(slots=True)
class FullSyncEnd:
    """Ends the full list of the sender's values. Values that were not in the list have been deleted."""


@dataclass(slots=True)
class ValueUpdate:
    """One of the sender's status values. Empty `data` deletes the value.

    metric: True if `data` is a line of metrics.
    """

    key: str
    data: bytes
    metric: bool = False


@dataclass(slots=True)
class LogEntries:
    """A message with encoded cluster log entries that were written on `node`.

    floor: the highest entry number that the sender has dropped from that node's log. This version of clusterd always
           sends 0, and ignores the value that it receives.
    """

    node: NodeId
    floor: int
    entries: list[bytes]


Message = StatusDigests | FullSyncStart | FullSyncEnd | ValueUpdate | LogEntries


def encode(message: Message) -> bytes:
    """Return the encoded message, without the channel number."""
    writer = Writer().u8(VERSION)
    if isinstance(message, ValueUpdate):
        key = message.key.encode()
        writer.u8(_METRIC if message.metric else _VALUE).u8(len(key)).raw(key).raw(message.data)
    elif isinstance(message, LogEntries):
        writer.u8(_ENTRIES).u16(message.node).u64(message.floor)
        for entry in message.entries:
            writer.u16(len(entry)).raw(entry)
    elif isinstance(message, StatusDigests):
        writer.u8(_HELD).u8(len(message.rows))
        for node, (values, log) in sorted(message.rows.items()):
            writer.raw(_ROW.pack(node, values, log))
    else:
        writer.u8(_BEGIN if isinstance(message, FullSyncStart) else _END)
    return writer.done()


def decode(data: bytes) -> Message:
    """Decode a message. Raises WireError."""
    reader = Reader(data)
    version, kind = reader.u8(), reader.u8()
    if version != VERSION:
        raise WireError(f"status message: unsupported version {version}, expected {VERSION}")
    made: Message
    if kind in (_VALUE, _METRIC):
        made = ValueUpdate(_key(reader), reader.rest(), kind == _METRIC)
    elif kind == _ENTRIES:
        made = LogEntries(reader.u16(), reader.u64(), [])
        while reader.left:
            size = reader.u16()
            if size > MAX_ENTRY:
                raise WireError(f"log entry too large: {size} bytes (maximum {MAX_ENTRY})")
            made.entries.append(reader.raw(size))
    elif kind == _HELD:
        count = reader.u8()
        if count > MAX_RING_MEMBERS:
            raise WireError(f"too many nodes: {count} (maximum {MAX_RING_MEMBERS})")
        made = StatusDigests({})
        for _ in range(count):
            node, values, log = _ROW.unpack(reader.raw(_ROW.size))
            made.rows[node] = (values, log)
    elif kind in (_BEGIN, _END):
        made = FullSyncStart() if kind == _BEGIN else FullSyncEnd()
    else:
        raise WireError(f"status message: unknown kind {kind}")
    return made


def _key(reader: Reader) -> str:
    try:
        key = reader.raw(reader.u8()).decode()
    except UnicodeDecodeError as error:
        raise WireError("status value name is not UTF-8") from error
    if not key or "\0" in key:
        raise WireError(f"invalid status value name: {key!r}")
    assert len(key) <= MAX_KEY  # the length is encoded in one byte
    return key
