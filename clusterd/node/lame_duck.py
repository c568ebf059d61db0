"""Keeps the other members quorate while this node leaves, if they need the arbiter's vote without it (L9).

The arbiter votes for the smaller ring only after it has written its record. Until then, the members that stay depend on
the lease of their old verdict, which this node would no longer renew. So it becomes a *lame duck*: it gives up its own
verdict and the arbiter's vote, leaves the ring, and still answers those members until they have a new verdict.

Each answer is a promise to form no ring without the member for T_excl, like any answer that renews a lease (Q4). If
this process exits, its successor keeps the promise, because it waits as long after its start
(transport/totem/exclusion.py). Nobody else can therefore be quorate meanwhile, whatever the arbiter decides. Writes
need the new verdict, so they wait for the record.

docs/internals/arbiter-protocol.md, "A node that leaves", specifies the messages.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import IntEnum

from clusterd.node.device import NodeDevice
from clusterd.reconfig.context import NodeContext
from quorum.device.extension import encode_ring, read_ring
from transport.codec import Reader, Writer
from transport.errors import WireError
from transport.events import ConfigurationChange, PeerMessage
from transport.ids import NodeId, RingId
from transport.service import Service

LONGEST = 3.0
"""Maximum seconds for which a node is a lame duck. Writes wait a little longer (REOPEN_LIMIT in cfs/events.py)."""
INTERVAL = 0.05
"""Maximum seconds between two offers."""
FIRST_BYTE = b"\x68"
_HEAD = FIRST_BYTE + b"\x01"  # with the version
_MICROSECONDS = 1e6


class Kind(IntEnum):
    """The messages. The lame duck sends OFFER, and answers ASK with PROMISE. A member sends ASK or DONE."""

    OFFER = 1
    ASK = 2
    PROMISE = 3
    DONE = 4


@dataclass(slots=True)
class _Duty:
    """The state of this node while it is a lame duck.

    ring:    the ring that it has left.
    members: for each member that may still need promises, the time of its last answer.
    """

    ring: RingId
    members: dict[NodeId, float]
    until: float
    offer_at: float


class LameDuck(Service):
    """Both sides of a departure: this node is a lame duck, or carries its verdict while another node is one."""

    def __init__(self, context: NodeContext, device: NodeDevice) -> None:
        self._context = context
        self._votequorum, self._endpoint = context.votequorum, context.endpoint
        self._device = device
        self._duty: _Duty | None = None
        self._offers: dict[NodeId, RingId] = {}  # the ring for which each node has last offered its promises
        self._follows_departure = False  # the current ring needs the arbiter, because members have left on purpose

    # -- the node that leaves --------------------------------------------------------------------------------

    @property
    def is_active(self) -> bool:
        """True while this node is a lame duck."""
        return self._duty is not None

    def start(self, now: float, delay: float = 0.0) -> None:
        """Become a lame duck if the others need one. Call just before giving up the verdict and the arbiter's vote.

        delay: how many seconds the others must wait before they form a ring without this node.
        """
        verdict = self._votequorum.status().verdict
        others = [node for node in verdict.members if node != self._context.me]
        is_needed = bool(others) and self._device.client is not None and self._votequorum.needs_device(others)
        if is_needed and self._votequorum.quorate(now):
            self._duty = _Duty(verdict.ring_id, dict.fromkeys(others, now), now + delay + LONGEST, now)

    def stop(self) -> None:
        """Make no further promises."""
        self._duty = None

    def next_timeout(self) -> float | None:
        return None if self._duty is None else min(self._duty.offer_at, self._duty.until)

    def handle_timeout(self, now: float) -> None:
        duty, token = self._duty, self._context.active_config.config.transport.totem.token
        if duty is None:
            return
        # A silent member has lost its lease, or runs a version without these messages.
        duty.members = {node: at for node, at in duty.members.items() if now < at + token}
        if now >= duty.until or not duty.members:
            self.stop()
            return
        duty.offer_at = now + min(INTERVAL, token / 8)
        self._endpoint.srp.repeat_leave(now)  # without it, they would wait for a node that still answers their pings
        for node in duty.members:
            self._send(node, Kind.OFFER, duty.ring, 0, now)

    def _on_answer(self, duty: _Duty, member: NodeId, kind: int, stamp: int, now: float) -> None:
        if kind == Kind.ASK and self._endpoint.srp.promise(member, duty.ring, now):
            duty.members[member] = now
            self._send(member, Kind.PROMISE, duty.ring, stamp, now)
        elif kind == Kind.DONE:
            del duty.members[member]
            if not duty.members:
                self.stop()

    # -- the members that stay -------------------------------------------------------------------------------

    def _on_offer(self, sender: NodeId, ring: RingId, now: float) -> None:
        self._offers[sender] = ring
        kind = Kind.ASK if self._votequorum.accepts_promise(ring, now) else Kind.DONE
        self._send(sender, kind, ring, int(now * _MICROSECONDS), now)

    def on_configuration(self, change: ConfigurationChange, now: float) -> None:
        verdict, srp = self._votequorum.status().verdict, self._endpoint.srp
        absent = [node for node in verdict.members if node not in change.members]
        on_purpose = all(srp.has_left(node) or self._offers.get(node) == verdict.ring_id for node in absent)
        self._follows_departure = bool(absent) and on_purpose and self._votequorum.needs_device(change.members)
        if all(srp.has_left(node) or node in self._endpoint.links.reachable() for node in absent):
            self._votequorum.keep_carrying(now)

    @property
    def sync_ready(self) -> bool:
        """False while the old verdict lasts and the arbiter has not decided, because a new one would lack its vote."""
        return not (self._follows_departure and self._votequorum.reported_quorate and self._device.is_deciding)

    # -- messages --------------------------------------------------------------------------------------------

    def on_peer_message(self, message: PeerMessage, now: float) -> None:
        """Handle a message of either side. Ignore one that is malformed, or of a later version."""
        reader, sender, duty = Reader(message.payload), message.sender, self._duty
        try:
            head, kind, ring, stamp = reader.raw(len(_HEAD)), reader.u8(), read_ring(reader), reader.u64()
        except WireError:
            return
        if head != _HEAD:
            return
        if kind == Kind.OFFER:
            self._on_offer(sender, ring, now)
        elif kind == Kind.PROMISE:
            self._votequorum.on_promise(sender, ring, min(stamp / _MICROSECONDS, now), now)
        elif duty is not None and ring == duty.ring and sender in duty.members:
            self._on_answer(duty, sender, kind, stamp, now)

    def _send(self, node: NodeId, kind: Kind, ring: RingId, stamp: int, now: float) -> None:
        self._endpoint.send_to_peer(node, Writer().raw(_HEAD).u8(kind).raw(encode_ring(ring)).u64(stamp).done(), now)
        self._endpoint.request_poll()
