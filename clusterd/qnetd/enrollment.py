"""Decides which clusters may use the arbiter, and with which key.

All nodes of a cluster share one key. When a node is removed, the others enroll a new key, whose first use revokes the
previous one. A one-time token lets a new cluster enroll its first key.

`clusterctl arbiter setup` first requests a provisional key, which the arbiter keeps only in memory. Nodes with that key
are treated as a separate cluster for voting. Once voting works, the command confirms the key. That uses up the token
and revokes older keys.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from clusterd.auth import tokens

MAX_NAME = 64
"""The maximum length of a cluster's name in bytes, so that it fits into a certificate (RFC 5280) and a file name."""
MAX_TOKENS = 100
PROVISIONAL_TIME = 300.0
"""Seconds after which a provisional key becomes invalid. A setup takes less, including its rollback."""
_MAX_NEW_KEYS = 8
"""Maximum number of new keys that wait for their first use. Each interrupted enrollment leaves one."""


@dataclass(frozen=True, slots=True)
class EnrolledCluster:
    """A cluster that may use the arbiter, with the digests of its keys.

    since:    Unix time of the first enrollment.
    key:      the key in use; "" until a node has connected.
    new_keys: enrolled keys that no node has used yet, oldest first.
    """

    since: float
    key: str = ""
    new_keys: tuple[str, ...] = ()

    def with_new_key(self, key: str) -> EnrolledCluster:
        if key == self.key:
            return self
        others = [one for one in self.new_keys if one != key]
        return replace(self, new_keys=(*others, key)[-_MAX_NEW_KEYS:])

    def encode(self) -> bytes:
        return json.dumps({"since": self.since, "key": self.key, "new_keys": self.new_keys}).encode()

    @classmethod
    def decode(cls, data: bytes) -> EnrolledCluster:
        """Decode the content of a cluster's file, whose checksum has already been verified."""
        fields: Any = json.loads(data)
        return cls(float(fields["since"]), str(fields["key"]), tuple(map(str, fields["new_keys"])))


@dataclass(frozen=True, slots=True)
class ProvisionalKey:
    """The digest of a key that is not confirmed yet, and the token that was used to enroll it."""

    key: str
    token: str = field(repr=False)


@dataclass(slots=True)
class Tokens:
    """The unused enrollment tokens, stored as a map from each token's digest to its expiry in Unix time."""

    expiry: dict[str, float] = field(default_factory=dict)

    def add(self, token: str, expires: float, now: float) -> None:
        """Add a token. If there are then more than MAX_TOKENS, drop the one that expires first."""
        valid = {digest: until for digest, until in self.expiry.items() if until > now}
        valid[tokens.token_digest(token)] = expires
        self.expiry = dict(sorted(valid.items(), key=lambda one: one[1])[-MAX_TOKENS:])

    def accepts(self, token: str, now: float) -> bool:
        """Return True if the token is known and has not expired.

        A token is also rejected if it expires more than 2 * MAX_TTL from now, which means that the clock was set back.
        """
        return now < self.expiry.get(tokens.token_digest(token), 0.0) <= now + 2 * tokens.MAX_TTL

    def remove(self, token: str) -> None:
        self.expiry.pop(tokens.token_digest(token), None)

    def encode(self) -> bytes:
        return json.dumps(self.expiry).encode()

    @classmethod
    def decode(cls, data: bytes) -> Tokens:
        """Decode the content of the tokens file, whose checksum has already been verified."""
        fields: Mapping[str, Any] = json.loads(data)
        return cls({str(digest): float(until) for digest, until in fields.items()})
