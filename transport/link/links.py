"""Manages all paths of this node: tests them with pings, selects those that carry data and finds their MTU.

Times are in seconds on the caller's clock, and sizes are in bytes. Nothing that a peer sends can make a method raise an
exception. Invalid link messages are counted in `stats`.

    input     link messages, the number and size of all datagrams, socket errors
    output    link messages (pings, pongs, probes), routes for data, events, one deadline
"""

from __future__ import annotations

import ipaddress
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, replace

from transport.bursts import Bursts
from transport.config import LONGEST_PING_INTERVAL, TransportConfig
from transport.core import Entropy, Log
from transport.errors import WireError
from transport.events import Beat, MergingChange, PathChange, RestoreSuspected
from transport.ids import NO_RING, LinkId, NodeId, RingId
from transport.link import packets
from transport.link.events import Address, MtuChange, PathSend, ReachabilityChange
from transport.link.fragments import OVERHEAD_RING, budget_of
from transport.link.mtu import SAFE_V4, headers
from transport.link.path import NEVER, Path
from transport.link.peer import Peer, Route
from transport.link.quality import Grade
from transport.link.reasons import REFUSED, PathReason
from transport.link.stalls import PAUSE, Stall
from transport.link.status import PathRow, make_row
from transport.link.trains import MAX_PER_MINUTE, PROBES, MergeCheck, train_length

OVERHEAD_SESSION = OVERHEAD_RING  # both consist of a 16-byte header and a 16-byte tag
_PINGING_TOGETHER = 9  # limit on nodes that ping at the same time; with more, messages would queue behind the pings
_RECENT = 5.0  # seconds for which a peer counts as answering; more than two of the longest ping intervals
_QUEUE_MAX = 1024  # messages waiting for poll_transmit; when the queue is full, new ones are dropped

Resolve = dict[tuple[NodeId, LinkId], Address]
LinkEvent = PathChange | ReachabilityChange | MtuChange | Beat | RestoreSuspected | MergingChange
_PathState = tuple[bool, Address, int, bool, Grade]


@dataclass(slots=True)
class LinkStats:
    """Link message counters.

    malformed:     session payloads that are not valid link messages.
    strays:        datagrams for which no path is configured, because the peer or the link is unknown.
    overflow:      link messages dropped because the queue was full.
    pongs_ignored: pongs that were ignored because they were unexpected, duplicated or late.
    """

    malformed: int = 0
    strays: int = 0
    overflow: int = 0
    pongs_ignored: int = 0


def _no_ring(peer: NodeId, now: float) -> RingId:
    return NO_RING


def _no_messages() -> int:
    return 0


