"""Manages sender keys. Each node seals a ring datagram only once, with its own key, which all listed peers have.

A key is 32 random bytes and a key_id. The upper 16 bits of the key_id are the node id, so no two nodes share a key_id.
The lower 16 bits start at a random number and increase by one with each key, so a receiver can tell older keys from
newer ones. Each incarnation generates new keys, which are never stored on disk.

    RING datagram   u8 1, u8 5, u16 0, u32 key_id, u64 counter | AES-256-GCM | tag 16
                    the 16 header bytes are associated data; the nonce is four zero bytes and the counter

A key is due for renewal after 120 s or 2^22 packets. The next key is sent to all peers. It is used once all reachable
nodes have confirmed it, but no later than 30 s after the renewal started. Receivers keep the previous key for 10 s
after the first packet under the new one. If a node that has been removed in the meantime holds the previous key,
receivers drop that key at once. The counter increases with each datagram, so no two datagrams are sealed with the same
key and counter.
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

    fresh_after: the key is sent only in sessions established at or after this time (seconds).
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
        """Return a RING datagram and advance the counter."""
        counter = self.counter.to_bytes(8, "big")
        self.counter += 1
        header = self._prefix + counter
        return header + self._encrypt(_ZERO4 + counter, plaintext, header)

    def seal_train(self, frame: bytes, size: int) -> bytes:
        """Return consecutive TRAIN datagrams with pieces of `size` bytes, and advance the counter by one."""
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
        """Return True if a renewal should start."""
        return self.next is None and (now >= self.renew_at or self.current.counter >= RENEW_PACKETS)

    def start_renewal(self, now: float) -> None:
        """Create the next key."""
        self.next = self._make_key(fresh_after=float("-inf"))
        self.deadline = now + CONFIRM_LIMIT

    def start_renewal_after_removal(self, now: float) -> None:
        """Create a new key that the removed node has never had. It replaces any next key that is not in use yet."""
        self.next = self._make_key(fresh_after=now)
        self.deadline = now + REMOVAL_LIMIT

    def activate_next(self, now: float) -> None:
        """Make the next key the current one."""
        assert self.next is not None
        self.current, self.next = self.next, None
        self.renew_at = now + RENEW_AFTER
        self.deadline = float("inf")

    def replace_current(self, now: float) -> None:
        """Use a new key from the next packet on, because the old key's counter can no longer be trusted.

        All sessions must have ended, so the key may be sent in every later one.
        """
        self.next = self._make_key(fresh_after=float("-inf"))
        self.activate_next(now)


class PeerKey:
    """A sender key of a peer, with its replay window.

    used:        the peer has sent a packet sealed with this key.
    compromised: a node that has since been removed holds it too.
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
    """Stores the sender keys of all peers by key_id. A sender has at most MAX_KEYS, all from one incarnation."""

    __slots__ = ("table",)

    def __init__(self) -> None:
        self.table: dict[int, PeerKey] = {}

    def keys_of(self, sender: NodeId) -> list[PeerKey]:
        return [key for key in self.table.values() if key.sender == sender]

    def is_outdated(self, sender: NodeId, key_id: int, incarnation: int) -> bool:
        """Return True if `key_id` arrived late: it is not installed, and the sender's process uses a later key.

        Installing such a key again would give it an empty replay window, and replayed packets would be accepted.
        """
        mine = [key for key in self.keys_of(sender) if key.incarnation == incarnation]
        return key_id not in self.table and any(key.used and _is_newer(key.key_id, key_id) for key in mine)

    def install(self, sender: NodeId, key_id: int, key: bytes, floor: int, incarnation: int) -> bool:
        """Store a key received from `sender`. Return True if the key is installed.

        A key that was installed before keeps its replay window. Return False and change nothing if the id does not
        belong to the sender or already names a different key of the same incarnation.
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
        """Handle the sender's switch to `key`: its older keys expire after GRACE seconds. Return the expiry time.

        Compromised keys are dropped at once. The ring resends packets that were sealed with them and arrive late.
        """
        key.used = True
        for other in self.keys_of(key.sender):
            if _is_newer(key.key_id, other.key_id):
                other.expires = min(other.expires, now + GRACE)
                if other.compromised:
                    del self.table[other.key_id]
        return now + GRACE

    def mark_compromised(self) -> None:
        """Mark all keys as known to a node that was just removed. Each is dropped once its sender uses a later one."""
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
