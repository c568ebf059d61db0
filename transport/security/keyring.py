"""Holds the cluster keys: up to two live ones, one of which is used for sending, and a few retired ones.

A cluster key consists of a secret and a generation. The secret is the content of the authkey file (32 to 4096 bytes).
The generation is a 64-bit number that only increases. The secret is never used directly. Instead, the handshake's
pre-shared key and MAC keys are derived from both parts with HKDF-SHA256 (RFC 5869), each with its own label.

The layer above rotates the key in three steps: `add` the new generation on all nodes, `use` it on all nodes, and `drop`
the old one.

    live       The key is accepted in handshakes, and its sessions may carry any traffic.
    retired    The key has been dropped. A node that was offline but is still in the nodelist can use it to establish a
               session, but only to fetch the current key. The four newest retired keys are kept.

Generation 0 is not a cluster key. It stands for a secret that two nodes derive from each other's identities in the
nodelist. A node that has been offline too long to have a retired key can use this secret in the same way.

Secrets never appear in repr() output.
"""

from __future__ import annotations

import hashlib
import hmac
from collections import deque
from dataclasses import dataclass, field

from transport.errors import BadArgument, Refused

MIN_SECRET = 32
MAX_SECRET = 4096
MAX_LIVE = 2
MAX_RETIRED = 4
MAX_ABANDONED = 16
MAX_GENERATION = (1 << 64) - 1
IDENTITY_GENERATION = 0
MAX_GENERATION_JUMP = 1 << 32
"""The largest accepted distance between the current generation and one received from a member.

It allows one rotation per second for a century. Without the limit, a member could use up all generations and make
further rotations impossible.
"""


def hkdf(secret: bytes, salt: bytes, info: bytes) -> bytes:
    """Return 32 bytes of HKDF-SHA256 (RFC 5869, one block of output)."""
    root = hmac.digest(salt, secret, "sha256")
    return hmac.digest(root, info + b"\x01", "sha256")


@dataclass(frozen=True, slots=True)
class ClusterKey:
    """One generation of the cluster key, with the keys derived from it. Equality compares generation and secret."""

    generation: int
    secret: bytes = field(repr=False)
    psk: bytes = field(repr=False, compare=False)
    mac_key: bytes = field(repr=False, compare=False)
    cookie_key: bytes = field(repr=False, compare=False)

    @classmethod
    def derive(cls, generation: int, secret: bytes) -> ClusterKey:
        """Derive the keys of one generation.

        Raises BadArgument for a secret outside 32..4096 bytes or a generation outside 0..2^64-1.
        """
        if not MIN_SECRET <= len(secret) <= MAX_SECRET:
            raise BadArgument(
                f"a cluster key must be {MIN_SECRET} to {MAX_SECRET} bytes long; this one has {len(secret)}"
            )
        if not 0 <= generation <= MAX_GENERATION:
            raise BadArgument(f"cluster key generation {generation} does not fit in 64 bits")
        salt = b"clusterd cluster key 1" + generation.to_bytes(8, "big")
        return cls(
            generation,
            secret,
            psk=hkdf(secret, salt, b"psk"),
            mac_key=hkdf(secret, salt, b"mac1"),
            cookie_key=hkdf(secret, salt, b"cookie"),
        )

    @property
    def fingerprint(self) -> str:
        """Eight hex digits that identify the key in status output and logs without revealing it."""
        return hashlib.sha256(b"clusterd fingerprint" + self.psk).hexdigest()[:8]


