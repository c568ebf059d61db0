"""Starts and answers handshakes, and holds the sessions with all peers.

docs/internals/security-protocol.md describes the protocol. Memory use is bounded, regardless of what peers send. The
table holds at most 64 removed nodes. For each peer, it holds at most 2 established sessions, 8 pending handshakes
started by the peer, and 8 started by this node.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass, field
from typing import Final

from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

from transport.core import Entropy
from transport.errors import BadArgument, WireError
from transport.ids import LinkId, NodeId
from transport.security import handshake
from transport.security.handshake import Address, Admission, HandshakeLimiter, Init, Response
from transport.security.key_exchange import DropCounters
from transport.security.keyring import IDENTITY_GENERATION, ClusterKey, Keyring
from transport.security.noise import KEY_SIZE, Handshake
from transport.security.session import (
    MAX_PENDING,
    PENDING_LIFE,
    REKEY_AFTER,
    REKEY_LATE,
    REKEY_PACKETS,
    Initiation,
    Pair,
    PeerSession,
    Rejection,
    Tombstone,
)

MAX_BIRTH: Final = (1 << 31) - 1
"""The highest value of `birth` that stamps can distinguish. A stamp has 64 bits and must never wrap."""
MAX_TOMBSTONES: Final = 64
MAX_SENDS: Final = 1024
INIT_INTERVAL: Final = 0.4
"""Seconds between two inits to one peer on the same link. Each link has its own interval, because any link may be
down."""
CONFIRM_TIMEOUT: Final = 1.0
"""Seconds to wait for the first packet in a session that this node initiated, and for the peer's sender key in any
session. After that, this node starts another handshake."""
IDENTITY_EVERY: Final = 4
"""Every fourth unanswered init on a link uses no cluster key, because the peer may know none of this node's."""
SILENCE_TIMEOUT: Final = 5.0
"""Seconds without a packet in an established session before this node starts another handshake. The peer may have lost
the session."""
NOTICE_INTERVAL: Final = 10.0


@dataclass(slots=True)
class SecuritySend:
    """A datagram ready to be sent on the socket of `link`. `peer` is used for statistics."""

    peer: NodeId
    link: LinkId
    address: Address
    data: bytes = field(repr=False)


