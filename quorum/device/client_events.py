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
    """Start TLS on the connection, as its client. `DeviceClient.on_secured` or `on_disconnected` reports the result."""


@dataclass(frozen=True, slots=True)
class Send:
    """Send `data` to the arbiter."""

    data: bytes


@dataclass(frozen=True, slots=True)
class Disconnect:
    """Close the connection, or abort the attempt. Queued data may still be sent. Do not report back to the client."""

    reason: str


@dataclass(frozen=True, slots=True)
class RunHeuristics:
    """Run the commands of the heuristics, and stop any earlier run. `DeviceClient.on_heuristics` reports the result.

    timeout: seconds after which the run has failed.
    """

    timeout: float


@dataclass(frozen=True, slots=True)
class VoteChanged:
    """The arbiter's vote at this node, or its expiry time, has changed.

    cast:        the arbiter votes for `ring_id`.
    valid_until: when the vote expires unless it is renewed.
    connected:   the connection to the arbiter is up. A witness's vote may outlast the connection.
    pending:     the arbiter has not answered for this ring yet, but probably will.
    witness:     the arbiter supports the witness extension, so its vote counts for the whole ring.
    broken:      the arbiter has refused this node, or the connection was lost. The arbiter may now vote for others.
    answer:      the witness's explanation of its vote; None if it has not sent one yet.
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
