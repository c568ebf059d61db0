"""Implements the handshake Noise_KKpsk0_25519_AESGCM_SHA256.

It proves both identities and possession of the cluster key.

Source: Perrin, "The Noise Protocol Framework", revision 34, 2018 (sections 5, 7.5 and 9: KK with psk0).

    -> s                 both static public keys are known beforehand (from the nodelist)
    <- s
    -> psk, e, es, ss    the first write_message / read_message
    <- e, ee, se         the second; afterwards, split() returns the two transport keys

The caller supplies the ephemeral private key and must never use the same one twice. A nonce consists of four zero bytes
and a 64-bit big-endian counter, as Noise defines for AES-GCM. Session datagrams use the same form.

Key bytes are never logged, and no repr contains them.
"""

from __future__ import annotations

import hashlib
import hmac

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from transport.errors import WireError

PROTOCOL_NAME = b"Noise_KKpsk0_25519_AESGCM_SHA256"
KEY_SIZE = 32
TAG_SIZE = 16


def public_key(private: bytes) -> bytes:
    """Return the X25519 public key for a private key. Both are 32 bytes long; any other size raises ValueError."""
    return X25519PrivateKey.from_private_bytes(private).public_key().public_bytes_raw()


def shared_secret(private: X25519PrivateKey, public: bytes) -> bytes:
    """Return the Diffie-Hellman secret of two keys.

    Raises WireError for a public key of the wrong size or of low order, which would give an all-zero secret.
    """
    try:
        return private.exchange(X25519PublicKey.from_public_bytes(public))
    except ValueError as error:
        raise WireError("invalid X25519 public key") from error


def hkdf2(chaining_key: bytes, material: bytes) -> tuple[bytes, bytes]:
    """Return the two 32-byte outputs of Noise's HKDF (section 4.3)."""
    secret = hmac.digest(chaining_key, material, "sha256")
    first = hmac.digest(secret, b"\x01", "sha256")
    return first, hmac.digest(secret, first + b"\x02", "sha256")


def hkdf3(chaining_key: bytes, material: bytes) -> tuple[bytes, bytes, bytes]:
    """Return the three 32-byte outputs of Noise's HKDF."""
    secret = hmac.digest(chaining_key, material, "sha256")
    first = hmac.digest(secret, b"\x01", "sha256")
    second = hmac.digest(secret, first + b"\x02", "sha256")
    return first, second, hmac.digest(secret, second + b"\x03", "sha256")


class Handshake:
    """One side of a handshake. Each message is written or read exactly once, in the order of the pattern.

    initiator:      True for the side that writes the first message.
    prologue:       data that both sides must agree on; it is not sent.
    psk:            32 bytes that both sides hold, derived from the cluster key.
    static:         this node's X25519 identity.
    remote_static:  the peer's public identity, 32 bytes.
    ephemeral:      32 fresh random bytes.
    static_shared:  the Diffie-Hellman secret of the two identities, or None if the caller has not cached it. It never
                    changes for a pair of nodes, and caching it saves a quarter of a handshake's cost.
    """

    __slots__ = (
        "_cipher",
        "_ck",
        "_ephemeral",
        "_hash",
        "_initiator",
        "_nonce",
        "_psk",
        "_remote_ephemeral",
        "_remote_static",
        "_static",
        "_static_shared",
    )

    def __init__(
        self,
        initiator: bool,
        prologue: bytes,
        psk: bytes,
        static: X25519PrivateKey,
        remote_static: bytes,
        ephemeral: bytes,
        static_shared: bytes | None = None,
    ) -> None:
        self._initiator = initiator
        self._psk = psk
        self._static = static
        self._remote_static = remote_static
        self._ephemeral = X25519PrivateKey.from_private_bytes(ephemeral)
        self._static_shared = static_shared
        self._remote_ephemeral = b""
        self._cipher: AESGCM | None = None
        self._nonce = 0
        self._hash = PROTOCOL_NAME  # exactly 32 bytes, so it is used without hashing (section 5.2)
        self._ck = PROTOCOL_NAME
        own = static.public_key().public_bytes_raw()
        self._mix_hash(prologue)
        for key in (own, remote_static) if initiator else (remote_static, own):
            self._mix_hash(key)

    @property
    def hash(self) -> bytes:
        """The hash of the handshake so far. It is the same on both sides once both messages have been read."""
        return self._hash

    def write_message(self, payload: bytes) -> bytes:
        """Return this side's handshake message.

        It consists of an ephemeral public key (32 bytes) and the encrypted payload. Encryption adds 16 bytes.
        """
        public = self._ephemeral.public_key().public_bytes_raw()
        if self._initiator:
            self._mix_psk()
            self._mix_ephemeral(public)
            self._mix_key(shared_secret(self._ephemeral, self._remote_static))  # es
            self._mix_key(self._both_static())  # ss
        else:
            self._mix_ephemeral(public)
            self._mix_key(shared_secret(self._ephemeral, self._remote_ephemeral))  # ee
            self._mix_key(shared_secret(self._ephemeral, self._remote_static))  # se
        return public + self._seal(payload)

    def read_message(self, message: bytes) -> bytes:
        """Return the payload of the peer's message.

        Raises WireError if the message is not authentic. The handshake cannot continue after that.
        """
        if len(message) < KEY_SIZE + TAG_SIZE:
            raise WireError(f"invalid handshake message: {len(message)} bytes")
        public = message[:KEY_SIZE]
        self._remote_ephemeral = public
        if self._initiator:
            self._mix_ephemeral(public)
            self._mix_key(shared_secret(self._ephemeral, public))  # ee
            self._mix_key(shared_secret(self._static, public))  # se
        else:
            self._mix_psk()
            self._mix_ephemeral(public)
            self._mix_key(shared_secret(self._static, public))  # es
            self._mix_key(self._both_static())  # ss
        return self._open(message[KEY_SIZE:])

    def split(self) -> tuple[bytes, bytes]:
        """Return (key to send with, key to receive with). Call this after the second message."""
        first, second = hkdf2(self._ck, b"")
        return (first, second) if self._initiator else (second, first)

    def _both_static(self) -> bytes:
        if self._static_shared is None:
            self._static_shared = shared_secret(self._static, self._remote_static)
        return self._static_shared

    def _mix_hash(self, data: bytes) -> None:
        self._hash = hashlib.sha256(self._hash + data).digest()

    def _mix_key(self, material: bytes) -> None:
        self._ck, key = hkdf2(self._ck, material)
        self._cipher = AESGCM(key)
        self._nonce = 0

    def _mix_psk(self) -> None:
        self._ck, mixed, key = hkdf3(self._ck, self._psk)
        self._mix_hash(mixed)
        self._cipher = AESGCM(key)
        self._nonce = 0

    def _mix_ephemeral(self, public: bytes) -> None:
        """Mix an ephemeral key into the hash and, as psk handshakes require, into the chaining key (section 9.2)."""
        self._mix_hash(public)
        self._mix_key(public)

    def _seal(self, payload: bytes) -> bytes:
        assert self._cipher is not None
        sealed = self._cipher.encrypt(self._nonce.to_bytes(12, "big"), payload, self._hash)
        self._nonce += 1
        self._mix_hash(sealed)
        return sealed

    def _open(self, sealed: bytes) -> bytes:
        assert self._cipher is not None
        try:
            payload = self._cipher.decrypt(self._nonce.to_bytes(12, "big"), sealed, self._hash)
        except InvalidTag as error:
            raise WireError("handshake message authentication failed") from error
        self._nonce += 1
        self._mix_hash(sealed)
        return payload
