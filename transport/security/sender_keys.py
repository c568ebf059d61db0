"""Manages sender keys, which let a node encrypt each ring datagram only once for all peers.

Each node has its own sender key and distributes it to all peers in the nodelist. A key consists of 32 random bytes and
a key_id. The upper 16 bits of the key_id are the node id, so no two nodes share a key_id. The lower 16 bits start at a
random number and increase by one with each key, so a receiver can distinguish older keys from newer ones. Keys are
never stored on disk; each process generates new ones.

    RING datagram   u8 1, u8 5, u16 0, u32 key_id, u64 counter | AES-256-GCM | tag 16
                    the 16 header bytes are associated data; the nonce is four zero bytes and the counter

The counter increases with each datagram, so a nonce is never reused with the same key.

A key is due for renewal after 120 s or 2^22 packets. The next key is sent to all peers. It is used once all reachable
nodes have confirmed it, but no later than 30 s after the renewal started. Receivers keep the previous key for 10 s
after the first packet with the new one. However, they drop it at once if it is known to a node that has been removed.
"""

from __future__ import annotations

import hmac
from typing import Final

from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from transport.core import Entropy
from transport.ids import NodeId
from transport.security.handshake import RING, TRAIN, VERSION
from transport.security.replay import ReplayWindow
from transport.security.sealed_trains import TAG, TrainCollector, make_train

RENEW_AFTER: Final = 120.0
RENEW_PACKETS: Final = 1 << 22
CONFIRM_LIMIT: Final = 30.0
"""Seconds after which a renewed key is used even if a reachable node has not confirmed it."""
REMOVAL_LIMIT: Final = 5.0
"""Replaces CONFIRM_LIMIT after a node has been removed, because the removed node holds the previous key."""
GRACE: Final = 10.0
MAX_KEYS: Final = 4
"""The maximum number of keys kept for one sender: the previous, current and next keys, and a spare."""

_ZERO4 = bytes(4)


