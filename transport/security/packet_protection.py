"""Encrypts and authenticates a node's datagrams. Only authenticated payloads from nodes in the nodelist are accepted.

docs/internals/security-protocol.md contains the byte layouts; the guarantees are X1 and X2 in
docs/reference/guarantees.md. This is a core as described in transport/core.py. No datagram, whatever its sender, can
make it raise an exception, flood the log or use unbounded memory. Dropped datagrams are counted in `dropped`.

    open()            takes any datagram; returns its payload, or None if it was handled here or dropped
    seal_ring()       encrypts a payload once for all peers and links, with this node's sender key
    seal_train()      does the same for a frame that needs several datagrams
    seal_session()    encrypts a payload for one peer on one link
    poll_handshake()  returns a handshake request if one is due on a path; call it before every ping
    poll_transmit()   returns replies to received datagrams: responses, cookies, acks and a session's first keys
    poll_session()    returns other key messages, which the caller encrypts and sends on the peer's best link

Invariant between calls: no keys are kept for a node that is not in the nodelist. The only session allowed with such a
node is the one that delivers its removal notice.
"""

from __future__ import annotations

import struct
from collections import deque
from dataclasses import dataclass
from typing import Final

from cryptography.exceptions import InvalidTag

from transport.core import Entropy, Log
from transport.errors import WireError
from transport.ids import LinkId, NodeId
from transport.probe.wire import PREFIX
from transport.security import handshake
from transport.security import messages as wire
from transport.security.handshake import RING, SESSION, TRAIN, VERSION, Address
from transport.security.key_exchange import (
    DropCounters,
    KeyExchange,
    SecurityEvent,
    SessionEstablished,
)
from transport.security.keyring import IDENTITY_GENERATION, ClusterKey, Keyring
from transport.security.replay import DUPLICATE, FRESH
from transport.security.sender_keys import RENEW_PACKETS, OwnKeys, PeerKey, SenderKey
from transport.security.session import CLONE_MEMORY, PENDING_LIFE, Pair, PeerSession, Rejection
from transport.security.session_table import SecuritySend, SessionTable

_KEY_AND_COUNTER = struct.Struct("!IQ")  # key_id or receiver_index, counter, at offset 4

MAX_SESSION_MESSAGES: Final = 1024
RETRY_FIRST: Final = 0.25
RETRY_MAX: Final = 2.0


@dataclass(slots=True)
class AuthenticPayload:
    """The payload of an authenticated datagram.

    ring:   True if it was encrypted with the sender's key for all peers; False if it used a pairwise session key.
    pieces: if the payload was reassembled from a batch of TRAIN datagrams, the number of those datagrams; otherwise 0.
    """

    sender: NodeId
    ring: bool
    payload: bytes
    pieces: int = 0


