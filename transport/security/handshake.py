"""Encodes the three handshake datagrams and limits the work that unauthenticated senders can cause.

    HANDSHAKE_INIT       112 bytes   the request ("init"): first Noise message with (incarnation, stamp); mac1, mac2
    HANDSHAKE_RESPONSE    84 bytes   second Noise message with (incarnation); mac1
    COOKIE                56 bytes   an encrypted cookie for the address that sent the init

The incarnation identifies the sending process, and the stamp is a counter that increases with each init.
docs/internals/security-protocol.md contains the byte layouts. No reply is larger than the datagram it answers.

mac1 is a keyed hash. Its key is derived from the cluster key and the *receiver's* identity, so only a holder of the
cluster key can compute mac1. Rejecting a junk datagram therefore takes only a hash, not an elliptic curve operation.

A replayed init does cost one curve operation. Its old stamp then identifies it as a replay, so it is counted and not
answered. This check works only if the receiver already knows the sending process.

Above `RATE_WITHOUT_COOKIE` handshakes per second, an init must also carry mac2. This hash is computed with a cookie
that was sent to the source address. It proves that the sender receives packets at that address. Each verified address
has its own rate limit. WireGuard uses the same scheme (Donenfeld 2017, section 5.4.7).
"""

from __future__ import annotations

import hmac
import struct
from dataclasses import dataclass, field
from enum import Enum

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from transport.core import Entropy
from transport.errors import WireError
from transport.ids import NodeId
from transport.security.keyring import ClusterKey
from transport.token_bucket import TokenBucket

Address = tuple[str, int]
"""IP address as text (IPv6 without scope unless link-local), and port."""

VERSION = 1
HANDSHAKE_INIT = 1
HANDSHAKE_RESPONSE = 2
COOKIE = 3
SESSION = 4
RING = 5
TRAIN = 6

MAC_SIZE = 16
NO_MAC = bytes(MAC_SIZE)

_INIT = struct.Struct("!BBHIQ")  # version, type, sender, sender_index, generation
_RESPONSE = struct.Struct("!BBHII")  # version, type, sender, sender_index, receiver_index
_COOKIE = struct.Struct("!BBHI")  # version, type, sender, receiver_index
_INIT_PAYLOAD = struct.Struct("!QQ")  # incarnation, stamp
_RESPONSE_PAYLOAD = struct.Struct("!Q")

_INIT_NOISE = _INIT.size + 32 + _INIT_PAYLOAD.size + 16  # 80: end of the Noise message, start of mac1
_RESPONSE_NOISE = _RESPONSE.size + 32 + _RESPONSE_PAYLOAD.size + 16  # 68
INIT_SIZE = _INIT_NOISE + 2 * MAC_SIZE
RESPONSE_SIZE = _RESPONSE_NOISE + MAC_SIZE
COOKIE_SIZE = _COOKIE.size + 16 + MAC_SIZE + 16
assert INIT_SIZE >= RESPONSE_SIZE and INIT_SIZE >= COOKIE_SIZE

RATE_WITHOUT_COOKIE = 64.0
"""The maximum sustained rate, in handshakes per second, without a cookie. Each takes about 0.3 ms of CPU time."""
BURST_WITHOUT_COOKIE = 128.0
RATE_PER_ADDRESS = 10.0
"""The maximum sustained rate, in handshakes per second, from one address with a valid cookie."""
BURST_PER_ADDRESS = 20.0
RATE_WITH_COOKIE = 256.0
"""The maximum sustained rate, in handshakes per second, with a valid cookie, for all addresses together."""
MAX_SOURCES = 256
COOKIE_LIFE = 120.0
"""The secret from which cookies are derived is replaced after this many seconds."""


def prologue(generation: int, initiator: NodeId, responder: NodeId) -> bytes:
    """Return the Noise prologue, which must be identical on both sides of a handshake.

    It contains the protocol version, the key generation, and the node ids of the initiator and the responder.
    """
    return b"clusterd handshake" + struct.pack("!BQHH", VERSION, generation, initiator, responder)


def encode_init_payload(incarnation: int, stamp: int) -> bytes:
    """Encode the payload of a handshake request (HANDSHAKE_INIT).

    incarnation: identifies the sending process.
    stamp:       a counter that increases with each request from this node, even across restarts.
    """
    return _INIT_PAYLOAD.pack(incarnation, stamp)


