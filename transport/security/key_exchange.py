"""Exchanges sender keys, cluster keys and removal notices inside the sessions.

This module sends nothing itself. `pending_messages` returns the messages that a peer still needs, and the caller sends
them repeatedly until none are left. `receive` handles one message and returns the replies.

- A sender key of this node counts as delivered once the peer's current process has acknowledged it.
- A cluster key counts as delivered once the peer has acknowledged it, sent it, or used it to establish a session.
- A restricted session (see PeerSession) carries only cluster keys, their acknowledgements and removal notices.
- A removed node is sent one removal notice per session. All messages from that node are refused.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass, field
from typing import Final

from transport.core import Log
from transport.errors import WireError
from transport.ids import NodeId
from transport.security import messages as wire
from transport.security.keyring import Keyring
from transport.security.sender_keys import OwnKeys, PeerKeys
from transport.security.session import Pair, PeerSession, Rejection

LOADED: Final = 1
IN_USE: Final = 2
MAX_EVENTS: Final = 256


@dataclass(slots=True)
class DropCounters:
    """Counts dropped datagrams by reason.

    not_authentic:  encrypted with the wrong key, meant for another cluster or link, or modified in transit.
    replayed:       ring datagrams older than the replay window, and repeated session datagrams or handshakes.
    malformed:      datagrams of another protocol, or authenticated datagrams with invalid content.
    unknown_sender: datagrams with an unknown node id, session or sender key.
    duplicates:     repeated ring datagrams, which are usually copies sent on other links. Also handshake responses that
                    arrived after the handshake had completed on another link.
    overloaded:     handshakes not processed because a cookie was required or a rate limit was exceeded.
    refused:        authenticated datagrams that were rejected because a removed node sent them or the session uses an
                    old cluster key.
    """

    not_authentic: int = 0
    replayed: int = 0
    malformed: int = 0
    unknown_sender: int = 0
    duplicates: int = 0
    overloaded: int = 0
    refused: int = 0


@dataclass(frozen=True, slots=True)
class SessionEstablished:
    """A session with `peer` was established.

    Reported only if there was no session before or the peer's process has restarted.
    """

    peer: NodeId
    restarted: bool


@dataclass(frozen=True, slots=True)
class SenderKeyExchanged:
    """This node has received a new sender key from `peer`, or `peer` has received one from this node.

    Reported only once for each key, even if later sessions carry the key again.
    """

    peer: NodeId


@dataclass(frozen=True, slots=True)
class ClusterKeyReceived:
    """A member sent a cluster key. It is already in the keyring, but the event handler must save it to disk."""

    sender: NodeId
    generation: int
    in_use: bool
    secret: bytes = field(repr=False)


@dataclass(frozen=True, slots=True)
class RemovalNotice:
    """A member reported that this node has been removed from the cluster. The security layer only passes this on.

    date: when the node was removed, in seconds since 1970.
    by:   who removed it.
    """

    sender: NodeId
    date: int
    by: str


SecurityEvent = SessionEstablished | SenderKeyExchanged | ClusterKeyReceived | RemovalNotice


class KeyExchange:
    """Exchanges keys with all peers."""

    __slots__ = ("_log", "dropped", "events", "keyring", "own_keys", "peer_keys")

    def __init__(self, keyring: Keyring, own: OwnKeys, log: Log) -> None:
        self.keyring = keyring
        self.own_keys = own
        self.peer_keys = PeerKeys()
        self.dropped = DropCounters()
        self.events: deque[SecurityEvent] = deque(maxlen=MAX_EVENTS)
        self._log = log

    def pending_messages(self, pair: Pair) -> list[bytes]:
        """Return all messages that the peer still needs in its current session, sender keys first."""
        session = pair.current
        if session is None:
            return []
        if pair.removed is not None:
            return [wire.encode_removed(pair.removed.date, pair.removed.by)] if pair.retry_at is None else []
        messages: list[bytes] = []
        if not session.restricted:
            messages += [
                wire.encode_sender_key(key.key_id, key.counter, key.key)
                for key in self.own_keys.distributed()
                if key.key_id not in pair.confirmed_keys and session.made_at >= key.fresh_after
            ]
        current = self.keyring.current.generation
        for cluster_key in self.keyring.live():
            generation = cluster_key.generation
            if generation < current or (generation == session.generation and not session.initiator):
                continue  # the initiator of a session uses its key; the responder may only have loaded it
            in_use = generation == current
            if pair.held_cluster_keys.get(generation, 0) < (IN_USE if in_use else LOADED):
                messages += wire.encode_cluster_key(generation, in_use, cluster_key.secret)
        return messages

    def receive(self, pair: Pair, session: PeerSession, message: bytes, settled: bool) -> list[bytes]:
        """Handle one key message from the peer and return the replies.

        Malformed and forbidden messages are dropped and counted in `dropped`.

        settled: True to refuse cluster keys that are newer than the current one.
        """
        kind = message[0]
        if pair.removed is not None or (
            session.restricted and kind not in (wire.CLUSTER_KEY, wire.CLUSTER_KEY_ACK, wire.REMOVED)
        ):
            self.dropped.refused += 1
            return []
        try:
            if kind == wire.SENDER_KEY:
                return self._on_sender_key(pair, session, *wire.decode_sender_key(message))
            if kind == wire.SENDER_KEY_ACK:
                self._on_sender_key_ack(pair, session, wire.decode_sender_key_ack(message))
            elif kind == wire.CLUSTER_KEY:
                generation, in_use, total, offset, piece = wire.decode_cluster_key(message)
                if settled and generation > self.keyring.current.generation:
                    self.dropped.refused += 1
                    pair.reject(Rejection.CLUSTER_KEY, session.last_received)
                    return []
                return self._on_cluster_key(pair, session, generation, in_use, total, offset, piece)
            elif kind == wire.CLUSTER_KEY_ACK:
                generation, in_use = wire.decode_cluster_key_ack(message)
                self._record_cluster_key(pair, generation, in_use)
            elif kind == wire.REMOVED:
                self.events.append(RemovalNotice(pair.peer, *wire.decode_removed(message)))
            else:
                raise WireError(f"unknown key message kind {kind:#x}")
        except WireError:
            self.dropped.malformed += 1
        return []

    def has_confirmed_next_key(self, pair: Pair) -> bool:
        """Return True if the peer has confirmed this node's next sender key, or if there is no next key."""
        return self.own_keys.next is None or self.own_keys.next.key_id in pair.confirmed_keys

    def _on_sender_key(self, pair: Pair, session: PeerSession, key_id: int, floor: int, key: bytes) -> list[bytes]:
        if session.incarnation != pair.incarnation:
            self.dropped.refused += 1
            return []
        if self.peer_keys.is_outdated(pair.peer, key_id, session.incarnation):
            self.dropped.replayed += 1
            return []
        new = key_id not in self.peer_keys.table
        if not self.peer_keys.install(pair.peer, key_id, key, floor, session.incarnation):
            raise WireError(f"invalid sender key {key_id:#x} from node {pair.peer}")
        pair.has_sender_key = True
        if new:
            self.events.append(SenderKeyExchanged(pair.peer))
        return [wire.encode_sender_key_ack(key_id)]

    def _on_sender_key_ack(self, pair: Pair, session: PeerSession, key_id: int) -> None:
        if session.incarnation == pair.incarnation and any(key.key_id == key_id for key in self.own_keys.distributed()):
            pair.confirmed_keys.add(key_id)
            if key_id != pair.newest_confirmed:
                pair.newest_confirmed = key_id
                self.events.append(SenderKeyExchanged(pair.peer))

    def _on_cluster_key(
        self, pair: Pair, session: PeerSession, generation: int, in_use: bool, total: int, offset: int, piece: bytes
    ) -> list[bytes]:
        """Store a piece of a cluster key. Once the key is complete, add it to the keyring and acknowledge it."""
        if pair.partial_cluster_key is None or pair.partial_cluster_key[:2] != (generation, total):
            pair.partial_cluster_key = (generation, total, {})
        pieces = pair.partial_cluster_key[2]
        pieces[offset] = piece
        if sum(len(part) for part in pieces.values()) < total:
            return []
        pair.partial_cluster_key = None
        secret = b"".join(pieces[at] for at in sorted(pieces))
        if self.keyring.merge_received(generation, secret, in_use):
            self._log.debug(
                f"security: received cluster key generation {generation} from node {pair.peer} "
                f"({'in use' if in_use else 'loaded'})"
            )
            self.events.append(ClusterKeyReceived(pair.peer, generation, in_use, secret))
        known = self.keyring.find(generation)
        if known is None or known.secret != secret:
            if in_use:
                pair.reject(Rejection.CLUSTER_KEY, session.last_received)
            return []
        self._record_cluster_key(pair, generation, in_use)
        return [wire.encode_cluster_key_ack(generation, self.keyring.current.generation >= generation)]

    def _record_cluster_key(self, pair: Pair, generation: int, in_use: bool) -> None:
        """Record that the peer has the cluster key of this generation.

        Generations that this node does not have are ignored, so that a peer cannot fill the memory.
        """
        if self.keyring.find(generation) is not None:
            state = IN_USE if in_use else LOADED
            pair.held_cluster_keys[generation] = max(pair.held_cluster_keys.get(generation, 0), state)
