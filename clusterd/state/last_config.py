"""Stores this node's last configuration, for use when corosync.conf is outdated, invalid, missing or already replaced.

The file `configuration` in the state directory contains, in big-endian order, u8 version 1, u16 node id and the text as
a blob, followed by a checksum (transport/checksum.py). The text is checked again when it is read. A valid corosync.conf
takes precedence over it, unless that file is outdated (clusterd/config/outdated.py).
"""

from __future__ import annotations

from pathlib import Path

from clusterd.config.schema import ClusterConfig, NodeSelector, load_config
from clusterd.records.prepared import MAX_TEXT
from transport.checksum import strip_checksum
from transport.codec import Reader, Writer
from transport.core import Log
from transport.errors import ClusterError, WireError
from transport.ids import NodeId
from transport.io.files import read_if_present, read_state_file

NAME = "configuration"
_VERSION = 1


def encode(config: ClusterConfig) -> bytes:
    """Return the content of the file, without its checksum."""
    return Writer().u8(_VERSION).u16(config.me).blob(config.text).done()


def decode(data: bytes) -> tuple[NodeId, bytes]:
    """Return this node's id and the text of the configuration. Raises WireError."""
    reader = Reader(data)
    if reader.u8() != _VERSION:
        raise WireError("unsupported version of this file")
    me, text = reader.u16(), reader.blob(MAX_TEXT)
    return me, text


def read(state: Path, log: Log, node: str | None = None) -> ClusterConfig | None:
    """Return this node's last configuration, or None if there is none.

    state: the state directory.
    node:  this node's name or id, if it has changed since the configuration was stored.
    Raises WireError or ConfigError if the file's content is unusable, and OSError if the file cannot be read.
    """
    kept = read_state_file(state / NAME, log)
    if kept is None:
        return None
    me, text = decode(kept)
    return load_config(text, NodeSelector(node=node) if node else NodeSelector(id=me), str(state / NAME), active=True)


def peek(state: Path) -> ClusterConfig | None:
    """Return this node's last configuration, or None if there is none or it is unusable. Writes nothing."""
    try:
        kept = read_if_present(state / NAME)
        if kept is None:
            return None
        me, text = decode(strip_checksum(kept))
        return load_config(text, NodeSelector(id=me), active=True)
    except (ClusterError, OSError):
        return None