class SessionTable:
    """Holds the state for each peer (a `Pair`), and all sessions by index.

    Invariant between calls: every session in the table belongs to a `Pair`.
    """

    def __init__(
        self,
        me: NodeId,
        private_key: bytes,
        keyring: Keyring,
        dropped: DropCounters,
        entropy: Entropy,
        now: float,
        birth: int,
    ) -> None:
        """Create a table with no peers.

        birth: a number from this node's disk that increases each time the node starts (see PacketProtection).

        Raises BadArgument if the private key is not 32 bytes long.
        """
        if len(private_key) != KEY_SIZE:
            raise BadArgument(f"invalid identity key: {len(private_key)} bytes, expected {KEY_SIZE}")
        self.me = me
        self._static = X25519PrivateKey.from_private_bytes(private_key)
        self.identity = self._static.public_key().public_bytes_raw()
        self._keyring = keyring
        self._dropped = dropped
        self._entropy = entropy
        self.pairs: dict[NodeId, Pair] = {}
        self.removed_pairs: dict[NodeId, Pair] = {}
        self.sessions: dict[int, PeerSession] = {}
        self.initiations: dict[int, Initiation] = {}
        self.sends: deque[SecuritySend] = deque()
        self._stamp = min(birth, MAX_BIRTH) << 32  # higher than in earlier processes if `birth` is
        self.start_incarnation(now)

    def start_incarnation(self, now: float) -> None:
        """End all sessions and handshakes, and choose a new random id (incarnation) for this process.

        Called at startup, and when the packet counters can no longer be trusted.
        """
        self._incarnation = int.from_bytes(self._entropy(8), "big")
        self._gate = HandshakeLimiter(self._entropy, now)
        for pair in (*self.pairs.values(), *self.removed_pairs.values()):
            self.end_all(pair)
            pair.last_init_at.clear()  # the ring receives nothing until the next handshake, so do not delay it
        self.sends.clear()

    # ---- handshakes started by this node

    def is_handshake_due(self, pair: Pair, now: float) -> bool:
        """Return True if this node should start a handshake with the peer now."""
        session = pair.current
        if session is None or now >= session.expires:
            return True
        current, age = self._keyring.current.generation, now - session.made_at
        if session.restricted:
            # Normally, the peer fetches the current key and then starts a handshake. But if this node started the last
            # handshake, the key used in it has been retired since then. If the peer already has the current key, it
            # waits for this node. If two handshakes crossed, neither may be the initiator of its session.
            held = pair.held_cluster_keys.get(current, 0) > 0
            return held and (session.initiator or age >= CONFIRM_TIMEOUT)
        return (
            session.made_at < pair.replace_older_than
            or (session.generation < current and pair.held_cluster_keys.get(current, 0) > 0)
            or age >= (REKEY_AFTER if session.initiator else REKEY_LATE)
            or session.packets_sent >= REKEY_PACKETS
            or (not (session.confirmed and pair.has_sender_key) and age >= CONFIRM_TIMEOUT)
            or now - session.last_received >= SILENCE_TIMEOUT
        )

    def make_init(self, pair: Pair, link: LinkId, now: float) -> bytes | None:
        """Return a HANDSHAKE_INIT message to send on `link`.

        Return None if no handshake is due, or if the previous message on this link was sent too recently.
        """
        if now - pair.last_init_at.get(link, float("-inf")) < INIT_INTERVAL:
            return None
        if not self.is_handshake_due(pair, now):
            return None
        pair.last_init_at[link] = now
        while len(pair.initiations) >= MAX_PENDING:
            self.drop_initiation(next(iter(pair.initiations.values())))
        pair.unanswered[link] = count = pair.unanswered.get(link, 0) + 1
        key = self._keyring.current if pair.current or count % IDENTITY_EVERY else pair.identity_key
        self._stamp += 1
        index = self._new_index()
        noise = self._make_noise(pair, key, initiator=True)
        message = noise.write_message(handshake.encode_init_payload(self._incarnation, self._stamp))
        cookie, until = pair.cookies.get(link, (b"", now))
        data = handshake.encode_init(self.me, index, key, message, pair.identity, cookie if now < until else None)
        mac1 = data[-2 * handshake.MAC_SIZE : -handshake.MAC_SIZE]
        initiation = Initiation(
            pair, index, link, key.generation, self._stamp, mac1, started_at=now, expires=now + PENDING_LIFE,
            handshake=noise,
        )  # fmt: skip
        self.initiations[index] = pair.initiations[index] = initiation
        return data

    def receive_response(self, data: bytes, now: float) -> PeerSession | None:
        """Complete a handshake. Return the session for the caller to establish, or None if the response is rejected.

        Raises WireError if the datagram is malformed.
        """
        response = Response.decode(data)
        initiation = self.initiations.get(response.receiver_index)
        if initiation is None or initiation.pair.peer != response.sender or now >= initiation.expires:
            self._count_unexpected_response(response)
            return None
        key = self._find_key(initiation.pair, initiation.generation)
        if key is None or not response.has_valid_mac1(key, self.identity):
            self._dropped.not_authentic += 1
            return None
        self.drop_initiation(initiation)  # only one response can be read, whether it is valid or not
        try:
            incarnation = handshake.decode_response_payload(initiation.handshake.read_message(response.noise))
        except WireError:
            self._dropped.not_authentic += 1
            return None
        session = PeerSession(
            initiation.pair,
            self.me,
            initiator=True,
            keys=initiation.handshake.split(),
            index=initiation.index,
            remote_index=response.sender_index,
            generation=key.generation,
            incarnation=incarnation,
            stamp=initiation.stamp,
            restricted=not self._keyring.is_live(key.generation),
            started_at=initiation.started_at,
            now=now,
        )
        self.sessions[session.index] = session
        return session

    def _count_unexpected_response(self, response: Response) -> None:
        """Count a handshake response that matches no outstanding request.

        Requests are sent on all links, so extra responses are normal. The first extra response to a request counts as a
        duplicate, and any other response as `unknown_sender`.
        """
        pair = self.pairs.get(response.sender)
        if pair is not None and response.receiver_index in pair.answered_elsewhere:
            pair.answered_elsewhere -= {response.receiver_index}
            self._dropped.duplicates += 1
        else:
            self._dropped.unknown_sender += 1

    def receive_cookie(self, data: bytes, now: float) -> None:
        """Store the cookie that an overloaded peer requires in the next handshake request.

        Raises WireError if the datagram is malformed.
        """
        initiation = self.initiations.get(handshake.decode_cookie_index(data))
        if initiation is None:
            self._dropped.unknown_sender += 1
            return
        pair = initiation.pair
        key = self._find_key(pair, initiation.generation)
        try:
            if key is None:
                raise WireError("the cluster key was dropped")
            cookie = handshake.open_cookie(data, pair.identity, key, initiation.mac1)
        except WireError:
            self._dropped.not_authentic += 1
            return
        pair.cookies[initiation.link] = (cookie, now + handshake.COOKIE_LIFE)
        pair.last_init_at.pop(initiation.link, None)  # the next init may follow at once
        self.drop_initiation(initiation)

    # ---- handshakes started by peers

    def receive_init(self, data: bytes, link: LinkId, source: Address, now: float) -> None:
        """Answer a peer's handshake request with a response or a cookie, or drop the request and count the drop.

        The cheapest checks run first: the sender and cluster key, mac1 (a hash), the rate limit, one elliptic-curve
        operation, and finally the replay check. The new session is pending and does not affect existing sessions.

        Raises WireError if the datagram is malformed.
        """
        init = Init.decode(data)
        pair = self.pairs.get(init.sender) or self.removed_pairs.get(init.sender)
        if pair is None:
            self._dropped.unknown_sender += 1
            return
        key = self._find_key(pair, init.generation)
        if key is None or not init.has_valid_mac1(key, self.identity):
            self._dropped.not_authentic += 1
            by_identity = init.generation == IDENTITY_GENERATION
            pair.reject(Rejection.IDENTITY if by_identity else Rejection.CLUSTER_KEY, now)
            return
        verdict = self._gate.admit(init, source, now)
        if verdict is not Admission.ACCEPT:
            self._dropped.overloaded += 1
            if verdict is Admission.REQUIRE_COOKIE:
                cookie, nonce = self._gate.make_cookie(source, now), self._entropy(16)
                data = handshake.encode_cookie(self.me, self.identity, key, init, cookie, nonce)
                self.queue_datagram(pair.peer, link, source, data)
            return
        noise = self._make_noise(pair, key, initiator=False)
        try:
            incarnation, stamp = handshake.decode_init_payload(noise.read_message(init.noise))
        except WireError:
            self._dropped.not_authentic += 1
            pair.reject(Rejection.IDENTITY, now)
            return
        pair.on_init(incarnation, stamp, now)
        if pair.is_replay(incarnation, stamp):
            self._dropped.replayed += 1
            return
        if pair.removed is not None and now - pair.last_notice_at < NOTICE_INTERVAL:
            self._dropped.refused += 1
            return
        if incarnation == pair.incarnation:
            pair.stamp = stamp
        while len(pair.pending) >= MAX_PENDING:
            self.end_pending(pair.pending_to_evict())
        message = noise.write_message(handshake.encode_response_payload(self._incarnation))
        session = PeerSession(
            pair,
            self.me,
            initiator=False,
            keys=noise.split(),
            index=self._new_index(),
            remote_index=init.sender_index,
            generation=key.generation,
            incarnation=incarnation,
            stamp=stamp,
            restricted=pair.removed is not None or not self._keyring.is_live(key.generation),
            started_at=now,
            now=now,
        )
        self.sessions[session.index] = pair.pending[session.index] = session
        answer = handshake.encode_response(self.me, session.index, init.sender_index, key, message, pair.identity)
        self.queue_datagram(pair.peer, link, source, answer)

    def establish(self, session: PeerSession, now: float) -> None:
        """Put a session into use after the peer has proved, with a fresh packet, that it holds the keys."""
        pair = session.pair
        for ended in pair.establish(session, self.me, now):
            self.sessions.pop(ended.index, None)
        pair.unanswered.clear()
        if pair.initiations:
            pair.answered_elsewhere = frozenset(pair.initiations)
        for initiation in list(pair.initiations.values()):
            self.drop_initiation(initiation)
        if pair.removed is not None:
            pair.last_notice_at = now

    # ---- the list of peers

    def reconfigure(self, peers: dict[NodeId, bytes]) -> list[Pair]:
        """Replace the list of peers, and return the `Pair` of each peer that was dropped.

        The sessions with dropped peers are ended. A removed node that is listed again no longer counts as removed.
        Raises BadArgument, without changing anything, if a peer's identity is not a valid public key.
        """
        wanted: dict[NodeId, Pair] = {}
        for peer in sorted(peers):
            known = self.pairs.get(peer)
            if peer == self.me:
                continue
            wanted[peer] = known if known and known.identity == peers[peer] else self._make_pair(peer, peers[peer])
        gone = [pair for peer, pair in sorted(self.pairs.items()) if wanted.get(peer) is not pair]
        self.pairs = wanted
        for pair in (*gone, *(self.removed_pairs.pop(peer) for peer in wanted if peer in self.removed_pairs)):
            self.end_all(pair)
        return gone

    def remove(self, peer: NodeId, date: int, by: str) -> list[Pair]:
        """Remove a peer and record its removal. Return a list with the peer's `Pair`, or [] for an unknown peer."""
        pair = self.pairs.pop(peer, None)
        if pair is None:
            return []
        self.end_all(pair)
        self.add_tombstone(peer, pair.identity, date, by)
        return [pair]

    def add_tombstone(self, peer: NodeId, identity: bytes, date: int, by: str) -> None:
        """Record that a node has been removed from the cluster.

        Raises BadArgument if the node is still configured, or if `identity` is not a valid public key.
        """
        if peer in self.pairs or peer == self.me:
            raise BadArgument(f"node {peer} is still in the configuration")
        tomb = self._make_pair(peer, identity, Tombstone(date, by))
        known = self.removed_pairs.pop(peer, None)
        if known is None and len(self.removed_pairs) >= MAX_TOMBSTONES:
            known = self.removed_pairs.pop(next(iter(self.removed_pairs)))
        if known is not None:
            self.end_all(known)
        self.removed_pairs[peer] = tomb

    def _make_pair(self, peer: NodeId, identity: bytes, removed: Tombstone | None = None) -> Pair:
        try:
            return Pair(peer, identity, self._static, removed)
        except WireError as error:
            raise BadArgument(f"node {peer}: the identity is not a valid X25519 public key") from error

    # ---- maintenance

    def queue_datagram(self, peer: NodeId, link: LinkId, address: Address, data: bytes) -> None:
        """Queue a datagram, or drop it if the queue is full."""
        if len(self.sends) < MAX_SENDS:
            self.sends.append(SecuritySend(peer, link, address, data))

    def expire(self, now: float) -> float:
        """Remove expired sessions and unanswered handshake requests. Return the time of the next expiry."""
        times = [float("inf")]
        for pair in (*self.pairs.values(), *self.removed_pairs.values()):
            for session in pair.expire(now):
                self.sessions.pop(session.index, None)
            for initiation in [i for i in pair.initiations.values() if now >= i.expires]:
                self.drop_initiation(initiation)
            times += [session.expires for session in pair.sessions()]
            times += [initiation.expires for initiation in pair.initiations.values()]
        return min(times)

    def drop_initiation(self, initiation: Initiation) -> None:
        self.initiations.pop(initiation.index, None)
        initiation.pair.initiations.pop(initiation.index, None)

    def end_pending(self, session: PeerSession) -> None:
        self.sessions.pop(session.index, None)
        session.pair.pending.pop(session.index, None)

    def end_all(self, pair: Pair) -> None:
        """End every session and handshake with a peer."""
        for session in pair.sessions():
            self.end_pending(session)
        pair.current = pair.previous = None
        for initiation in list(pair.initiations.values()):
            self.drop_initiation(initiation)
        pair.forget_exchanged_keys()
        pair.retry_at = None

    def _find_key(self, pair: Pair, generation: int) -> ClusterKey | None:
        return pair.identity_key if generation == IDENTITY_GENERATION else self._keyring.find(generation)

    def _make_noise(self, pair: Pair, key: ClusterKey, initiator: bool) -> Handshake:
        ends = (self.me, pair.peer) if initiator else (pair.peer, self.me)
        return Handshake(
            initiator,
            handshake.prologue(key.generation, *ends),
            key.psk,
            self._static,
            pair.identity,
            self._entropy(KEY_SIZE),
            pair.static_shared,
        )

    def _new_index(self) -> int:
        while True:
            index = int.from_bytes(self._entropy(4), "big")
            if index not in self.sessions and index not in self.initiations:
                return index
