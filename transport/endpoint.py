"""Combines security, links, fragmentation and the ring into a node's complete transport, without I/O.

Receiving: datagram -> security (decryption, replay check) -> link layer, or reassembly -> Totem -> events.
Sending:   submit -> Totem (packs messages into frames while it holds the token) -> encryption (once for all peers)
           -> the current path to each peer.

If a frame is too large for some paths, it is split into pieces that fit the smallest of those paths. Each frame is
therefore encrypted at most twice: once for sending whole, and once for sending in pieces.

Normally the frame is encrypted first and then split into a batch of datagrams, called a train. If a peer has not yet
announced trains in a ping, or frames were lost recently, the frame is split first. Each fragment is then encrypted
separately.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, replace

from transport.config import TransportConfig
from transport.events import (
    Beat,
    ConfigurationChange,
    Delivery,
    MergingChange,
    PathChange,
    PeerMessage,
    Persist,
    ProbeReceived,
    Progress,
    RestoreSuspected,
)
from transport.ids import LinkId, NodeId
from transport.link.events import Address, MtuChange, PathSend, ReachabilityChange
from transport.link.fragments import WHOLE_OVERHEAD, Fragmenter, Reassembler
from transport.link.links import LinkEvent, Links, Resolve
from transport.link.packets import PING
from transport.link.path import NEVER
from transport.link.reasons import PathCode, PathReason
from transport.link.status import PathRow
from transport.link.trains import cut_train
from transport.probe.wire import PREFIX
from transport.security import sealed_trains
from transport.security.key_exchange import ClusterKeyReceived, RemovalNotice, SenderKeyExchanged, SessionEstablished
from transport.security.packet_protection import PacketProtection
from transport.security.session import Rejection
from transport.totem.messages import MCAST_HEAD
from transport.totem.srp import Srp
from transport.totem.stats import Send

ReportedEvent = (
    Delivery
    | ConfigurationChange
    | Progress
    | PathChange
    | MergingChange
    | PeerMessage
    | ProbeReceived
    | RestoreSuspected
    | Persist
    | ClusterKeyReceived
    | RemovalNotice
)
Event = ReportedEvent | Beat


@dataclass(slots=True)
class Transmit:
    """A batch of datagrams to send in order on the socket of `link`.

    parts:   the datagrams. If `segment` is set, the list has a single item: all datagrams, concatenated. Do not modify
             the list, because several Transmit objects may share it.
    urgent:  True for a ping, pong, probe or key message, which is sent before any queued data.
    single:  True if each datagram must be sent in a separate system call (see transport/link/trains.py).
    segment: the size of each concatenated datagram (the last may be shorter), or 0 if they are not concatenated.
    last:    True if the caller must send this batch and all earlier ones before it polls for more output. It is set
             when the next poll may be slow.
    """

    link: LinkId
    address: Address
    parts: list[bytes]
    urgent: bool = False
    single: bool = False
    segment: int = 0
    last: bool = False

    @property
    def datagrams(self) -> list[bytes]:
        return cut_train(self.parts[0], self.segment) if self.segment else self.parts


MAX_PROBE_EVENTS = 256
"""Probes are dropped while this many events are waiting. The daemon takes about 20 microseconds to handle a probe, and
anybody can send any number of them."""

FRAGMENTS_AFTER_LOSS = 1.0
"""Seconds after a resent message for which nothing is sealed as a train. Forged pieces cannot spoil fragments."""

_REJECTED = {
    Rejection.CLUSTER_KEY: PathReason(
        PathCode.WRONG_KEY, "{} uses a different cluster key: copy authkey from a member to the node without quorum"
    ),
    Rejection.IDENTITY: PathReason(
        PathCode.WRONG_IDENTITY,
        "{} or this node has an identity key that does not match corosync.conf: run `clusterctl doctor` on both",
    ),
}
_FORMS_RING = ("join", "merge", "commit")  # kinds of frames, see Send
_PROGRESS = 0x60  # first byte of a session payload for the ring
_MESSAGE = 0x61  # first byte of a session payload for the layer above


class Endpoint:
    """Implements the transport of one node, without I/O. Nothing a peer sends can make a method raise an exception."""

    def __init__(self, security: PacketProtection, links: Links, srp: Srp, first_fragment: int) -> None:
        """Build the endpoint from its security layer, link layer and ring protocol.

        first_fragment: a random number, used as the id of the first fragmented frame.
        """
        self.security = security
        self.links = links
        self.srp = srp
        self._fragmenter = Fragmenter(first_fragment)
        self._reassembler = Reassembler()
        self.out: deque[Transmit] = deque()
        """Datagrams waiting to be returned by poll_transmit(), which may also add new ones."""
        self.events: deque[Event] = deque()
        """Events waiting to be returned by next_event(). Calling poll_transmit() may add new ones."""
        self.running = False
        """True while this node sends and receives."""
        self.accepts_probes = False
        """True while a network measurement on this node needs ProbeReceived events."""
        self._resent = 0  # messages that this node has resent, or that others have resent for it
        self._trains_from = -NEVER  # frames are not sealed as trains before this time
        self._stopped = False  # permanently, by stop()
        self._started = False  # start() was called
        self._idle = False  # no part had output when last polled, and no input has arrived since
        links.pong_ring_id = srp.pong_ring_id
        links.resent_total = srp.resent_total
        links.bursts = srp.stats.bursts
        links.requested_total = lambda: srp.stats.asked
        links.received_total = lambda: srp.stats.mcasts_received
        srp.set_frame_budget(links.frame_budget())

    def start(self, now: float) -> None:
        """Start the transport as soon as a usable ring sequence number has been saved to disk.

        The write is requested by a Persist event and confirmed by `persisted`. Until then, this node sends nothing.
        A node with a hung or full disk cannot join a ring. If it sent packets anyway, the other nodes would
        repeatedly break up their ring to add it.
        """
        self._started = True
        self._start_if_ready(now)
        self._pump(now)

    def _start_if_ready(self, now: float) -> None:
        if self._started and not self.running and self.srp.reserved:
            self.running = True
            self.links.start(now)
            self.srp.start(now)

    # ---- input

    def receive(self, datagrams: Sequence[tuple[LinkId, Address, bytes]], now: float) -> None:
        """Process a batch of received datagrams.

        The ring processes the token only after the whole batch. The token can overtake earlier messages that arrive on
        another socket, and those messages would otherwise appear to be lost.
        """
        if self.running:
            self.open_datagrams(datagrams, now)
            self._pump(now)

    def open_datagrams(self, datagrams: Sequence[tuple[LinkId, Address, bytes]], now: float) -> None:
        """Decrypt and dispatch datagrams like `receive`, but leave any resulting output for the next poll."""
        if not self.running:
            return
        self._idle = False
        links, security, reassembler = self.links, self.security, self._reassembler
        for link, source, data in datagrams:
            opened = security.open(data, link, source, now)
            if opened is None:
                if data[:1] == PREFIX:
                    self._on_probe(link, source, data, now)
                continue
            sender, payload = opened.sender, opened.payload
            if opened.pieces:
                size = len(payload) + sealed_trains.TAG + opened.pieces * sealed_trains.HEAD
                links.count_received(sender, link, size, opened.pieces)
                self.srp.receive(sender, payload, now)
                continue
            links.count_received(sender, link, len(data))
            if opened.ring:
                frame = reassembler.receive(sender, payload, now)
                if frame:
                    self.srp.receive(sender, frame, now)
            elif payload[0] == _PROGRESS:
                self.srp.receive_progress(sender, payload[1:], now)
            elif payload[0] == _MESSAGE:
                self.events.append(PeerMessage(sender, payload[1:]))
            else:
                links.receive(sender, link, source, payload, len(data), now)

    def _on_probe(self, link: LinkId, source: Address, data: bytes, now: float) -> None:
        """Report an unauthenticated network measurement datagram as a ProbeReceived event."""
        if data == PREFIX:  # a joining host opens its own firewall with it
            return
        if self.accepts_probes and len(self.events) < MAX_PROBE_EVENTS:
            self.events.append(ProbeReceived(link, source, data, now))
        else:
            self.security.dropped.malformed += 1

    def on_refused(self, link: LinkId, address: Address, reason: PathReason, sure: bool, now: float) -> None:
        """Handle a socket error: nothing is listening at `address`, or there is no route to it.

        sure: see Links.on_refused.
        """
        peer = self.links.peer_at(link, address)
        if peer is not None:
            self.links.on_refused(peer, link, now, reason, sure)
            self._pump(now)

    def on_too_big(self, link: LinkId, address: Address, size: int, sure: bool, now: float) -> None:
        """Handle EMSGSIZE: IP packets larger than `size` bytes do not reach `address`.

        sure: see Links.on_too_big.
        """
        peer = self.links.peer_at(link, address)
        if peer is not None:
            self.links.on_too_big(peer, link, size, now, sure)
            self._pump(now)

    def set_link_disabled(self, link: LinkId, reason: str | None, now: float) -> None:
        """Disable this node's own address on `link` for the given reason, or re-enable it if `reason` is None."""
        self.links.set_link_disabled(link, reason, now)
        self._pump(now)

    def submit(self, payload: bytes, safe: bool = False, tail: bytes | memoryview = b"") -> None:
        """Multicast a message to all members, including this node.

        Raises QueueFull if the send queue is full, TooLarge if the message is too long, and Refused if this node is
        leaving the cluster.
        """
        self.srp.submit(payload, safe, tail)
        self._idle = False

    def order_waiting(self, now: float) -> None:
        """Assign sequence numbers to the queued messages and deliver them locally, if this node holds the idle token.

        The messages are sent to the other members later, through `poll_transmit`.
        """
        self.srp.advance(now)
        self._forward_ring_events()
        self._idle = False

    def send_to_peer(self, peer: NodeId, payload: bytes, now: float) -> None:
        """Send a message to `peer` over the session with that node. The message may be lost."""
        self._send_session(peer, bytes((_MESSAGE,)) + payload, redundant=False, now=now)

    def request_poll(self) -> None:
        """Force the next poll to check every component for output.

        Call this after calling `security`, `links` or `srp` directly.
        """
        self._idle = self.srp.is_quiet = False

    def persisted(self, receipt: int, now: float) -> None:
        self.srp.persisted(receipt, now)
        self._start_if_ready(now)
        self._pump(now)

    def leave(self, now: float) -> None:
        self._started = False
        self.srp.leave(now)
        self._pump(now)

    def stop(self) -> None:
        """Stop the transport immediately and permanently, without notifying other nodes.

        Nothing is sent or received afterwards.
        """
        self._stopped = True
        self._started = self.running = False
        self.out.clear()

    def reconfigure(self, config: TransportConfig, resolve: Resolve, now: float) -> None:
        """Apply new nodes, sites, addresses, links, priorities and timing without a restart.

        If a node's identity is not a valid public key, raises BadArgument without changing anything.
        """
        self.security.reconfigure({n.id: n.identity for n in config.nodes.values() if n.id != config.me}, now)
        self.links.reconfigure(config, resolve, now)
        self.srp.reconfigure(config.totem, {n.id: n.votes for n in config.nodes.values()}, now)
        self.srp.set_sites(config.sites, now)
        self._pump(now)

    def set_exclusion_times(self, shortest: float, longest: float, now: float) -> None:
        """Adapt the timers to the members' timeouts for excluding an unresponsive node from the ring.

        This affects the token hold time, the ping interval and this node's own exclusion timeout.

        shortest, longest: the shortest and the longest timeout of any member (see Srp.set_exclusion_times).
        """
        self.srp.set_exclusion_times(shortest, longest, now)
        self.links.limit_ping_intervals(shortest, now)

    def renew_keys(self, now: float) -> None:
        """Replace all session and sender keys after a clock jump or after this machine has been cloned.

        In both cases, packet counters might otherwise be reused with the same key.
        """
        self.security.replace_all_keys(now)
        self._pump(now)

    # ---- output

    def poll_transmit(self, now: float) -> Transmit | None:
        if not self.out and not self._idle:
            self._pump(now)
        if self._stopped:
            self.out.clear()
        return self.out.popleft() if self.out else None

    def next_event(self) -> Event | None:
        return self.events.popleft() if self.events else None

    def next_timeout(self) -> float | None:
        if not self.running:
            return None
        # Read the fields directly, because this runs after every datagram.
        due, ring, reassembly = self.links.deadline, self.srp.next_timeout(), self._reassembler.next_timeout()
        if self.security.deadline < due:
            due = self.security.deadline
        if ring is not None and ring < due:
            due = ring
        if reassembly is not None and reassembly < due:
            due = reassembly
        return due if due < NEVER else None

    def handle_timeout(self, now: float) -> None:
        if not self.running:
            return
        # The ring must be first, because it has to detect a pause of this process before any other input is used.
        for core in (self.srp, self.security, self.links, self._reassembler):
            due = core.next_timeout()
            if due is not None and now >= due:
                core.handle_timeout(now)
        self._pump(now)

    # ---- between the parts

    def _pump(self, now: float) -> None:
        """Pass pending output between the security layer, the links and the ring until all three are idle.

        One pass is enough for pings and pongs, which are the most common inputs. The loop repeats only if a component
        that was already polled may have new output. Components without output are skipped.
        """
        security, links, srp = self.security, self.links, self.srp
        moved = True
        while moved:
            moved = False
            if security.events:
                moved = self._forward_security_events(now)
            while links.events and (change := links.next_event()) is not None:
                self._on_link_event(change, now)
            if not srp.is_quiet or now >= srp.poll_early_at:
                moved |= self._pump_ring(now)
            while links.out and (path := links.poll_transmit(now)) is not None:
                # Send a due handshake before the ping, or instead of it if there is no session.
                if path.payload[0] == PING:
                    init = security.poll_handshake(path.peer, path.link, now)
                    if init is not None:
                        address = links.next_handshake_address(path.peer, path.link)
                        self._send_urgent(path.peer, path.link, address, init, now)
                sealed = security.seal_session(path.peer, path.link, path.payload, now)
                if sealed is not None and path.train:
                    rest = [security.seal_session(path.peer, path.link, payload, now) for payload in path.train]
                    self._send_probe_train(path, [sealed, *(data for data in rest if data is not None)], now)
                elif sealed is not None:
                    self._send_urgent(path.peer, path.link, path.address, sealed, now)
            while security.replies and (reply := security.poll_transmit(now)) is not None:
                self._send_urgent(reply.peer, reply.link, reply.address, reply.data, now)
            while security.session_messages and (keys := security.poll_session()) is not None:
                self._send_session(keys[0], keys[1], redundant=False, now=now)
            if links.events or links.out or security.events or not srp.is_quiet:
                moved = True  # creating a pong may have revealed that the token is overdue
        self._idle = True

    def _forward_security_events(self, now: float) -> bool:
        moved = False
        while (event := self.security.next_event()) is not None:
            if isinstance(event, SessionEstablished):
                self.links.ping_now(event.peer, now)
            elif isinstance(event, SenderKeyExchanged):
                self.srp.on_key_exchanged(event.peer, now)
            else:
                self.events.append(event)
            moved = True
        return moved

    def _pump_ring(self, now: float) -> bool:
        moved = self._forward_ring_events()
        while (send := self.srp.poll_transmit(now)) is not None:
            self._send_frame(send, now)
            moved = True
        return self._forward_ring_events() or moved  # a resting token sends nothing but may cause events

    def _forward_ring_events(self) -> bool:
        event = self.srp.next_event()
        if event is None:
            return False
        while event is not None:
            self.events.append(event)
            event = self.srp.next_event()
        return True

    def _on_link_event(self, event: LinkEvent, now: float) -> None:
        if isinstance(event, Beat):
            if event.ring_id == self.srp.ring_id:
                self.events.append(event)
        elif isinstance(event, MtuChange):
            self.srp.set_frame_budget(event.budget)
        elif isinstance(event, ReachabilityChange):
            self.security.set_required_peers(event.row, now)
            self.srp.set_reachable(event.row, now)
            if event.reachable:
                self.security.on_path_up(event.peer, now)
            else:
                self.srp.on_unreachable(event.peer, now)
        else:
            self.events.append(event)

    def _send_frame(self, send: Send, now: float) -> None:
        if send.session:
            for peer in send.to:
                self._send_session(peer, bytes((_PROGRESS,)) + send.frame, send.redundant, now)
            return
        # If a packet filter drops trains, resent messages and those that form a ring must still get through.
        single = send.redundant or send.kind in _FORMS_RING
        size = len(send.frame)
        whole: list[tuple[NodeId, LinkId, Address]] = []
        cut: list[tuple[NodeId, LinkId, Address]] = []
        smallest = size
        resent = self.srp.stats.answered + self.srp.stats.returned
        if resent != self._resent:
            self._resent, self._trains_from = resent, now + FRAGMENTS_AFTER_LOSS
        for peer in send.to:
            for link, address, room in self.links.route(peer, send.redundant):
                budget = room - WHOLE_OVERHEAD
                if size <= budget:
                    whole.append((peer, link, address))
                else:
                    cut.append((peer, link, address))
                    smallest = min(smallest, budget)
        if whole:
            self._send_data(whole, [self.security.seal_ring(b"\x00" + send.frame, now)], single, now)
        if cut:
            self._send_pieces(send, cut, smallest, single, now)

    def _send_pieces(
        self, send: Send, ways: list[tuple[NodeId, LinkId, Address]], budget: int, single: bool, now: float
    ) -> None:
        """Split a frame into pieces of at most `budget` bytes, and queue them on each path in `ways`."""
        links, multicast = self.links, send.kind == "mcast"
        size = sealed_trains.piece_size(len(send.frame), budget + WHOLE_OVERHEAD)
        small = any(links.is_blocked(peer, link) for peer, link, _ in ways)
        allowed = multicast and size and not (single or small) and now >= self._trains_from
        if not (allowed and all(links.opens_trains(peer, link) for peer, link, _ in ways)):
            pieces = self._fragmenter.split(send.frame, budget, send.frame[:MCAST_HEAD] if multicast else b"", small)
            self._send_data(ways, [self.security.seal_ring(piece, now) for piece in pieces], single, now)
            return
        train, segment = self.security.seal_train(send.frame, size, now), size + sealed_trains.HEAD
        full = (len(train) - 1) // segment
        for peer, link, address in ways:
            links.count_sent(peer, link, segment, now, full)
            links.count_sent(peer, link, len(train) - full * segment, now)
            if links.carries_trains(peer, link):
                self.out.append(Transmit(link, address, [train], segment=segment))
            else:
                self.out.append(Transmit(link, address, cut_train(train, segment), single=True))

    def _send_data(
        self, ways: list[tuple[NodeId, LinkId, Address]], datagrams: list[bytes], single: bool, now: float
    ) -> None:
        """Queue `datagrams` on each path in `ways`. All datagrams except the last must have the same size."""
        links, out = self.links, self.out
        for peer, link, address in ways:
            if len(datagrams) > 1:
                links.count_sent(peer, link, len(datagrams[0]), now, len(datagrams) - 1)
            links.count_sent(peer, link, len(datagrams[-1]), now)
            out.append(Transmit(link, address, datagrams, single=single or not links.carries_trains(peer, link)))

    def _send_probe_train(self, path: PathSend, datagrams: list[bytes], now: float) -> None:
        self.links.count_sent(path.peer, path.link, len(datagrams[0]), now, len(datagrams))
        self.out.append(Transmit(path.link, path.address, datagrams))

    def _send_session(self, peer: NodeId, payload: bytes, redundant: bool, now: float) -> None:
        """Encrypt `payload` with the session key for `peer`, and queue it for sending.

        Normally, link_mode determines which paths are used. If `redundant` is True, every path that is up is used.
        If all paths are down, the payload is sent on all of them.
        """
        up = [(link, address) for link, address, _ in self.links.route(peer, redundant)]
        for link, address in up or self.links.all_addresses(peer):
            sealed = self.security.seal_session(peer, link, payload, now)
            if sealed is not None:
                self._send_urgent(peer, link, address, sealed, now)

    def _send_urgent(self, peer: NodeId, link: LinkId, address: Address, data: bytes, now: float) -> None:
        self.links.count_sent(peer, link, len(data), now)
        self.out.append(Transmit(link, address, [data], urgent=True))

    def path_rows(self, now: float) -> list[PathRow]:
        """Return the status of all paths, for `clusterctl link list`.

        If a path is down and the peer's handshakes are being rejected, its row shows the reason for the rejection.
        """
        rows = self.links.path_rows()
        for position, row in enumerate(rows):
            rejection = self.security.rejection(row.peer, now) if row.state == "down" else None
            if rejection is not None:
                code, text = _REJECTED[rejection]
                rows[position] = replace(row, reason=text.format(row.name), code=code)
        return rows

    @property
    def malformed_fragments(self) -> int:
        """The number of authentic ring datagrams that contained neither a valid fragment nor a valid frame."""
        return self._reassembler.stats.malformed + self.srp.stats.malformed