class PacketProtection:
    """Encrypts and authenticates the datagrams of one node, as described in the module docstring.

    me, private_key: this node's id and X25519 private key (32 bytes).
    peers:           the other nodes in the nodelist and their public keys; an entry for this node is ignored.
    keyring:         the cluster keys. From now on, add and activate keys only through this object, so that they are
                     sent to the peers.
    birth:           a non-negative counter that is stored on disk and increases each time the node starts.

    Raises BadArgument if the private key or a public key is invalid.
    """

    def __init__(
        self,
        me: NodeId,
        private_key: bytes,
        peers: dict[NodeId, bytes],
        keyring: Keyring,
        entropy: Entropy,
        now: float,
        log: Log,
        birth: int,
    ) -> None:
        self.me = me
        self._log = log
        self._keyring = keyring
        self._own_keys = OwnKeys(me, entropy, now)
        self._exchange = KeyExchange(keyring, self._own_keys, log)
        self._peer_keys = self._exchange.peer_keys.table
        self.dropped: DropCounters = self._exchange.dropped
        self._session_table = SessionTable(me, private_key, keyring, self.dropped, entropy, now, birth)
        self._session_table.reconfigure(peers)
        self._sessions = self._session_table.sessions
        self.events = self._exchange.events
        """The events that next_event() returns."""
        self.replies = self._session_table.sends
        """The datagrams that poll_transmit() returns."""
        self.session_messages: deque[tuple[NodeId, bytes]] = deque()
        """The messages that poll_session() returns."""
        self.is_quorate = False
        """True while this node has quorum, as set by the layer above."""
        self._required: frozenset[NodeId] = frozenset()
        self.deadline = self._own_keys.renew_at
        """The deadline that next_timeout() returns."""

    def __repr__(self) -> str:
        table = self._session_table
        return f"PacketProtection(node {self.me}, {len(table.pairs)} peers, {len(table.sessions)} sessions)"

    @property
    def identity(self) -> bytes:
        """This node's public identity, 32 bytes. The nodelist must contain it."""
        return self._session_table.identity

    def peers(self) -> frozenset[NodeId]:
        """Return the ids of all other nodes in the nodelist."""
        return frozenset(self._session_table.pairs)

    def cloned_peers(self, now: float) -> list[NodeId]:
        """Return the peers whose identity key appears to be in use on two machines.

        Replayed handshake requests can cause false alarms.
        """
        pairs = self._session_table.pairs
        return [peer for peer in sorted(pairs) if now - pairs[peer].cloned_at < CLONE_MEMORY]

    # ---- datagrams

    def open(self, data: bytes, link: LinkId, source: Address, now: float) -> AuthenticPayload | None:
        """Decrypt a datagram and return its payload. Return None if it was dropped or handled by this layer.

        link:   the link on which the datagram arrived.
        source: the address for replies. It is never used to identify the sender.

        A second copy of a ring datagram is dropped as a duplicate, whether it came over another link or was replayed.
        """
        if len(data) < 32 or data[0] != VERSION:
            if data[:1] != PREFIX:  # Endpoint.receive counts network measurements
                self.dropped.malformed += 1
            return None
        kind = data[1]
        if kind in (RING, TRAIN):
            return self._open_ring(data, now)
        if kind == SESSION:
            return self._open_session(data, link, source, now)
        self._open_handshake(kind, data, link, source, now)
        return None

    def _open_ring(self, data: bytes, now: float) -> AuthenticPayload | None:
        key_id, counter = _KEY_AND_COUNTER.unpack_from(data, 4)
        key = self._peer_keys.get(key_id)
        if key is None:
            self.dropped.unknown_sender += 1
            return None
        verdict = key.window.check(counter)
        if verdict != FRESH:
            if verdict == DUPLICATE:
                self.dropped.duplicates += 1
            else:
                self.dropped.replayed += 1
            return None
        if data[1] == RING:
            return self._decrypt_ring(key, counter, data[:16], data[16:], now)
        try:
            sealed = key.trains.add_piece(data)
        except WireError:
            self.dropped.malformed += 1
            return None
        return None if sealed is None else self._decrypt_ring(key, counter, data[:16], sealed, now)

    def _decrypt_ring(
        self, key: PeerKey, counter: int, header: bytes, sealed: bytes | memoryview, now: float
    ) -> AuthenticPayload | None:
        try:
            payload = key.decrypt(b"\0\0\0\0" + header[8:], sealed, header)
        except InvalidTag:
            self.dropped.not_authentic += 1
            return None
        key.window.mark(counter)
        if not key.used:
            self._advance_deadline(self._exchange.peer_keys.on_first_use(key, now))
        return AuthenticPayload(key.sender, True, payload, header[3])

    def _open_session(self, data: bytes, link: LinkId, source: Address, now: float) -> AuthenticPayload | None:
        index, counter = _KEY_AND_COUNTER.unpack_from(data, 4)
        session = self._sessions.get(index)
        if session is None or now >= session.expires:
            self.dropped.unknown_sender += 1
            return None
        if data[2] != link:  # sealed for another link and copied to this one
            self.dropped.not_authentic += 1
            return None
        window = session.window
        if window.check(counter) != FRESH:
            self.dropped.replayed += 1
            return None
        try:
            payload = session.open(data)
        except InvalidTag:
            self.dropped.not_authentic += 1
            return None
        window.mark(counter)
        session.last_received = now
        if not session.confirmed:
            session.confirmed = True
            if session.index in session.pair.pending:
                self._establish(session, link, source, now)
        if not payload:
            self.dropped.malformed += 1
            return None
        if wire.FIRST <= payload[0] <= wire.LAST:
            self._receive_control(session, payload, link, source, now)
            return None
        if session.restricted:
            self.dropped.refused += 1
            return None
        return AuthenticPayload(session.pair.peer, False, payload)

    def _open_handshake(self, kind: int, data: bytes, link: LinkId, source: Address, now: float) -> None:
        try:
            if kind == handshake.HANDSHAKE_INIT:
                self._session_table.receive_init(data, link, source, now)
                self._advance_deadline(now + PENDING_LIFE)
            elif kind == handshake.HANDSHAKE_RESPONSE:
                session = self._session_table.receive_response(data, now)
                if session is not None:
                    self._establish(session, link, source, now)
            elif kind == handshake.COOKIE:
                self._session_table.receive_cookie(data, now)
            else:
                self.dropped.malformed += 1
        except WireError:
            self.dropped.malformed += 1

    def rejection(self, peer: NodeId, now: float) -> Rejection | None:
        """Return why the peer's recent handshakes failed, or None. This is only a hint: anyone can cause failures."""
        pair = self._session_table.pairs.get(peer)
        return pair.last_rejection(now) if pair is not None else None

    def seal_ring(self, plaintext: bytes, now: float) -> bytes:
        """Return a RING datagram that all peers can decrypt. It is 32 bytes longer than `plaintext`."""
        return self._sender_key(now).seal(plaintext)

    def seal_train(self, frame: bytes, size: int, now: float) -> bytes:
        """Encrypt `frame` for all peers and return its TRAIN datagrams, concatenated.

        size: bytes per piece; see `piece_size` in sealed_trains.py.
        """
        return self._sender_key(now).seal_train(frame, size)

    def _sender_key(self, now: float) -> SenderKey:
        key = self._own_keys.current
        if key.counter == RENEW_PACKETS:
            self._advance_deadline(now)
        return key

    def seal_session(self, peer: NodeId, link: LinkId, plaintext: bytes, now: float) -> bytes | None:
        """Encrypt `plaintext` as a SESSION datagram for `peer` on `link` (0..7). This adds 32 bytes.

        Return None if there is no valid session, or if the session is restricted and `plaintext` is not a key message.
        """
        pair = self._session_table.pairs.get(peer)
        session = pair.current if pair is not None else None
        if session is None or now >= session.expires:
            return None
        if session.restricted and not wire.FIRST <= plaintext[0] <= wire.LAST:
            return None
        return session.seal(link, plaintext)

    def poll_handshake(self, peer: NodeId, link: LinkId, now: float) -> bytes | None:
        """Return a HANDSHAKE_INIT to send on this path before the ping, or None if none is due.

        Call this before every ping, even if a session exists. This method also detects lost sessions, starts rekeying
        and limits the rate of handshakes. The current session stays in use until the new one is confirmed.
        """
        pair = self._session_table.pairs.get(peer)
        data = self._session_table.make_init(pair, link, now) if pair is not None else None
        if data is not None:
            self._advance_deadline(now + PENDING_LIFE)
        return data

    # ---- key messages

    def _establish(self, session: PeerSession, link: LinkId, source: Address, now: float) -> None:
        """Start using a confirmed session, and send this node's sender key as the session's first message.

        The key is sent to `source` on `link`.
        """
        pair = session.pair
        had_session = pair.current is not None and not pair.current.restricted
        self._session_table.establish(session, now)
        self._advance_deadline(session.expires)
        if pair.removed is None:
            self._exchange.peer_keys.forget(pair.peer, except_incarnation=session.incarnation)
            if not session.restricted:
                restarted = pair.reported_incarnation not in (None, session.incarnation)
                if restarted or not had_session:
                    self._exchange.events.append(SessionEstablished(pair.peer, restarted))
                pair.reported_incarnation = session.incarnation
        if pair.current is session:
            # The current sender key is sent in every session, even if the peer already has it.
            pair.confirmed_keys.discard(self._own_keys.current.key_id)
            pair.attempts, pair.retry_at = 0, None
            self._send_pending(pair, now, (link, source))

    def _receive_control(self, session: PeerSession, message: bytes, link: LinkId, source: Address, now: float) -> None:
        pair = session.pair
        generation = self._keyring.current.generation
        settled = session.generation == IDENTITY_GENERATION and self._is_key_settled()
        for answer in self._exchange.receive(pair, session, message, settled):
            self._session_table.queue_datagram(pair.peer, link, source, session.seal(link, answer))
        if message[0] == wire.SENDER_KEY_ACK:
            self._check_switch(now)
        elif generation != self._keyring.current.generation:
            self._send_pending_to_all(now)
        if session.restricted and self._session_table.is_handshake_due(pair, now):
            pair.last_init_at.clear()  # the keys now match, so an unrestricted session can follow at once

    def _is_key_settled(self) -> bool:
        """Return True if this node has quorum and shares its cluster key with another node.

        In that state, this node accepts no cluster key from a peer that has none of the current or retired keys. This
        holds even if the peer's generation is higher, because its key could come from another cluster or a removed
        node. The peer must adopt this node's key instead.
        """
        sessions = (pair.current for pair in self._session_table.pairs.values())
        return self.is_quorate and any(session is not None and not session.restricted for session in sessions)

    def _send_pending(self, pair: Pair, now: float, way: tuple[LinkId, Address] | None = None) -> None:
        """Send the key messages that the peer still needs. If there are any, also schedule a retry.

        way: the (link, address) from which the peer's last datagram came. If None, the messages are queued for
             poll_session(), and the link layer chooses the path.
        """
        session = pair.current
        messages = self._exchange.pending_messages(pair)
        if session is None or now >= session.expires or not messages:
            pair.retry_at = None
            return
        for message in messages:
            if way is not None:
                self._session_table.queue_datagram(pair.peer, way[0], way[1], session.seal(way[0], message))
            elif len(self.session_messages) < MAX_SESSION_MESSAGES:
                self.session_messages.append((pair.peer, message))
        pair.retry_at = now + min(RETRY_MAX, RETRY_FIRST * 2.0 ** min(pair.attempts, 8))
        pair.attempts += 1
        self._advance_deadline(pair.retry_at)

    def _send_pending_to_all(self, now: float) -> None:
        for peer in sorted(self._session_table.pairs):
            pair = self._session_table.pairs[peer]
            pair.attempts = 0
            self._send_pending(pair, now)

    def on_path_up(self, peer: NodeId, now: float) -> None:
        """Resend pending messages at once, because a path to the peer has come up."""
        pair = self._session_table.pairs.get(peer)
        if pair is not None and pair.retry_at is not None:
            pair.attempts = 0
            self._send_pending(pair, now)

    def set_required_peers(self, reachable: frozenset[NodeId], now: float) -> None:
        """Set the nodes that must confirm a new sender key before it is used.

        This node and unknown nodes are ignored.
        """
        self._required = reachable
        self._check_switch(now)

    def _check_switch(self, now: float) -> None:
        own = self._own_keys
        if own.next is None:
            return
        waited_for = [self._session_table.pairs[peer] for peer in self._required if peer in self._session_table.pairs]
        if now >= own.deadline or all(self._exchange.has_confirmed_next_key(pair) for pair in waited_for):
            own.activate_next(now)
            for pair in self._session_table.pairs.values():
                pair.confirmed_keys &= {own.current.key_id}
            self._advance_deadline(own.renew_at)

    def replace_all_keys(self, now: float) -> None:
        """Replace all sender keys and sessions at once, after a clock jump or after this machine has been cloned.

        In both cases, packet counters may already have been used, so call this before encrypting anything else. Peers
        cannot decrypt this node's ring datagrams until they have completed new handshakes.
        """
        self._log.warning("security: clock jump or cloned machine detected: replacing all keys and sessions")
        self._session_table.start_incarnation(now)
        self._own_keys.replace_current(now)
        self._exchange.peer_keys.table.clear()  # their replay windows may have gone back in time too
        self.session_messages.clear()
        self._advance_deadline(now)

    # ---- configuration

    def reconfigure(self, peers: dict[NodeId, bytes], now: float) -> None:
        """Replace the list of nodes and their public identity keys.

        A node that is no longer listed is locked out at once, as with `remove`, but is not notified. If a node's
        identity has changed, its existing sessions are ended.

        If an identity is not a valid public key, raises BadArgument without changing anything.
        """
        self._exclude(self._session_table.reconfigure(peers), now)

    def remove(self, peer: NodeId, date: int, by: str, now: float) -> None:
        """Lock out a node once its removal from the nodelist has been committed. An unknown peer is ignored.

        date: when the node was removed, in seconds since 1970.
        by:   who removed it, at most 64 bytes.

        The node's sessions and keys are dropped. This node creates a new sender key and sends it to the remaining peers
        over new sessions, so that the removed node cannot obtain it. The caller must then rotate the cluster key. The
        removed node is notified when it next starts a handshake.
        """
        self._exclude(self._session_table.remove(peer, date, by), now)

    def add_tombstone(self, peer: NodeId, identity: bytes, date: int, by: str) -> None:
        """Record that a node was removed before this process started, so that it can still be notified of its removal.

        The last 64 such records (tombstones) are kept. Raises BadArgument if the node is still in the nodelist, or if
        its identity is not a valid public key.
        """
        self._session_table.add_tombstone(peer, identity, date, by)

    def _exclude(self, gone: list[Pair], now: float) -> None:
        if not gone:
            return
        for pair in gone:
            self._exchange.peer_keys.forget(pair.peer)
        self._exchange.peer_keys.mark_compromised()
        self._own_keys.start_renewal_after_removal(now)
        for pair in self._session_table.pairs.values():
            pair.replace_older_than = now
        self._advance_deadline(now)

    def add_cluster_key(self, generation: int, secret: bytes, now: float) -> None:
        """Start a key rotation: add a new cluster key and send it to all peers.

        Call `use_cluster_key` once `holders(generation)` contains every peer. Raises Refused if the keyring rejects the
        key (see Keyring.add).
        """
        self._keyring.add(generation, secret)
        self._send_pending_to_all(now)

    def use_cluster_key(self, generation: int, now: float) -> None:
        """Perform the second step of a key rotation: use the new cluster key in handshakes and replace all sessions.

        Raises Refused if the key of this generation is not live.
        """
        self._keyring.use(generation)
        self._send_pending_to_all(now)

    @property
    def current_key(self) -> ClusterKey:
        """The cluster key in use."""
        return self._keyring.current

    def holders(self, generation: int) -> frozenset[NodeId]:
        """Return the peers that have acknowledged this cluster key or used it for a session."""
        pairs = self._session_table.pairs.items()
        return frozenset(peer for peer, pair in pairs if pair.held_cluster_keys.get(generation, 0) > 0)

    # ---- the interface of a core (transport/core.py)

    def poll_transmit(self, now: float) -> SecuritySend | None:
        """Return the next reply datagram, or None. A reply uses the path on which its request arrived."""
        return self.replies.popleft() if self.replies else None

    def poll_session(self) -> tuple[NodeId, bytes] | None:
        """Return the next (peer, payload), or None.

        Seal the payload with seal_session and send it on the peer's best link, or on all links.
        """
        return self.session_messages.popleft() if self.session_messages else None

    def next_event(self) -> SecurityEvent | None:
        return self.events.popleft() if self.events else None

    def next_timeout(self) -> float | None:
        return self.deadline

    def handle_timeout(self, now: float) -> None:
        """Resend unconfirmed messages, renew this node's sender key, and remove expired keys and sessions."""
        if self._own_keys.is_renewal_due(now):
            self._own_keys.start_renewal(now)
            self._send_pending_to_all(now)
        self._check_switch(now)
        times = [
            self._session_table.expire(now),
            self._exchange.peer_keys.expire(now),
            self._own_keys.renew_at if self._own_keys.next is None else self._own_keys.deadline,
        ]
        for pair in (*self._session_table.pairs.values(), *self._session_table.removed_pairs.values()):
            retry_at = pair.retry_at
            if retry_at is not None and now >= retry_at:
                self._send_pending(pair, now)
                retry_at = pair.retry_at
            if retry_at is not None:
                times.append(retry_at)
        self.deadline = min(times)

    def _advance_deadline(self, when: float) -> None:
        self.deadline = min(self.deadline, when)