class Keyring:
    """Holds the cluster keys of one node.

    Invariants between calls: the current key is live; at most 2 keys are live and 4 retired.
    """

    __slots__ = ("_abandoned", "_current", "_live", "_retired")

    def __init__(self, generation: int, secret: bytes) -> None:
        """Create a keyring with a single key, which becomes the current one.

        Raises BadArgument if the secret or the generation is out of range (see ClusterKey.derive).
        """
        self._current = ClusterKey.derive(generation, secret)
        self._live: dict[int, ClusterKey] = {generation: self._current}
        self._retired: dict[int, ClusterKey] = {}
        self._abandoned: deque[tuple[int, str]] = deque(maxlen=MAX_ABANDONED)  # generation and fingerprint

    def __repr__(self) -> str:
        return (
            f"Keyring(current={self._current.generation}, live={sorted(self._live)}, retired={sorted(self._retired)})"
        )

    @property
    def current(self) -> ClusterKey:
        """The key used for this node's own handshakes."""
        return self._current

    def live(self) -> list[ClusterKey]:
        """Return the live keys, oldest generation first."""
        return [self._live[generation] for generation in sorted(self._live)]

    def retired(self) -> list[ClusterKey]:
        """Return the retired keys, oldest generation first.

        A node that was offline but is still in the nodelist can use one of them to fetch the current key.
        """
        return [self._retired[generation] for generation in sorted(self._retired)]

    def is_live(self, generation: int) -> bool:
        return generation in self._live

    def was_abandoned(self, generation: int, fingerprint: str) -> bool:
        """Return True if this key was dropped before it was ever used. Only the last 16 such keys are recorded."""
        return (generation, fingerprint) in self._abandoned

    def find(self, generation: int) -> ClusterKey | None:
        """Return the live or retired key of a generation, or None."""
        return self._live.get(generation) or self._retired.get(generation)

    def add(self, generation: int, secret: bytes) -> None:
        """Add a new generation of the cluster key as a live key. Adding the same key again has no effect.

        Raises Refused in these cases:
        - Two keys are already live.
        - The generation already exists with a different secret.
        - The generation is lower than the current one.

        Raises BadArgument if the secret or the generation is out of range (see ClusterKey.derive).
        """
        key = ClusterKey.derive(generation, secret)
        known = self.find(generation)
        if known is not None:
            if not hmac.compare_digest(known.secret, secret):
                raise Refused(f"cluster key generation {generation} already exists with a different secret")
            return
        if generation < self._current.generation:
            raise Refused(f"cluster key generation {generation} is older than the current {self._current.generation}")
        if len(self._live) >= MAX_LIVE:
            raise Refused(f"cluster keys {sorted(self._live)} are already live: finish or undo their rotation first")
        self._live[generation] = key

    def use(self, generation: int) -> None:
        """Make a live generation the current one. Raises Refused if `generation` is not live."""
        if generation not in self._live:
            raise Refused(f"cluster key generation {generation} is not live")
        self._current = self._live[generation]

    def drop(self, generation: int) -> None:
        """Remove a live key. Raises Refused if `generation` is the current key or is not live.

        A key older than the current one is retired. A newer key is recorded as abandoned. That record prevents the key
        from being added again by a member that has not dropped it yet.
        """
        if generation == self._current.generation:
            raise Refused(f"cluster key generation {generation} is in use")
        key = self._live.pop(generation, None)
        if key is None:
            raise Refused(f"cluster key generation {generation} is not live")
        if generation < self._current.generation:
            self.retire(generation, key.secret)
        else:
            self._abandoned.append((generation, key.fingerprint))

    def retire(self, generation: int, secret: bytes) -> None:
        """Store an old key as retired, so that nodes that were offline can still connect with it.

        This is also called at startup for each saved retired key. If there are more than 4 retired keys, the oldest is
        deleted. Raises Refused if the generation is live.
        """
        if generation in self._live:
            raise Refused(f"cluster key generation {generation} is live")
        self._retired[generation] = ClusterKey.derive(generation, secret)
        while len(self._retired) > MAX_RETIRED:
            del self._retired[min(self._retired)]

    def merge_received(self, generation: int, secret: bytes, in_use: bool) -> bool:
        """Add a cluster key received from a member. Return True if the keyring changed. Never raises.

        in_use: True if the member already sends with this key.

        The key is ignored if its size is invalid, or if its generation is outdated or implausibly high.

        If the member uses the key and it is newer than the current one, this node switches to it. Keys up to that
        generation that were added but never used are dropped, because their rotations were abandoned. If too many live
        keys remain, the previous current key is retired.

        In all other cases, the key is stored but not used yet. It is not stored if:
        - its generation is already known;
        - its rotation was abandoned; or
        - this node is still waiting to use another new key. The member then sends the key again later.
        """
        if not 0 <= generation - self._current.generation <= MAX_GENERATION_JUMP:
            return False
        try:
            key = ClusterKey.derive(generation, secret)
        except BadArgument:
            return False
        known = self.find(generation)
        newer = generation > self._current.generation
        news = known is None or (newer and not hmac.compare_digest(known.secret, secret))
        if in_use and newer:
            for other in [g for g in self._live if self._current.generation < g <= generation]:
                if other != generation or news:
                    self.drop(other)
            previous = self._current.generation
            self._live[generation] = key
            self.use(generation)
            if len(self._live) > MAX_LIVE:
                self.drop(previous)
            return True
        if not news or known is not None or self.was_abandoned(generation, key.fingerprint):
            return False
        if any(other > self._current.generation for other in self._live):
            return False  # until the next vote on a rotation, which decides between the two keys
        for other in [g for g in self._live if g != self._current.generation]:  # at most one
            self.drop(other)
        self._live[generation] = key
        return True