def decode_init_payload(payload: bytes) -> tuple[int, int]:
    """Decode the payload of a handshake request into (incarnation, stamp). Raises WireError if its size is wrong."""
    if len(payload) != _INIT_PAYLOAD.size:
        raise WireError(f"invalid handshake payload: {len(payload)} bytes")
    incarnation, stamp = _INIT_PAYLOAD.unpack(payload)
    return incarnation, stamp


def encode_response_payload(incarnation: int) -> bytes:
    return _RESPONSE_PAYLOAD.pack(incarnation)


def decode_response_payload(payload: bytes) -> int:
    """Return the sender's incarnation from a handshake response payload. Raises WireError if its size is wrong."""
    if len(payload) != _RESPONSE_PAYLOAD.size:
        raise WireError(f"invalid handshake payload: {len(payload)} bytes")
    incarnation: int = _RESPONSE_PAYLOAD.unpack(payload)[0]
    return incarnation


def _mac(key: bytes, data: bytes) -> bytes:
    return hmac.digest(key, data, "sha256")[:MAC_SIZE]


@dataclass(slots=True)
class Init:
    """A decoded HANDSHAKE_INIT, the first message of a handshake. Its fields are not authenticated yet."""

    sender: NodeId
    sender_index: int
    generation: int
    noise: bytes
    mac1: bytes
    mac2: bytes
    covered1: bytes = field(repr=False)  # the bytes mac1 covers
    covered2: bytes = field(repr=False)  # the bytes mac2 covers

    @classmethod
    def decode(cls, data: bytes) -> Init:
        """Decode a handshake request. Raises WireError if its size is wrong.

        The caller must already have checked the version and type fields.
        """
        if len(data) != INIT_SIZE:
            raise WireError(f"invalid handshake init: {len(data)} bytes")
        _, _, sender, index, generation = _INIT.unpack_from(data)
        end = _INIT_NOISE + MAC_SIZE
        return cls(
            sender,
            index,
            generation,
            noise=data[_INIT.size : _INIT_NOISE],
            mac1=data[_INIT_NOISE:end],
            mac2=data[end:],
            covered1=data[:_INIT_NOISE],
            covered2=data[:end],
        )

    def has_valid_mac1(self, key: ClusterKey, identity: bytes) -> bool:
        """Return True if mac1 proves that the sender has the cluster key `key` and addressed the node `identity`."""
        expected = _mac(_mac(key.mac_key, identity), self.covered1)
        return hmac.compare_digest(expected, self.mac1)


def encode_init(
    sender: NodeId, index: int, key: ClusterKey, noise: bytes, receiver_identity: bytes, cookie: bytes | None
) -> bytes:
    """Encode a HANDSHAKE_INIT.

    cookie: the last cookie received on this path, or None.
    """
    data = _INIT.pack(VERSION, HANDSHAKE_INIT, sender, index, key.generation) + noise
    data += _mac(_mac(key.mac_key, receiver_identity), data)
    return data + (_mac(cookie, data) if cookie is not None else NO_MAC)


@dataclass(slots=True)
class Response:
    """A decoded HANDSHAKE_RESPONSE. Nothing in it is authenticated yet."""

    sender: NodeId
    sender_index: int
    receiver_index: int
    noise: bytes
    mac1: bytes
    covered1: bytes = field(repr=False)

    @classmethod
    def decode(cls, data: bytes) -> Response:
        """Decode a response. Raises WireError if the size is wrong."""
        if len(data) != RESPONSE_SIZE:
            raise WireError(f"invalid handshake response: {len(data)} bytes")
        _, _, sender, sender_index, receiver_index = _RESPONSE.unpack_from(data)
        return cls(
            sender,
            sender_index,
            receiver_index,
            noise=data[_RESPONSE.size : _RESPONSE_NOISE],
            mac1=data[_RESPONSE_NOISE:],
            covered1=data[:_RESPONSE_NOISE],
        )

    def has_valid_mac1(self, key: ClusterKey, identity: bytes) -> bool:
        """Return True if mac1 is valid (see Init.has_valid_mac1).

        This check rejects a forged response with only a hash computation, and leaves the pending handshake intact.
        """
        return hmac.compare_digest(_mac(_mac(key.mac_key, identity), self.covered1), self.mac1)


