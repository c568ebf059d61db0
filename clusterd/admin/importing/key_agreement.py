"""Lets the nodes of a cluster without a key agree on one over an untrusted network.

Each node sends a new X25519 public key to all others. The node with the lowest id generates the cluster key, and sends
it to each other node, encrypted for that node. The messages are not authenticated. Each node therefore shows a
fingerprint of the cluster key and all public keys, and the operator compares the fingerprints. They differ if an
attacker has replaced a public key or the cluster key.

A message consists of OFFER, the sender's id as u16 and its public key. The node with the lowest id appends the
encrypted cluster key.
"""

from __future__ import annotations

import contextlib
import hashlib
from collections.abc import Collection

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey
from cryptography.hazmat.primitives.ciphers.aead import ChaCha20Poly1305

from clusterd.config import authkey
from transport.ids import NodeId

OFFER = b"clusterd import key 1\0"
_NONCE = bytes(12)  # each cipher encrypts only one text
_FINGERPRINT = 16
"""Bytes. An attacker can influence what each node sees, so it must be too expensive to find two equal ones.
That takes 2^64 attempts while the commands wait, but only if the operator compares all digits."""


class KeyAgreement:
    """One node's state in the key agreement. The state no longer changes once the agreement is complete.

    others:   the other nodes' ids.
    private:  32 random bytes.
    proposal: a random key, which becomes the cluster key if this node has the lowest id.
    """

    def __init__(self, me: NodeId, others: Collection[NodeId], private: bytes, proposal: bytes) -> None:
        self._me, self._others, self._first = me, sorted(others), min([me, *others])
        self._private = X25519PrivateKey.from_private_bytes(private)
        self._publics = {me: authkey.public_half(private)}
        self._key = proposal if me == self._first else b""

    def missing(self) -> list[NodeId]:
        """Return the nodes from which this one still needs a message."""
        return [node for node in self._others if node not in self._publics or (node == self._first and not self._key)]

    def result(self) -> tuple[bytes, str]:
        """Return the cluster key and the fingerprint. Call this only when `missing` returns no nodes."""
        assert not self.missing()
        publics = b"".join(public for _, public in sorted(self._publics.items()))
        return self._key, hashlib.sha256(OFFER + publics + self._key).digest()[:_FINGERPRINT].hex(" ", 2)

    def encode(self, receiver: NodeId) -> bytes:
        """Return this node's message for another node.

        The cluster key is sent only once all public keys are final, so that the fingerprint covers every recipient.
        """
        message = OFFER + self._me.to_bytes(2) + self._publics[self._me]
        if self._me == self._first and not self.missing():
            message += self._cipher(self._publics[receiver]).encrypt(_NONCE, self._key, None)
        return message

    def receive(self, data: bytes) -> None:
        """Record another node's message. Ignore invalid ones."""
        body = data.removeprefix(OFFER)
        sender, public, sealed = int.from_bytes(body[:2]), body[2:34], body[34:]
        if not data.startswith(OFFER) or sender not in self._others or not self.missing():
            return
        with contextlib.suppress(ValueError, InvalidTag):
            cipher = self._cipher(public)
            if sender == self._first:
                key = cipher.decrypt(_NONCE, sealed, None)
                if len(key) != authkey.NEW_KEY:
                    return
                self._publics[sender], self._key = public, key
            else:
                self._publics[sender] = public

    def _cipher(self, public: bytes) -> ChaCha20Poly1305:
        """Return the cipher between this node and another one. Raises ValueError if the public key is invalid."""
        shared = self._private.exchange(X25519PublicKey.from_public_bytes(public))
        both = b"".join(sorted((public, self._publics[self._me])))
        return ChaCha20Poly1305(hashlib.sha256(OFFER + shared + both).digest())