class Links:
    """Manages the paths to all configured peers, on all links where both sides have an address."""

    def __init__(self, config: TransportConfig, resolve: Resolve, entropy: Entropy, now: float, log: Log) -> None:
        """Create the paths to all configured peers.

        resolve: maps (node, link) to an address, for this node as well as its peers. The caller must already have
                 resolved any host names.
        """
        self.stats = LinkStats()
        self.pong_ring_id: Callable[[NodeId, float], RingId] = _no_ring
        self.resent_total: Callable[[], int] = _no_messages
        """Returns how many messages had to be resent so far. If the number grows, the paths in use are checked."""
        self._resent = 0
        self.bursts = Bursts()
        """The bursts of messages that this node has sent. If some are lost, trains are checked."""
        self._burst_losses = 0
        self._trains_sent: deque[float] = deque()  # when probe trains were sent in the last minute
        self.requested_total: Callable[[], int] = _no_messages
        """Returns how many messages this node has requested again so far."""
        self.received_total: Callable[[], int] = _no_messages
        """Returns how many messages this node has received so far."""
        self._merge_check = MergeCheck()
        self._entropy = entropy
        self._log = log
        self._phase = int.from_bytes(entropy(2), "big") / 65536
        self._peers: dict[NodeId, Peer] = {}
        self._paths: dict[tuple[NodeId, LinkId], Path] = {}
        self._unanswered: set[Path] = set()  # paths without a pong since their last ping
        self._local: dict[LinkId, Address] = {}
        self._disabled: dict[LinkId, str] = {}
        self.out: deque[_QueuedMessage] = deque()
        """The messages that poll_transmit() encodes next."""
        self.events: deque[LinkEvent] = deque()
        """The events that next_event() returns."""
        self._reachable: frozenset[NodeId] = frozenset()
        self._budget = budget_of(SAFE_V4 - headers(""))
        self.deadline = now
        """The deadline that next_timeout() returns; infinity if there is none."""
        self._stall = 0.0
        self._awake_since = now  # when this process started, or its last pause ended
        self._longest_interval = NEVER
        self._config = config
        self.reconfigure(config, resolve, now)

    def start(self, now: float) -> None:
        """Make the first pings due immediately, regardless of when this object was created."""
        self.deadline = self._awake_since = now

    # ---- input

    def receive(self, peer: NodeId, link: LinkId, source: Address, payload: bytes, size: int, now: float) -> None:
        """Handle a link message: an authenticated session payload whose first byte is below 0x40.

        size: the size of the whole UDP payload, in bytes.

        The caller must also count the datagram with `count_received`, as it does for all other datagrams.
        """
        path = self._paths.get((peer, link))
        if path is None:
            self.stats.strays += 1
            return
        if path.disabled is not None:
            return  # an answer would make the peer consider the link usable
        if now > self.deadline:
            self._check_stall(now)
        try:
            message = packets.decode(payload)
        except WireError:
            self.stats.malformed += 1
            return
        if isinstance(message, packets.Ping):
            before = _path_state(path)
            path.on_ping(message, source, now)
            if path.restore_suspected:
                path.restore_suspected = False
                self.events.append(RestoreSuspected(peer))
            self._queue_message(_QueuedMessage(peer, path, packets.PONG, source, message.id))
            self._on_path_changed(peer, path, before, now)
            if path.up and not path.timing.steady and self._pings_together_with(peer):
                self._align_pings(now)
        elif isinstance(message, packets.Pong):
            self._on_pong(peer, path, message, now)
        elif isinstance(message, packets.Probe):
            if size >= message.size:
                self._queue_message(_QueuedMessage(peer, path, packets.PROBE_ACK, source, message.id, size))
        else:
            before = _path_state(path)
            path.on_probe_acked(message.id, now)
            self._on_path_changed(peer, path, before, now)

    def _on_pong(self, peer: NodeId, path: Path, pong: packets.Pong, now: float) -> None:
        before = _path_state(path)
        self._peers[peer].watch.on_answer(pong.awake, now - self._awake_since, self._config.totem.token / 2, now)
        sent_at = path.on_pong(pong.id, now, pong.awake)
        if sent_at is None:
            self.stats.pongs_ignored += 1
        elif pong.ring_id != NO_RING:
            self.events.append(Beat((peer,), pong.ring_id, sent_at))
        self._on_path_changed(peer, path, before, now)
        self._unanswered.discard(path)
        if not self._unanswered:  # the path may have skipped its next ping
            self._set_deadline()

    def count_received(self, peer: NodeId, link: LinkId, size: int, count: int = 1) -> None:
        """Record `count` authentic datagrams from `peer` on `link`, with a total of `size` bytes of UDP payload."""
        path = self._paths.get((peer, link))
        if path is None:
            self.stats.strays += 1
            return
        path.rx_packets += count
        path.rx_bytes += size

    def count_sent(self, peer: NodeId, link: LinkId, size: int, now: float, count: int = 1) -> None:
        """Record that `count` datagrams were sent on this path, each with `size` bytes of UDP payload.

        Large datagrams may trigger a probe that verifies the path MTU.
        """
        path = self._paths.get((peer, link))
        if path is None:
            return
        path.tx_packets += count
        path.tx_bytes += count * size
        if size > path.mtu.safe_payload and path.on_large_datagram(size, now):
            self._advance_deadline(path)

    def on_refused(
        self, peer: NodeId, link: LinkId, now: float, reason: PathReason = REFUSED, sure: bool = False
    ) -> None:
        """Handle a socket error: the peer's address refuses datagrams or is unreachable.

        sure: True if the error comes from the local kernel (no route, address removed). The path goes down at once.
              False if it comes from an ICMP message, which anyone can forge. A ping is then sent at once, and the path
              goes down only if that ping is refused too.
        """
        path = self._paths.get((peer, link))
        if path is not None:
            self._check_stall(now)
            before = _path_state(path)
            if path.on_refused(reason, sure, now):
                self.ping_now(peer, now)  # if the peer's process has ended, all its paths are down
            self._on_path_changed(peer, path, before, now)

    def on_too_big(self, peer: NodeId, link: LinkId, size: int, now: float, sure: bool = True) -> None:
        """Handle EMSGSIZE: IP packets larger than `size` bytes do not reach `peer` on `link`.

        sure: True if the local kernel reported the limit; False if it came from an ICMP message.
        """
        path = self._paths.get((peer, link))
        if path is not None:
            before = _path_state(path)
            path.on_too_big(size, sure, now)
            self._on_path_changed(peer, path, before, now)

    def set_link_disabled(self, link: LinkId, reason: str | None, now: float) -> None:
        """Disable all paths on `link`, or enable them again if `reason` is None.

        reason: why this node cannot use the link, in one sentence.
        """
        if reason is None:
            self._disabled.pop(link, None)
        else:
            self._disabled[link] = reason
        for (peer, number), path in self._paths.items():
            if number == link:
                before = _path_state(path)
                path.disable(reason, now)
                self._on_path_changed(peer, path, before, now)

    def ping_now(self, peer: NodeId, now: float) -> None:
        """Ping `peer` on all its paths at once, for example when a session with it has been established."""
        for path in self._peers[peer].paths.values() if peer in self._peers else ():
            path.ping_now(now)
            self._advance_deadline(path)

    # ---- paths for data

    def route(self, peer: NodeId, redundant: bool) -> list[Route]:
        """Return the routes for the next datagram to `peer`, or [] if no path is up.

        Each route is (link, address, largest UDP payload). The caller must not modify the list.

        redundant: True to use every path that is up, as is done for retransmissions.
        """
        chosen = self._peers.get(peer)
        return chosen.route(redundant) if chosen is not None else []

    def carries_trains(self, peer: NodeId, link: LinkId) -> bool:
        """Return True if several datagrams may be sent in one call on this path (see trains.py)."""
        path = self._paths.get((peer, link))
        return path is None or path.trains.passing

    def is_blocked(self, peer: NodeId, link: LinkId) -> bool:
        """Return True if this path drops packets even at the minimum MTU (see mtu.py)."""
        path = self._paths.get((peer, link))
        return path is not None and path.mtu.blocked

    def opens_trains(self, peer: NodeId, link: LinkId) -> bool:
        """Return True if the peer has reported on this path that it can decrypt TRAIN datagrams (sealed_trains.py)."""
        path = self._paths.get((peer, link))
        return path is not None and path.peer_opens_trains

    def all_addresses(self, peer: NodeId) -> list[tuple[LinkId, Address]]:
        """Return (link, address) for every path to `peer`, up or not.

        This is for messages that must be sent even if no path is up.
        """
        chosen = self._peers.get(peer)
        return [(link, path.address) for link, path in sorted(chosen.paths.items())] if chosen is not None else []

    def next_handshake_address(self, peer: NodeId, link: LinkId) -> Address:
        """Return the address for the next handshake on this path.

        Call this once for each handshake, because the result may alternate between two addresses.
        """
        return self._paths[peer, link].next_handshake_address()

    def frame_budget(self) -> int:
        """Return the size limit for Totem frames, chosen so that most reachable peers receive them unfragmented.

        Normally, this is the largest size that fits every path in use. However, if most reachable peers accept frames
        at least twice that large, their size is used instead. The remaining peers then receive fragments.
        """
        return self._budget

    def reachable(self) -> frozenset[NodeId]:
        """Return the peers with at least one working path: this node's row in the reachability matrix."""
        return self._reachable

    def peer_at(self, link: LinkId, address: Address) -> NodeId | None:
        """Return the peer whose path on `link` uses this address, or None.

        Port 0 matches any port, because socket errors may not include the port.
        """
        for (peer, number), path in self._paths.items():
            if number == link and (path.address == address or (address[1] == 0 and path.address[0] == address[0])):
                return peer
        return None

    # ---- measurements

    def round_trips(self, now: float) -> dict[NodeId, float]:
        """Return the round trip of the slowest path to each peer that answers, in time or not."""
        found: dict[NodeId, float] = {}
        for (peer, _), path in self._paths.items():
            if now - path.round_trip_at < _RECENT:
                found[peer] = max(found.get(peer, 0.0), path.round_trip.value)
        return found

    def take_stalls(self) -> list[Stall]:
        """Return the longest stall of each peer since the last call."""
        found: list[Stall] = []
        for peer in self._peers.values():
            if peer.watch.longest is not None:
                found.append(peer.watch.longest)
                peer.watch.longest = None
        return found

    # ---- output

    def poll_transmit(self, now: float) -> PathSend | None:
        """Return the next link message to send, or None. If it is a ping, record `now` as its send time."""
        while self.out:
            wanted = self.out.popleft()
            path = wanted.path
            if self._paths.get((wanted.peer, path.link)) is not path:
                continue  # the path was removed in the meantime
            send = PathSend(wanted.peer, path.link, wanted.address, b"")
            if wanted.kind == packets.PING:
                before = path.due
                send.payload = path.make_ping(wanted.address, now).encode()
                self._unanswered.add(path)
                if path.due < before:
                    self._advance_deadline(path)
            elif wanted.kind == packets.PONG:
                ring_id = self.pong_ring_id(wanted.peer, now)
                send.payload = packets.Pong(wanted.id, ring_id, now - self._awake_since).encode()
            elif wanted.kind == packets.PROBE and not wanted.size:
                self._fill_train(send, path, now)
            elif wanted.kind == packets.PROBE:
                number = path.next_probe_id()
                send.pad_to = wanted.size - path.mtu.header
                path.mtu.on_probe_sent(number, wanted.size, now)
                send.payload = packets.Probe(number, send.pad_to).encode(send.pad_to - OVERHEAD_SESSION)
            else:
                send.payload = packets.ProbeAck(wanted.id, wanted.size).encode()
            return send
        return None

    def _fill_train(self, send: PathSend, path: Path, now: float) -> None:
        """Fill `send` with a batch of probes that is as large as the last burst of data lost on this path.

        Only the first few probes are answered. The rest are padding: their size field is deliberately invalid, so the
        peer ignores them.
        """
        size = path.mtu.payload
        length = train_length(path.trains.size, size)
        numbers = [path.next_probe_id() for _ in range(min(PROBES, length))]
        probes = [packets.Probe(number, size).encode(size - OVERHEAD_SESSION) for number in numbers]
        filler = packets.Probe(0, 0xFFFF).encode(size - OVERHEAD_SESSION)
        send.payload = probes[0]
        send.train = (*probes[1:], *(filler for _ in range(length - len(probes))))
        path.trains.on_sent(numbers[0], now)

    def next_event(self) -> LinkEvent | None:
        return self.events.popleft() if self.events else None

    def next_timeout(self) -> float | None:
        return self.deadline if self.deadline < NEVER else None

    def handle_timeout(self, now: float) -> None:
        """Send pings that are due and take down paths whose pings have not been answered."""
        self._check_stall(now)
        if now >= self.deadline:
            self._tick(now)

    # ---- timing and selection

    def _pings_together_with(self, peer: NodeId) -> bool:
        """Return True if this node and `peer` should send their pings at the same time.

        A large cluster is divided into groups by node id, and only the nodes in one group ping together.
        """
        parts = -(-(len(self._peers) + 1) // _PINGING_TOGETHER)
        return peer % parts == self._config.me % parts

    def _align_pings(self, now: float) -> None:
        """Send this node's upcoming pings early, while the process is awake to handle a peer's ping."""
        if any(path.is_due_soon(now) for path in self._paths.values()):
            for path in self._paths.values():
                path.align_pings(now)
            self._tick(now)

    def _tick(self, now: float) -> None:
        resent = self.resent_total()
        if resent != self._resent:
            self._resent = resent
            for chosen in self._peers.values():
                for path in chosen.selected:
                    path.mtu.on_data_lost()
        bursts = self.bursts
        if bursts.losses != self._burst_losses:
            self._burst_losses = bursts.losses
            for node, chosen in self._peers.items():
                for path in chosen.selected:
                    path.trains.on_bursts_lost(bursts.sent.get(node, 0), bursts.lost.get(node, 0), bursts.size, now)
        if self._merge_check.update(self.requested_total(), self.received_total(), now):
            self.events.append(MergingChange(self._merge_check.merging))
        unchecked: list[tuple[NodeId, Path]] = []
        for (peer, _), path in self._paths.items():
            if path.due > now:
                continue
            before = _path_state(path)
            targets = path.tick(now)
            sizes = path.due_probes(now) if targets else ()
            for address in targets:
                self._queue_message(_QueuedMessage(peer, path, packets.PING, address))
            for size in sizes:
                self._queue_message(_QueuedMessage(peer, path, packets.PROBE, path.address, 0, size))
            if targets and path.is_train_due(now):
                unchecked.append((peer, path))
            self._on_path_changed(peer, path, before, now)
        if unchecked:
            self._send_train(unchecked, now)
        for chosen in self._peers.values():
            if chosen.reselect_at <= now:
                self._select_paths(chosen, now)
        self._set_deadline()

    def _send_train(self, unchecked: list[tuple[NodeId, Path]], now: float) -> None:
        """Queue a batch of probes for the least recently tested path in `unchecked`.

        Only one path is tested at a time, so a test that is already in progress takes precedence.
        """
        if any(not path.trains.passing and path.quality.grade is Grade.CLEAN for path in self._paths.values()):
            for _, path in unchecked:
                path.trains.assume_dropped(now)
        recent = self._trains_sent
        while recent and now - recent[0] >= 60.0:
            recent.popleft()
        checked = [path for path in self._paths.values() if path.up and path.trains.in_progress]
        if checked:
            unchecked = [(peer, path) for peer, path in unchecked if path is checked[0]]
        if unchecked and len(recent) < MAX_PER_MINUTE:
            peer, path = min(unchecked, key=lambda item: item[1].trains.tested_at)
            recent.append(now)
            self._queue_message(_QueuedMessage(peer, path, packets.PROBE, path.address))

    def _set_deadline(self) -> None:
        self.deadline = min(
            min([path.due for path in self._paths.values()], default=NEVER),
            min([chosen.reselect_at for chosen in self._peers.values()], default=NEVER),
        )

    def _check_stall(self, now: float) -> None:
        """Discard the outstanding pings and ping again if this process has been stalled."""
        if now > self.deadline + PAUSE:
            self._awake_since = now
        if now <= self.deadline + self._stall:
            return
        late = now - self.deadline
        log = self._log.info if late > 2 * self._stall else self._log.debug
        log(f"links: this process was stalled for {late:.2f} s: pinging all paths again")
        for path in self._paths.values():
            path.on_stall(now)
        self.deadline = now

    def _queue_message(self, wanted: _QueuedMessage) -> None:
        if len(self.out) < _QUEUE_MAX:
            self.out.append(wanted)
        else:
            self.stats.overflow += 1

    def _advance_deadline(self, path: Path) -> None:
        self.deadline = min(self.deadline, path.due)

    def _on_path_changed(self, peer: NodeId, path: Path, before: _PathState, now: float) -> None:
        """Report any change to `path` since it had the state `before`.

        Also update the next deadline, the routes and the set of reachable peers.
        """
        due = path.due
        if due < self.deadline:
            self.deadline = due
        if _path_state(path) == before:
            return
        if path.up != before[0]:
            reason = path.reason.text if path.reason else "answered"
            state = "up" if path.up else f"down: {reason}"
            self._log.debug(f"link {path.link} to {path.name} is {state}", peer=peer, link=path.link)
            self.events.append(PathChange(peer, path.link, path.up, reason))
        if bool(path.quality.grade) != bool(before[4]):
            losing = "loses many packets" if path.quality.grade else "no longer loses packets"
            self._log.info(f"link {path.link} to {path.name} {losing}", peer=peer, link=path.link)
        self._select_paths(self._peers[peer], now)
        self._update_reachability(peer, path)

    def _select_paths(self, chosen: Peer, now: float) -> None:
        chosen.select_paths(now)
        self.deadline = min(self.deadline, chosen.reselect_at)
        self._update_budgets()

    def _update_reachability(self, peer: NodeId, path: Path) -> None:
        chosen = self._peers[peer]
        if chosen.reachable == (peer in self._reachable):
            return
        row = self._reachable | {peer} if chosen.reachable else self._reachable - {peer}
        self._reachable = row
        reason = path.reason.text if path.reason else "answered"
        refused = not chosen.reachable and path.down_by_refusal
        self._log.debug(
            f"{path.name} is reachable" if chosen.reachable else f"{path.name} is unreachable: {reason}", peer=peer
        )
        self.events.append(ReachabilityChange(peer, chosen.reachable, reason, refused, row))
        self._update_budgets()

    def _update_budgets(self) -> None:
        sizes = sorted(p.max_payload() for p in self._peers.values() if p.selected)
        if not sizes:
            sizes = [SAFE_V4 - headers("")]
        least, middle = sizes[0], sizes[(len(sizes) - 1) // 2]
        budget = budget_of(middle if middle >= 2 * least else least)
        if budget != self._budget:
            self._budget = budget
            self.events.append(MtuChange(budget))

    # ---- configuration and status

    def reconfigure(self, config: TransportConfig, resolve: Resolve, now: float) -> None:
        """Apply new settings without a restart.

        Remaining paths keep their state. Removed paths are reported as down and deleted.
        """
        self._config = config
        self._stall = min((t.ping_timeout / 2 for t in config.links.values()), default=NEVER)
        self._local = {k: canonical(a) for (n, k), a in resolve.items() if n == config.me and k in config.links}
        wanted = {
            (node, link): canonical(address)
            for (node, link), address in sorted(resolve.items())
            if node != config.me and node in config.nodes and link in self._local
        }
        for key in [key for key in self._paths if key not in wanted]:
            self._remove(key, now)
        for (node, link), address in wanted.items():
            peer = self._peers.setdefault(node, Peer(node, config.link_mode))
            peer.mode = config.link_mode
            self._configure(peer, link, address, now)
            self._select_paths(peer, now)
        self._set_deadline()

    def limit_ping_intervals(self, exclusion: float, now: float) -> None:
        """Cap the ping intervals, so that pongs arrive often enough to renew the quorum lease.

        exclusion: the number of seconds after which an unresponsive node may be excluded from the ring.
        """
        longest = exclusion * LONGEST_PING_INTERVAL
        if longest == self._longest_interval:
            return
        self._longest_interval = longest
        for (node, link), path in self._paths.items():
            self._configure(self._peers[node], link, path.configured, now)
        self._set_deadline()

    def _configure(self, peer: Peer, link: LinkId, address: Address, now: float) -> None:
        config = self._config
        name, timing = config.nodes[peer.node].name, config.links[link]
        timing = replace(timing, ping_interval=min(timing.ping_interval, self._longest_interval))
        path = self._paths.get((peer.node, link))
        if path is not None:
            path.configure(name, timing, address, config.mtu_cap, now)
            return
        first = int.from_bytes(self._entropy(8), "big")
        path = Path(name, timing, address, config.mtu_cap, first, self._phase, now)
        if link in self._disabled:
            path.disable(self._disabled[link], now)
        self._paths[peer.node, link] = peer.paths[link] = path

    def _remove(self, key: tuple[NodeId, LinkId], now: float) -> None:
        node, link = key
        path = self._paths[key]
        before = _path_state(path)
        path.disable("removed from the configuration", now)
        self._on_path_changed(node, path, before, now)
        del self._paths[key]
        self._unanswered.discard(path)
        peer = self._peers[node]
        del peer.paths[link]
        peer.select_paths(now)
        if not peer.paths:
            del self._peers[node]

    def path_rows(self) -> list[PathRow]:
        """Return all paths as `clusterctl link list` shows them, sorted by peer and link."""
        return [
            make_row(node, path, self._local.get(link), active=path in self._peers[node].selected)
            for (node, link), path in sorted(self._paths.items())
        ]


@dataclass(slots=True)
class _QueuedMessage:
    """A link message waiting to be sent.

    It is encoded only when it is sent, so that its send time and ring id are up to date.

    size: for an MTU probe, the IP packet size in bytes; 0 for a batch of probes (see trains.py).
    """

    peer: NodeId
    path: Path
    kind: int
    address: Address
    id: int = 0
    size: int = 0


def _path_state(path: Path) -> _PathState:
    return path.up, path.address, path.mtu.size, path.mtu.blocked, path.quality.grade


def canonical(address: Address) -> Address:
    """Return the address in the kernel's notation, for comparison with source addresses. Host names stay unchanged."""
    ip, percent, scope = address[0].partition("%")
    try:
        return f"{ipaddress.ip_address(ip)}{percent}{scope}", address[1]
    except ValueError:
        return address
