"""Encodes the requests and answers that are used to measure a network.

These datagrams use the cluster's ports, and a unique first byte distinguishes them from cluster traffic. An answer is
never larger than its request. The two hosts share a secret, and only requests signed with that secret are answered.
The signature is the first 16 bytes of an HMAC-SHA256. The content is not confidential, so it is not encrypted.
docs/internals/link-protocol.md describes the format.
"""

from __future__ import annotations

import hmac
import struct
from dataclasses import dataclass

from transport.errors import WireError

FIRST_BYTE = 0xF0
"""The first byte of these datagrams. All others begin with their protocol version, which counts up from 1."""
PREFIX = bytes((FIRST_BYTE,))

COUNT, COUNT_ANSWER, SIZE, SIZE_ANSWER, TRAIN_ANSWER = 1, 2, 3, 4, 5
"""The kinds of datagrams. Many small COUNT requests measure latency and loss. A SIZE request tests whether a datagram
of its size passes. Its answer is a TRAIN_ANSWER if several answers were requested as a train."""

_HEAD = struct.Struct("!BBH8sIIII")
_SIGNATURE = 16
SMALLEST = _HEAD.size + _SIGNATURE
LARGEST = 65_507  # UDP payload of one IPv4 packet
MAX_NUMBER = 8192
"""The maximum number of requests in one run. They are numbered from 0."""


@dataclass(slots=True)
class Probe:
    """A network measurement request or its answer.

    kind:     COUNT (measures latency and loss), SIZE (tests a datagram size), or one of their answers: COUNT_ANSWER,
              SIZE_ANSWER or TRAIN_ANSWER.
    size:     in a request, the desired size of the answer; in an answer, the size of the request as it arrived.
    check:    identifies the secret that the datagram is signed with.
    run:      a random number that identifies one measurement of one path.
    number:   the sequence number of the request, starting at 0. The answer repeats it.
    received: in an answer, how many COUNT requests of this run have arrived.
    highest:  in an answer, the highest sequence number of those COUNT requests, plus one.

    In requests, `received` and `highest` are normally 0. A SIZE request can use them to ask for a batch of answers.
    `received` is then the answer's position in the batch, starting at 1, and `highest` is the length of the batch.
    """

    kind: int
    size: int
    check: bytes
    run: int
    number: int
    received: int = 0
    highest: int = 0

    def encode(self, length: int = 0) -> bytes:
        """Return the encoded datagram without its signature.

        It is padded so that it will be `length` bytes long once signed. The minimum signed length is SMALLEST.
        """
        fields = (FIRST_BYTE, self.kind, self.size, self.check, self.run, self.number, self.received, self.highest)
        return _HEAD.pack(*fields).ljust(length - _SIGNATURE, b"\0")

    @classmethod
    def decode(cls, data: bytes) -> Probe:
        """Decode a datagram without checking its signature. Raises WireError."""
        if not SMALLEST <= len(data) <= LARGEST:
            raise WireError(f"invalid probe: {len(data)} bytes")
        mark, kind, size, check, run, number, received, highest = _HEAD.unpack_from(data)
        if mark != FIRST_BYTE or not COUNT <= kind <= TRAIN_ANSWER or number >= MAX_NUMBER or not received <= highest:
            raise WireError(f"invalid probe: kind {kind}, number {number}, {received} of {highest}")
        return cls(kind, size, check, run, number, received, highest)


class Secret:
    """The signing key and the public id that are derived from a shared secret. The secret must not be guessable."""

    __slots__ = ("_key", "check_id")

    def __init__(self, secret: bytes) -> None:
        self.check_id = hmac.digest(secret, b"clusterd probe: name", "sha256")[:8]
        self._key = hmac.digest(secret, b"clusterd probe: key", "sha256")

    def __repr__(self) -> str:
        return f"Secret({self.check_id.hex()})"

    def sign(self, body: bytes) -> bytes:
        """Return `body`, as returned by `encode`, followed by its signature."""
        return body + hmac.digest(self._key, body, "sha256")[:_SIGNATURE]

    def verify(self, data: bytes) -> bool:
        """Return True if the datagram was signed with this secret."""
        body, signature = data[:-_SIGNATURE], data[-_SIGNATURE:]
        return hmac.compare_digest(hmac.digest(self._key, body, "sha256")[:_SIGNATURE], signature)