def encode_response(
    sender: NodeId, index: int, receiver_index: int, key: ClusterKey, noise: bytes, receiver_identity: bytes
) -> bytes:
    """Encode a HANDSHAKE_RESPONSE. `receiver_index` identifies the request that it answers."""
    data = _RESPONSE.pack(VERSION, HANDSHAKE_RESPONSE, sender, index, receiver_index) + noise
    return data + _mac(_mac(key.mac_key, receiver_identity), data)


def encode_cookie(sender: NodeId, identity: bytes, key: ClusterKey, init: Init, cookie: bytes, nonce: bytes) -> bytes:
    """Encode a COOKIE datagram in reply to the handshake request `init`.

    identity: the public identity of this node.
    nonce:    16 random bytes, from which a single-use encryption key is derived.
    """
    head = _COOKIE.pack(VERSION, COOKIE, sender, init.sender_index)
    once = hmac.digest(_mac(key.cookie_key, identity), nonce, "sha256")
    return head + nonce + AESGCM(once).encrypt(bytes(12), cookie, head + init.mac1)


def decode_cookie_index(data: bytes) -> int:
    """Return the index of the handshake request that a COOKIE datagram answers.

    Raises WireError if the datagram has the wrong size.
    """
    if len(data) != COOKIE_SIZE:
        raise WireError(f"invalid cookie: {len(data)} bytes")
    index: int = _COOKIE.unpack_from(data)[3]
    return index


def open_cookie(data: bytes, sender_identity: bytes, key: ClusterKey, mac1: bytes) -> bytes:
    """Decrypt a COOKIE datagram and return the 16-byte cookie. Raises WireError if authentication fails.

    mac1: the mac1 field of the handshake request that the datagram answers.
    """
    nonce, sealed = data[_COOKIE.size : _COOKIE.size + 16], data[_COOKIE.size + 16 :]
    once = hmac.digest(_mac(key.cookie_key, sender_identity), nonce, "sha256")
    try:
        return AESGCM(once).decrypt(bytes(12), sealed, data[: _COOKIE.size] + mac1)
    except InvalidTag as error:
        raise WireError("cookie authentication failed") from error


class Admission(Enum):
    """The decision on a handshake request: accept it, demand a cookie first, or drop it."""

    ACCEPT = "accept"
    REQUIRE_COOKIE = "require a cookie"
    DROP = "drop"


class HandshakeLimiter:
    """Limits how many handshakes are processed, in total and per address. Its running time and memory are bounded."""

    __slots__ = ("_entropy", "_free", "_secret", "_secret_until", "_sources", "_total")

    def __init__(self, entropy: Entropy, now: float) -> None:
        self._entropy = entropy
        self._free = TokenBucket(RATE_WITHOUT_COOKIE, BURST_WITHOUT_COOKIE, now)
        self._total = TokenBucket(RATE_WITH_COOKIE, RATE_WITH_COOKIE, now)
        self._sources: dict[str, TokenBucket] = {}  # by IP address only: an attacker can use any port
        self._secret = entropy(32)
        self._secret_until = now + COOKIE_LIFE

    def admit(self, init: Init, source: Address, now: float) -> Admission:
        """Decide whether to process a handshake request. Call this once for each request with a valid `mac1`."""
        if self._free.take(now):
            return Admission.ACCEPT
        if not hmac.compare_digest(_mac(self.make_cookie(source, now), init.covered2), init.mac2):
            return Admission.REQUIRE_COOKIE
        bucket = self._sources.get(source[0])
        if bucket is None:
            if len(self._sources) >= MAX_SOURCES:
                self._sources = {ip: known for ip, known in self._sources.items() if not known.is_full(now)}
            if len(self._sources) >= MAX_SOURCES:
                return Admission.DROP
            bucket = self._sources[source[0]] = TokenBucket(RATE_PER_ADDRESS, BURST_PER_ADDRESS, now)
        return Admission.ACCEPT if bucket.take(now) and self._total.take(now) else Admission.DROP

    def make_cookie(self, source: Address, now: float) -> bytes:
        """Return the 16-byte cookie for an address (IP and port).

        Only someone who received packets at that address within the last 120 s can know the cookie.
        """
        if now >= self._secret_until:
            self._secret = self._entropy(32)
            self._secret_until = now + COOKIE_LIFE
        return _mac(self._secret, f"{source[0]} {source[1]}".encode())
