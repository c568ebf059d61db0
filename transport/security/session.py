"""Keeps the sessions with one peer and selects the one to use for sending.

A session uses the two keys from one handshake, one for each direction. The scheme follows the current, previous and
next keypairs of WireGuard (Donenfeld 2017, section 6.3).

    pending    This node has answered a handshake request, but has not received a packet in the new session yet. Until
               it does, the session replaces no other one, because an attacker may have replayed the request. Only the
               real peer can send a valid packet.
    current    The session used for sending. The initiator makes a session current when it receives the response. The
               responder does so when it receives the first valid packet.
    previous   The former current session, kept for packets in flight and for a peer that has not switched yet.

If both nodes start a handshake at once, `supersedes` selects the same session on both sides without another message.

Each process has a random id, called its incarnation. When a peer restarts, its first new session replaces all sessions
of the old incarnation, including pending ones.

Invariants between calls:
- At most MAX_PENDING sessions are pending. They are kept in the order in which their requests were answered.
- Every session of a Pair is also in the caller's session table, under the session's index.
- Handshake requests from the peer's previous 16 incarnations are not answered.
- Once a process has confirmed a session, sessions requested by earlier processes can no longer be confirmed.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass, field
from enum import Enum
from itertools import takewhile
from typing import Final

from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from transport.ids import MAX_LINKS, LinkId, NodeId
from transport.security.handshake import SESSION, VERSION
from transport.security.keyring import IDENTITY_GENERATION, ClusterKey
from transport.security.noise import Handshake, shared_secret
from transport.security.replay import ReplayWindow

REKEY_AFTER: Final = 120.0
"""Seconds after which the initiator of a session starts the next handshake. The responder does so after REKEY_LATE."""
REKEY_LATE: Final = 130.0
REKEY_PACKETS: Final = 1 << 22
LIFETIME: Final = 180.0
"""Seconds after which a session expires, even if it has not been replaced."""
PENDING_LIFE: Final = 5.0
"""Seconds a handshake may take on either side."""
MAX_PENDING: Final = 8
"""The maximum number of answered inits from one peer, and of unanswered inits to that peer: one for each link."""
CLONE_OVERLAP: Final = 1.0
"""A peer counts as cloned if its process is still active this many seconds after another process with the same identity
has started a handshake."""
CLONE_MEMORY: Final = 60.0
"""Seconds for which a peer counts as cloned after the last sign of it."""
KEPT_NEWEST: Final = MAX_PENDING // 2
"""The number of pending sessions that are never evicted: those with the highest stamps."""
REJECTION_LIFE: Final = 5.0
"""Seconds for which a failed handshake explains why there is no session. Peers retry more often than that."""
REPLAY_WINDOW: Final = 4096
MAX_PAST_INCARNATIONS: Final = 16

_ZERO4 = bytes(4)


class PeerSession:
    """A session with one peer: a key for each direction, a send counter and a replay window.

    restricted: True if the session may carry only cluster keys or a removal notice. This applies if the handshake used
                a retired cluster key or no cluster key, or if the peer has been removed from the cluster.
    """

    __slots__ = (
        "_aad_in",
        "_aad_out",
        "_counter",
        "_decrypt",
        "_encrypt",
        "_prefix",
        "confirmed",
        "expires",
        "generation",
        "incarnation",
        "index",
        "initiator",
        "last_received",
        "made_at",
        "pair",
        "restricted",
        "stamp",
        "started_at",
        "window",
    )

    def __init__(
        self,
        pair: Pair,
        me: NodeId,
        initiator: bool,
        keys: tuple[bytes, bytes],
        index: int,
        remote_index: int,
        generation: int,
        incarnation: int,
        stamp: int,
        restricted: bool,
        started_at: float,
        now: float,
    ) -> None:
        self.pair = pair
        self.initiator = initiator
        self.index = index
        self.generation = generation
        self.incarnation = incarnation
        self.stamp = stamp
        self.restricted = restricted
        self.started_at = started_at  # when the init was sent or received
        self.made_at = now
        self.expires = now + (LIFETIME if initiator else PENDING_LIFE)
        self.last_received = now
        self.confirmed = False
        self.window = ReplayWindow(width=REPLAY_WINDOW)
        self._counter = 0
        self._encrypt = AESGCM(keys[0]).encrypt
        self._decrypt = AESGCM(keys[1]).decrypt
        # u8 version, u8 type, u8 link, u8 0, u32 receiver_index: prepared for each link
        tail = remote_index.to_bytes(4, "big")
        self._prefix = [bytes((VERSION, SESSION, link, 0)) + tail for link in range(MAX_LINKS)]
        out, back = me.to_bytes(2, "big"), pair.peer.to_bytes(2, "big")
        self._aad_out = out + back + (b"\x00" if initiator else b"\x01")
        self._aad_in = back + out + (b"\x01" if initiator else b"\x00")

    def __repr__(self) -> str:
        return f"PeerSession(peer={self.pair.peer}, index={self.index:#x}, generation={self.generation})"

    @property
    def packets_sent(self) -> int:
        """The number of packets sealed so far."""
        return self._counter

    def seal(self, link: LinkId, plaintext: bytes) -> bytes:
        """Return a SESSION datagram that is valid on this link (0..7) only."""
        counter = self._counter.to_bytes(8, "big")
        self._counter += 1
        header = self._prefix[link] + counter
        return header + self._encrypt(_ZERO4 + counter, plaintext, header + self._aad_out)

    def open(self, data: bytes) -> bytes:
        """Decrypt a datagram whose header has already been checked, and return the plaintext.

        Raises InvalidTag (from the cryptography package) if authentication fails.
        """
        header = data[:16]
        return self._decrypt(_ZERO4 + header[8:], data[16:], header + self._aad_in)

    def supersedes(self, other: PeerSession, me: NodeId) -> bool:
        """Return True if this new session should replace `other`, the current one. Both nodes get the same result.

        The first matching rule decides:
        1. If the peer has restarted, the new session wins.
        2. If the sessions use different cluster keys, an unrestricted session wins over a restricted one. If both or
           neither are restricted, the session with the newer key wins.
        3. If both nodes started a handshake at once, the session started by the node with the lower id wins.
        4. Otherwise, the new session wins.

        `restricted` is ignored if both sessions use the same cluster key. The peer may not have retired that key yet,
        so the two nodes could otherwise reach different results.
        """
        if self.incarnation != other.incarnation:
            return True
        if self.generation != other.generation:
            return other.restricted if self.restricted != other.restricted else self.generation > other.generation
        if self.initiator != other.initiator and self.started_at <= other.made_at:
            return self.initiator == (me < self.pair.peer)
        return True


class Rejection(Enum):
    """The reason why two nodes cannot establish a normal session: a mismatched cluster key or identity."""

    CLUSTER_KEY = "cluster key"
    IDENTITY = "identity"


@dataclass(slots=True)
class Initiation:
    """A handshake that this node has started and that the peer has not answered yet."""

    pair: Pair
    index: int
    link: LinkId
    generation: int
    stamp: int
    mac1: bytes
    started_at: float
    expires: float
    handshake: Handshake = field(repr=False)


@dataclass(frozen=True, slots=True)
class Tombstone:
    """Records when a node was removed (seconds since 1970) and who removed it."""

    date: int
    by: str


class Pair:
    """Tracks this node's sessions and shared keys with one peer."""

    __slots__ = (
        "_other_process",
        "_past_incarnations",
        "_rejection",
        "answered_elsewhere",
        "attempts",
        "cloned_at",
        "confirmed_keys",
        "cookies",
        "current",
        "has_sender_key",
        "held_cluster_keys",
        "identity",
        "identity_key",
        "incarnation",
        "initiations",
        "last_init_at",
        "last_notice_at",
        "newest_confirmed",
        "partial_cluster_key",
        "peer",
        "pending",
        "previous",
        "removed",
        "replace_older_than",
        "reported_incarnation",
        "retry_at",
        "stamp",
        "static_shared",
        "unanswered",
    )

    def __init__(
        self, peer: NodeId, identity: bytes, static: X25519PrivateKey, removed: Tombstone | None = None
    ) -> None:
        """Set up the state for one peer. Raises WireError if `identity` is not a valid X25519 public key."""
        self.peer = peer
        self.identity = identity
        self.static_shared = shared_secret(static, identity)
        self.identity_key = ClusterKey.derive(IDENTITY_GENERATION, self.static_shared)
        self.removed = removed
        self.current: PeerSession | None = None
        self.previous: PeerSession | None = None
        self.pending: dict[int, PeerSession] = {}
        self.initiations: dict[int, Initiation] = {}
        self.answered_elsewhere: frozenset[int] = frozenset()  # indexes of initiations overtaken by another link
        self.incarnation: int | None = None  # of the last confirmed session
        self.reported_incarnation: int | None = None  # the incarnation last reported to the layer above
        self.stamp = 0  # the highest stamp in an authentic init from that incarnation
        self._past_incarnations: deque[int] = deque(maxlen=MAX_PAST_INCARNATIONS)
        self._other_process = 0, 0, 0.0  # incarnation, stamp and time of the last init from a process without a session
        self.cloned_at = float("-inf")  # when two processes with the peer's identity were last seen
        self.cookies: dict[LinkId, tuple[bytes, float]] = {}  # cookie and its expiry
        self.last_init_at: dict[LinkId, float] = {}  # when the last init was sent on a link
        self.unanswered: dict[LinkId, int] = {}  # number of inits sent on a link since the last session
        self.last_notice_at = float("-inf")
        self.replace_older_than = float("-inf")  # sessions made before this time must be replaced
        self.confirmed_keys: set[int] = set()  # ids of this node's sender keys that the peer has confirmed
        self.newest_confirmed: int | None = None  # the last of these ids that was new; kept when sessions are renewed
        self.has_sender_key = False  # this node has a sender key of the peer's running process
        self.held_cluster_keys: dict[int, int] = {}  # generation -> LOADED or IN_USE at the peer
        self.partial_cluster_key: tuple[int, int, dict[int, bytes]] | None = None  # generation, total size, pieces
        self._rejection = Rejection.CLUSTER_KEY, float("-inf")  # why the peer's last handshake failed, and when
        self.retry_at: float | None = None
        self.attempts = 0

    def __repr__(self) -> str:
        return f"Pair(peer={self.peer}, current={self.current!r})"

    def reject(self, reason: Rejection, now: float) -> None:
        """Record why a handshake failed.

        A cluster key failure does not overwrite a recent identity failure. A wrong identity also makes the cluster key
        check fail, so the identity is the real cause.
        """
        if reason is Rejection.IDENTITY or self.last_rejection(now) is not Rejection.IDENTITY:
            self._rejection = reason, now

    def last_rejection(self, now: float) -> Rejection | None:
        """Return why the last handshake failed, or None if none has failed within REJECTION_LIFE seconds."""
        return self._rejection[0] if now - self._rejection[1] < REJECTION_LIFE else None

    def sessions(self) -> list[PeerSession]:
        return [s for s in (self.current, self.previous, *self.pending.values()) if s is not None]

    def forget_exchanged_keys(self) -> None:
        """Reset the key exchange with this peer, because one of the two nodes has restarted or replaced its keys."""
        self.confirmed_keys.clear()
        self.newest_confirmed = None
        self.has_sender_key = False
        self.partial_cluster_key = None

    def is_replay(self, incarnation: int, stamp: int) -> bool:
        """Return True if an authenticated handshake request is a replay.

        It is a replay if `stamp` is no higher than the last stamp from the same process. It is also a replay if it
        comes from a process that has since been replaced by a restart.
        """
        if incarnation == self.incarnation:
            return stamp <= self.stamp
        if incarnation in self._past_incarnations:
            return True
        return any(s.incarnation == incarnation and stamp <= s.stamp for s in self.pending.values())

    def on_init(self, incarnation: int, stamp: int, now: float) -> None:
        """Check whether a handshake request shows that the peer has been cloned, and record the time if so.

        The peer counts as cloned if one process uses the current session while another keeps starting handshakes. After
        a normal restart, the old process sends nothing more.

        stamp: the request's counter. A request counts only if its stamp is higher than the previous one, because an
               attacker could replay old requests.
        """
        if self.current is None or incarnation == self.current.incarnation:
            return
        other, last_stamp, since = self._other_process
        if incarnation != other:
            self._other_process = incarnation, stamp, now
        elif stamp > last_stamp:
            self._other_process = incarnation, stamp, since
            if self.current.last_received >= since + CLONE_OVERLAP:
                self.cloned_at = now

    def pending_to_evict(self) -> PeerSession:
        """Return the pending session to evict when there are too many.

        This is the oldest one, except that the KEPT_NEWEST sessions with the highest stamps (request counters) are
        protected.

        An attacker can create pending sessions by replaying handshake requests from the peer's earlier processes. Those
        requests have lower stamps than current ones, so they cannot displace the running process's sessions. A peer
        that has lost its ring sequence file also sends low stamps, but it can still use the unprotected slots.
        """
        newest = sorted(self.pending.values(), key=lambda session: session.stamp)[-KEPT_NEWEST:]
        return next(session for session in self.pending.values() if session not in newest)

    def establish(self, session: PeerSession, me: NodeId, now: float) -> list[PeerSession]:
        """Make a confirmed session the current one, unless the existing current session takes precedence.

        The session that is not chosen is kept as the previous one. Return the sessions that have ended, which the
        caller must remove from its session table.
        """
        ended = self._outdated_by(session)
        for over in (session, *ended):
            self.pending.pop(over.index, None)
        session.expires = session.made_at + LIFETIME
        if session.incarnation != self.incarnation:
            if session.incarnation in self._past_incarnations:  # a process that had been replaced is still running
                self.cloned_at = now
            if self.incarnation is not None:
                self._past_incarnations.append(self.incarnation)
            self.incarnation = session.incarnation
            answered = [s.stamp for s in self.pending.values() if s.incarnation == session.incarnation]
            self.stamp = max(answered, default=0)  # lower stamps are replays of inits sent on other links
            ended += [s for s in (self.current, self.previous) if s is not None]
            self.current = self.previous = None
            self.forget_exchanged_keys()
            self.held_cluster_keys.clear()
        if not session.initiator:
            self.stamp = max(self.stamp, session.stamp)
        self.held_cluster_keys[session.generation] = max(1, self.held_cluster_keys.get(session.generation, 0))
        current = self.current
        if current is None or now >= current.expires or session.supersedes(current, me):
            replaced, self.current = current, session
        else:
            replaced = session
        if replaced is not None:
            if self.previous is not None:
                ended.append(self.previous)
            self.previous = replaced
        return ended

    def _outdated_by(self, session: PeerSession) -> list[PeerSession]:
        """Return the pending sessions that are obsolete now that `session` is confirmed.

        If the peer started the handshake, all sessions that it requested before `session` are obsolete. They came from
        the same process or an earlier one. Sessions requested later are kept, because they may belong to a newer
        process.

        If this node started the handshake, the order of the sessions is unknown. Sessions are then obsolete only if the
        response came from a new process of the peer and they belong to a different process. If that other process is
        still running, it will start another handshake.
        """
        if not session.initiator:
            return list(takewhile(lambda other: other is not session, self.pending.values()))
        if session.incarnation == self.incarnation:
            return []
        return [other for other in self.pending.values() if other.incarnation != session.incarnation]

    def expire(self, now: float) -> list[PeerSession]:
        """Remove expired sessions from the pair and return them. The caller must also remove them from its table."""
        ended = [s for s in self.sessions() if now >= s.expires]
        for session in ended:
            self.pending.pop(session.index, None)
            if session is self.current:
                self.current = None
            elif session is self.previous:
                self.previous = None
        return ended
