"""Defines the message with which a member asks itself or another node to stop.

The message is delivered in order, on its own channel. The target node then leaves the ring cleanly, as after SIGTERM.
Layout: u8 version, u16 node, text reason.
"""

from __future__ import annotations

from dataclasses import dataclass

from transport.codec import Reader, Writer
from transport.errors import WireError
from transport.ids import NodeId

VERSION = 1
MAX_REASON = 255
"""The maximum length of a reason in bytes."""


@dataclass(frozen=True, slots=True)
class StopRequested:
    """Reports that a member has asked a node to stop.

    node:   the node that must stop.
    by:     the member that sent the request.
    reason: the text for the logs; "" if there is none.
    """

    node: NodeId
    by: NodeId
    reason: str


def encode(node: NodeId, reason: str) -> bytes:
    short = reason.encode()[:MAX_REASON].decode(errors="ignore")
    return Writer().u8(VERSION).u16(node).text(short).done()


def decode(sender: NodeId, payload: bytes) -> StopRequested:
    """Decode a request to stop a node. Raises WireError if it is malformed or has an unsupported version."""
    reader = Reader(payload)
    version = reader.u8()
    if version != VERSION:
        raise WireError(f"unsupported stop request version {version}, expected {VERSION}")
    node, reason = reader.u16(), reader.text(MAX_REASON)
    return StopRequested(node, sender, "".join(c if c.isprintable() else "?" for c in reason))
