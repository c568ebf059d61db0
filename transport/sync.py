"""Synchronizes the services after each configuration change, before they process new messages.

Every member of a new regular configuration multicasts one SYNC message with the state of each of its services. Messages
are delivered in the same order everywhere. All members therefore receive the last SYNC message at the same point, and
activate their services at that point.

Until then, messages on other channels are held back, unless their service sets `early` (service.py). The quorum
decision for a configuration is thus delivered before that configuration's other messages (docs/reference/guarantees.md,
Q3). If another configuration is installed before the last SYNC message arrives, abort() returns the held messages.

A service may first need external input, for example from a quorum device. This node sends its SYNC message only when
every service is `sync_ready`.

The design is that of corosync's sync engine, reduced to a single exchange.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass, field

from transport.codec import Reader, Writer
from transport.core import Log
from transport.errors import WireError
from transport.events import ConfigurationChange, Delivery
from transport.ids import NO_RING, NodeId, RingId
from transport.service import Service

_VERSION = 1
HELD_BYTES = 16 << 20
"""The maximum number of bytes held from one sender, including HELD_COST for each message. A member's backlog at a ring
change never reaches this limit. If a sender exceeds the limit, all members drop the same messages."""
HELD_COST = 256
_MAX_BLOB = 1 << 20  # larger than any service's state; a member whose state is rejected loses its votes


@dataclass(frozen=True, slots=True)
class Synchronized:
    """The service states that the members exchanged after a membership change.

    blobs: service -> member -> encoded state. Members whose message was malformed are omitted.
    """

    ring_id: RingId
    members: tuple[NodeId, ...]
    blobs: dict[str, dict[NodeId, bytes]] = field(hash=False)


def encode(ring_id: RingId, blobs: dict[str, bytes]) -> bytes:
    writer = Writer().u8(_VERSION).u64(ring_id.seq).u16(ring_id.rep).u32(ring_id.incarnation).u8(len(blobs))
    for name, blob in blobs.items():
        writer.text(name).blob(blob)
    return writer.done()


def decode(payload: bytes) -> tuple[RingId, dict[str, bytes]]:
    """Decode a SYNC message. Raises WireError if it is malformed or has an unsupported version."""
    reader = Reader(payload)
    version = reader.u8()
    if version != _VERSION:
        raise WireError(f"unsupported sync message version {version}, expected {_VERSION}")
    ring_id = RingId(reader.u64(), reader.u16(), reader.u32())
    blobs = {}
    for _ in range(reader.u8()):
        name = reader.text(32)
        blobs[name] = reader.blob(_MAX_BLOB)
    return ring_id, blobs


class SyncBarrier:
    """Runs the synchronization barrier, which waits for every member's state after each regular configuration.

    When the barrier passes, `done` becomes True, and the caller must immediately deliver the messages in `held`.
    """

    def __init__(self, me: NodeId, services: Iterable[Service], log: Log) -> None:
        self._me = me
        self._services = list(services)
        self._named = [service for service in self._services if service.name]
        self._log = log
        self._ring = NO_RING
        self._members: tuple[NodeId, ...] = ()
        self._received: dict[NodeId, dict[str, bytes]] = {}
        self._sent = False
        self.out: deque[bytes] = deque()
        self.held: deque[Delivery] = deque()
        self._held_bytes: dict[NodeId, int] = {}
        self.dropped = 0  # messages dropped because of HELD_BYTES
        self.done = False
        self.malformed = 0

    @property
    def missing(self) -> list[NodeId]:
        """The members whose SYNC message has not arrived yet."""
        return [] if self.done else [m for m in self._members if m not in self._received]

    def start(self, change: ConfigurationChange) -> None:
        """Start the barrier for a regular configuration."""
        assert change.regular and not self.held
        self._ring, self._members = change.ring_id, change.members
        self._received = {}
        self._held_bytes.clear()
        self.out.clear()
        self._sent = False
        self.done = False
        self.send_when_ready()

    def send_when_ready(self) -> None:
        """Send this node's SYNC message, unless it has already been sent or a service is not ready."""
        if not self._sent and self._members and all(service.sync_ready for service in self._services):
            self._sent = True
            self.out.append(encode(self._ring, {service.name: service.sync_state() for service in self._named}))

    def hold(self, delivery: Delivery) -> None:
        """Buffer a message until all members have sent their state.

        The message is dropped if its sender's buffered messages would exceed HELD_BYTES.
        """
        size = self._held_bytes.get(delivery.sender, 0) + len(delivery.payload) + len(delivery.tail) + HELD_COST
        if size > HELD_BYTES:
            self.dropped += 1
            return
        self._held_bytes[delivery.sender] = size
        self.held.append(delivery)

    def abort(self) -> list[Delivery]:
        """Abandon the barrier, because its ring has ended. Return the buffered messages in order."""
        held = list(self.held)
        self.held.clear()
        if not self.done and self._members:
            self._log.debug(f"sync: ring {self._ring} ended before nodes {self.missing} had sent their state")
        self._members = ()
        self.done = False
        return held

    def receive(self, sender: NodeId, payload: bytes) -> Synchronized | None:
        """Handle a SYNC message at its position in the total order.

        Return the Synchronized event if this was the last missing message.
        """
        blobs: dict[str, bytes] = {}
        try:
            ring_id, blobs = decode(payload)
        except WireError:
            # The message still counts as received, so that a faulty member cannot block the others.
            self.malformed += 1
            ring_id = self._ring
        if ring_id != self._ring or self.done or sender not in self._members or sender in self._received:
            return None
        self._received[sender] = blobs
        if len(self._received) < len(self._members):
            return None
        self.done = True
        by_service = {
            name: {m: self._received[m][name] for m in self._members if name in self._received[m]}
            for name in (service.name for service in self._named)
        }
        return Synchronized(self._ring, self._members, by_service)

    def next_message(self) -> bytes | None:
        """Return the next SYNC message to multicast, or None."""
        return self.out.popleft() if self.out else None
