"""Defines the events of a node's connection to its arbiter."""

from __future__ import annotations

from dataclasses import dataclass

from quorum.device.options import DeviceOptions
from transport.ids import NO_RING, RingId
from transport.witness import WitnessAnswer


@dataclass(frozen=True, slots=True)
class Connect:
    """Connect to the arbiter. `DeviceClient.on_connected` or `on_disconnected` reports the result."""

    options: DeviceOptions


@dataclass(frozen=True, slots=True)
class StartTls:
    """Start TLS as the client. Pass the result to `DeviceClient.on_secured` or `on_disconnected`."""


@dataclass(frozen=True, slots=True)
class Send:
    """Send `data` to the arbiter."""

    data: bytes


@dataclass(frozen=True, slots=True)
class Disconnect:
    """Close the connection or abort the connection attempt, without calling `DeviceClient.on_disconnected`.

    Data that is already queued may still be sent.
    """

    reason: str


@dataclass(frozen=True, slots=True)
class RunHeuristics:
    """Run the heuristics commands, stopping any earlier run. Pass the result to `DeviceClient.on_heuristics`.

    timeout: the number of seconds after which the run counts as failed.
    """

    timeout: float


@dataclass(frozen=True, slots=True)
class VoteChanged:
    """The event that the arbiter's vote for this node, or the vote's expiry time, has changed.

    cast:        True if the arbiter votes for `ring_id`.
    valid_until: when the vote expires unless it is renewed.
    connected:   True if the connection to the arbiter is up. With the witness extension, a vote may outlast it.
    pending:     True if the arbiter has not answered for this ring yet, but probably will.
    witness:     True if the arbiter supports the witness extension. Its vote then counts for the whole ring.
    broken:      True if the arbiter has refused this node or the connection was lost. It may now vote for other nodes.
    answer:      with the witness extension, the arbiter's explanation of its vote; None until one has arrived.
    """

    ring_id: RingId = NO_RING
    cast: bool = False
    valid_until: float = 0.0
    connected: bool = False
    pending: bool = False
    witness: bool = False
    broken: bool = False
    answer: WitnessAnswer | None = None


ShellRequest = Connect | StartTls | Send | Disconnect | RunHeuristics
ClientEvent = ShellRequest | VoteChanged