class SenderKey:
    """A sender key of this node.

    fresh_after: a time in seconds. The key must not be sent over sessions that were established before then.
    """

    __slots__ = ("_encrypt", "_prefix", "counter", "fresh_after", "key", "key_id")

    def __init__(self, key_id: int, key: bytes, fresh_after: float) -> None:
        self.key_id = key_id
        self.key = key
        self.counter = 0
        self.fresh_after = fresh_after
        self._prefix = bytes((VERSION, RING, 0, 0)) + key_id.to_bytes(4, "big")
        self._encrypt = AESGCM(key).encrypt

    def __repr__(self) -> str:
        return f"SenderKey({self.key_id:#x}, counter={self.counter})"

    def seal(self, plaintext: bytes) -> bytes:
        """Encrypt `plaintext` as a RING datagram, and increment the packet counter."""
        counter = self.counter.to_bytes(8, "big")
        self.counter += 1
        header = self._prefix + counter
        return header + self._encrypt(_ZERO4 + counter, plaintext, header)

    def seal_train(self, frame: bytes, size: int) -> bytes:
        """Encrypt `frame` and return it as concatenated TRAIN datagrams, each with a piece of up to `size` bytes.

        The packet counter is incremented once for the whole frame.
        """
        count = -(-(len(frame) + TAG) // size)
        counter = self.counter.to_bytes(8, "big")
        self.counter += 1
        header = bytes((VERSION, TRAIN, 0, count)) + self._prefix[4:] + counter
        return make_train(header, self._encrypt(_ZERO4 + counter, frame, header), size)


class OwnKeys:
    """Holds this node's current sender key, and the next one while it is being distributed."""

    __slots__ = ("_entropy", "_me", "_sequence", "current", "deadline", "next", "renew_at")

    def __init__(self, me: NodeId, entropy: Entropy, now: float) -> None:
        self._me = me
        self._entropy = entropy
        self._sequence = int.from_bytes(entropy(2), "big")
        self.current = self._make_key(fresh_after=float("-inf"))
        self.next: SenderKey | None = None
        self.renew_at = now + RENEW_AFTER
        self.deadline = float("inf")  # the latest time at which `next` becomes current

    def _make_key(self, fresh_after: float) -> SenderKey:
        self._sequence = (self._sequence + 1) & 0xFFFF
        return SenderKey((self._me << 16) | self._sequence, self._entropy(32), fresh_after)

    def distributed(self) -> list[SenderKey]:
        """Return the keys that peers must have, the current one first."""
        return [self.current] if self.next is None else [self.current, self.next]

    def is_renewal_due(self, now: float) -> bool:
        """Return True if the current sender key is due for renewal and no renewal is in progress."""
        return self.next is None and (now >= self.renew_at or self.current.counter >= RENEW_PACKETS)

    def start_renewal(self, now: float) -> None:
        """Create the next key."""
        self.next = self._make_key(fresh_after=float("-inf"))
        self.deadline = now + CONFIRM_LIMIT

    def start_renewal_after_removal(self, now: float) -> None:
        """Create the next sender key after a node has been removed, so that the removed node cannot know it.

        Any next key that was already being distributed is discarded.
        """
        self.next = self._make_key(fresh_after=now)
        self.deadline = now + REMOVAL_LIMIT

    def activate_next(self, now: float) -> None:
        """Make the next key the current one."""
        assert self.next is not None
        self.current, self.next = self.next, None
        self.renew_at = now + RENEW_AFTER
        self.deadline = float("inf")

    def replace_current(self, now: float) -> None:
        """Switch to a new sender key at once, because the old key's packet counter can no longer be trusted.

        The caller must have ended all sessions. The new key may be sent in any session established afterwards.
        """
        self.next = self._make_key(fresh_after=float("-inf"))
        self.activate_next(now)


class PeerKey:
    """A sender key of a peer, with its replay window.

    used:        True once the peer has sent a packet encrypted with this key.
    compromised: True if the key is known to a node that has since been removed from the cluster.
    """

    __slots__ = (
        "compromised",
        "decrypt",
        "expires",
        "incarnation",
        "key",
        "key_id",
        "sender",
        "trains",
        "used",
        "window",
    )

    def __init__(self, sender: NodeId, key_id: int, key: bytes, floor: int, incarnation: int) -> None:
        self.sender = sender
        self.key_id = key_id
        self.key = key
        self.incarnation = incarnation
        self.window = ReplayWindow(floor)
        self.trains = TrainCollector()
        self.used = False
        self.compromised = False
        self.expires = float("inf")
        self.decrypt = AESGCM(key).decrypt  # (nonce, sealed, header); raises cryptography's InvalidTag

    def __repr__(self) -> str:
        return f"PeerKey({self.key_id:#x}, sender={self.sender})"


class PeerKeys:
    """Stores the sender keys of all peers, indexed by key_id.

    At most MAX_KEYS keys are kept for each peer, and they all belong to the same process (incarnation) of that peer.
    """

    __slots__ = ("table",)

    def __init__(self) -> None:
        self.table: dict[int, PeerKey] = {}

    def keys_of(self, sender: NodeId) -> list[PeerKey]:
        return [key for key in self.table.values() if key.sender == sender]

    def is_outdated(self, sender: NodeId, key_id: int, incarnation: int) -> bool:
        """Return True if the key `key_id` is not installed and its sender already uses a newer key.

        Reinstalling such a key would reset its replay window, so replayed packets would be accepted.
        """
        mine = [key for key in self.keys_of(sender) if key.incarnation == incarnation]
        return key_id not in self.table and any(key.used and _is_newer(key.key_id, key_id) for key in mine)

    def install(self, sender: NodeId, key_id: int, key: bytes, floor: int, incarnation: int) -> bool:
        """Store a sender key received from `sender`. Return True on success.

        If the key is already stored, it keeps its replay window. Return False without changing anything in two cases:
        - `key_id` belongs to another node.
        - The same incarnation of the sender has already used `key_id` for a different key.
        """
        if key_id >> 16 != sender:
            return False
        self.forget(sender, except_incarnation=incarnation)
        known = self.table.get(key_id)
        if known is not None:
            return hmac.compare_digest(known.key, key)
        self.table[key_id] = PeerKey(sender, key_id, key, floor, incarnation)
        mine = self.keys_of(sender)
        while len(mine) > MAX_KEYS:
            # A faulty member may send ids that form a cycle. In that case, the first key installed is removed.
            oldest = next((k for k in mine if not any(_is_newer(k.key_id, other.key_id) for other in mine)), mine[0])
            mine.remove(oldest)
            del self.table[oldest.key_id]
        return True

    def on_first_use(self, key: PeerKey, now: float) -> float:
        """Record that a peer has started using `key`, and schedule its older keys to expire in GRACE seconds.

        Return the expiry time. Older keys that are compromised are dropped at once. Late packets that were encrypted
        with them are then lost, and the ring retransmits their messages.
        """
        key.used = True
        for other in self.keys_of(key.sender):
            if _is_newer(key.key_id, other.key_id):
                other.expires = min(other.expires, now + GRACE)
                if other.compromised:
                    del self.table[other.key_id]
        return now + GRACE

    def mark_compromised(self) -> None:
        """Mark all stored keys as compromised, because a node that knows them has been removed from the cluster.

        Each key is dropped as soon as its sender uses a newer one.
        """
        for key in list(self.table.values()):
            key.compromised = True
            if key.expires < float("inf"):
                del self.table[key.key_id]

    def forget(self, sender: NodeId, except_incarnation: int | None = None) -> None:
        """Drop all keys of a sender, except those of the incarnation `except_incarnation`."""
        for key in self.keys_of(sender):
            if key.incarnation != except_incarnation:
                del self.table[key.key_id]

    def expire(self, now: float) -> float:
        """Drop expired keys. Return the time at which the next one expires."""
        for key in [key for key in self.table.values() if now >= key.expires]:
            del self.table[key.key_id]
        return min((key.expires for key in self.table.values()), default=float("inf"))


def _is_newer(first: int, second: int) -> bool:
    """Return True if the sender created key id `first` after `second`. The numbers wrap at 2^16."""
    return 0 < (first - second) & 0xFFFF < 0x8000
