"""Defines the events and outgoing messages of the link layer.

Times are in seconds on the caller's clock (CLOCK_BOOTTIME in the daemon). Sizes are in bytes.
"""

from __future__ import annotations

from dataclasses import dataclass

from transport.ids import LinkId, NodeId

Address = tuple[str, int]  # (canonical IP text, port); a link-local IPv6 address includes its %scope


def format_address(address: Address) -> str:
    """Return IP:PORT, or [IP]:PORT for IPv6."""
    ip, port = address
    return f"[{ip}]:{port}" if ":" in ip else f"{ip}:{port}"


@dataclass(frozen=True, slots=True)
class ReachabilityChange:
    """A peer became reachable (its first path came up) or unreachable (its last path went down).

    reason:  the cause of the change, in one short sentence.
    refused: True if the peer's host reported that nothing is listening on the port.
    row:     all peers that are reachable now. They form this node's row in the reachability matrix.
    """

    peer: NodeId
    reachable: bool
    reason: str
    refused: bool
    row: frozenset[NodeId]


@dataclass(frozen=True, slots=True)
class MtuChange:
    """Reports a new maximum size for unfragmented frames. `budget` is the new value of `Links.frame_budget()`."""

    budget: int


@dataclass(slots=True)
class PathSend:
    """A link message that the caller must encrypt with the session key for `peer` and send to `address` on `link`.

    payload: the complete message, including padding.
    pad_to:  for an MTU probe, the UDP payload size after encryption; otherwise None.
    train:   for a batch of probes, the messages that follow `payload`. The batch must be sent in one system call.

    If there is no session with the peer, the caller sends only a handshake (see Links.next_handshake_address).
    """

    peer: NodeId
    link: LinkId
    address: Address
    payload: bytes
    pad_to: int | None = None
    train: tuple[bytes, ...] = ()
