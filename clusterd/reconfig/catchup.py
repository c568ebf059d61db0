"""Sends the active configuration to nodes whose own configuration is too old to join the ring.

Members usually get a newer configuration at the synchronization barrier (agreement.py). But a node that was down when
another node was added has no keys for the new node and ignores its messages. No ring can then contain both nodes.
Therefore, every node offers its configuration to nodes in its nodelist that are reachable but stay outside its ring.
The exchange uses the session between the two nodes:

    OFFER(version):                      the sender repeatedly announces its configuration version.
    WANT(version):                       the receiver requests that version.
    PIECE(version, count, index, bytes): the sender transmits the text in `count` pieces.

Nodes with quorum make offers first, and nodes without quorum follow a little later. Their offers are needed because,
with wait_for_all, no node has quorum until the absent node has joined. A node accepts only a higher version. It must
also lack quorum, or have voted for a change whose outcome is unknown (in_doubt.py). Lost pieces are requested again at
the next offer.

This is a core as described in transport/core.py. It assembles only one configuration at a time, with a maximum size of
256 KiB.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass, field

from clusterd.records.prepared import MAX_TEXT
from transport.codec import Reader, Writer
from transport.errors import WireError
from transport.ids import NodeId

INTERVAL = 0.25
"""Seconds between two offers to a node outside the ring."""
QUORATE = 0.5
"""Seconds that a node must have been outside the ring before nodes with quorum make offers to it. Most nodes join
sooner."""
OFFER_DELAY = 0.75
"""Seconds that a node must have been outside the ring before nodes without quorum make offers to it. This is short
enough for a quorum verdict within 2 s (docs/reference/guarantees.md, L1)."""
PIECE = 1000
"""Bytes of text per message. A message with this much text fits the smallest path MTU."""
FIRST_BYTE = 1
"""The first byte of each catch-up message."""
_OFFER, _WANT, _PIECE = 1, 2, 3


@dataclass(frozen=True, slots=True)
class SendToPeer:
    """A message to `peer` alone, sent over the session with that node. It may be lost."""

    peer: NodeId
    payload: bytes


@dataclass(frozen=True, slots=True)
class TextReceived:
    """A complete configuration received from `sender`."""

    sender: NodeId
    version: int
    text: bytes


@dataclass(slots=True)
class _Incoming:
    """A configuration text that is being received.

    heard: the time at which the sender last offered this configuration.
    """

    sender: NodeId
    version: int
    heard: float
    pieces: dict[int, bytes] = field(default_factory=dict)


class ConfigCatchup:
    """Offers configurations to nodes outside the ring, and requests and receives newer ones from them.

    Invariant: an offer is scheduled as long as any node in the nodelist is reachable but outside the ring.
    """

    def __init__(self) -> None:
        self._outside: dict[NodeId, float] = {}  # reachable node outside the ring -> since when it has been outside
        self._coming: _Incoming | None = None
        self._due: float | None = None
        self.events: deque[SendToPeer | TextReceived] = deque()
        self.malformed = 0

    def set_outside(self, nodes: frozenset[NodeId], now: float) -> None:
        """Set the configured nodes that are reachable but not in the ring."""
        self._outside = {node: self._outside.get(node, now) for node in sorted(nodes)}
        if not self._outside:
            self._due = None
        elif self._due is None:
            self._due = now + INTERVAL

    def next_timeout(self) -> float | None:
        return self._due

    def handle_timeout(self, now: float, version: int, quorate: bool) -> None:
        """Offer the active configuration to nodes outside the ring."""
        if self._due is None or now < self._due:
            return
        self._due = now + INTERVAL
        for node, since in self._outside.items():
            if now - since >= (QUORATE if quorate else OFFER_DELAY):
                self._send(node, Writer().u8(FIRST_BYTE).u8(_OFFER).u64(version).done())

    def receive(self, sender: NodeId, payload: bytes, now: float, version: int, text: bytes, least: int | None) -> None:
        """Handle a catch-up message: an offer, a request, or a piece of a configuration.

        version, text: this node's active configuration.
        least:         the lowest version that this node would accept; None if it accepts none.
        """
        try:
            reader = Reader(payload)
            if reader.u8() != FIRST_BYTE:
                raise WireError("unsupported message version")
            what, said = reader.u8(), reader.u64()
            if what == _OFFER:
                if least is not None and said >= least and self._may_request(sender, said, now):
                    self._send(sender, Writer().u8(FIRST_BYTE).u8(_WANT).u64(said).done())
            elif what == _WANT:
                if said == version:
                    self._send_text(sender, version, text)
            elif what == _PIECE:
                self._on_piece(sender, said, reader.u16(), reader.u16(), reader.rest())
            else:
                raise WireError(f"unknown message kind {what}")
        except WireError:
            self.malformed += 1

    def next_event(self) -> SendToPeer | TextReceived | None:
        return self.events.popleft() if self.events else None

    # -- implementation --------------------------------------------------------------------------------------

    def _may_request(self, sender: NodeId, version: int, now: float) -> bool:
        """Return True if the configuration should be requested from `sender`.

        Only one sender is used at a time. Another one takes over if the first has been silent for two offer intervals.
        """
        coming = self._coming
        if coming is None or now - coming.heard > 2 * INTERVAL:
            coming = self._coming = _Incoming(sender, version, now)
        if (coming.sender, coming.version) != (sender, version):
            return False
        coming.heard = now
        return True

    def _send_text(self, peer: NodeId, version: int, text: bytes) -> None:
        pieces = [text[at : at + PIECE] for at in range(0, len(text), PIECE)]
        for index, piece in enumerate(pieces):
            head = Writer().u8(FIRST_BYTE).u8(_PIECE).u64(version).u16(len(pieces)).u16(index)
            self._send(peer, head.raw(piece).done())

    def _on_piece(self, sender: NodeId, version: int, count: int, index: int, piece: bytes) -> None:
        coming = self._coming
        if coming is None or (coming.sender, coming.version) != (sender, version):
            return
        if not 0 <= index < count <= -(-MAX_TEXT // PIECE) or not 0 < len(piece) <= PIECE:
            raise WireError(f"invalid piece {index} of {count} ({len(piece)} bytes)")
        coming.pieces[index] = piece
        if set(coming.pieces) == set(range(count)):
            self._coming = None
            self.events.append(TextReceived(sender, version, b"".join(coming.pieces[at] for at in range(count))))

    def _send(self, peer: NodeId, payload: bytes) -> None:
        self.events.append(SendToPeer(peer, payload))
