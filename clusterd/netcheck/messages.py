"""Encodes the messages with which members arrange a network measurement over their encrypted sessions.

- ListenRequest (LISTEN) asks a node to answer probes that are signed with a given secret, for a number of seconds.
- ProbeCounts (HEARD) is the reply. It repeats the secret, and reports how many probes have arrived on each link so far.

The measuring node repeats its request until it receives a reply. If a path did not work, it sends the request once more
at the end. Only the other node's counts can show in which direction the packets were lost.

Messages may be lost. Their first byte distinguishes them from the messages of clusterd/reconfig/catchup.py.
"""

from __future__ import annotations

from dataclasses import dataclass

from transport.codec import Reader, Writer
from transport.errors import WireError
from transport.ids import MAX_LINKS

FIRST_BYTE = 2
"""The first byte of each message."""
SECRET = 16
MAX_SECONDS = 3600
"""Maximum time, in seconds, for which a node answers another node's measurement."""
_LISTEN, _HEARD = 1, 2


@dataclass(frozen=True, slots=True)
class ListenRequest:
    """Asks a node to answer measurement requests that are signed with this secret."""

    secret: bytes
    seconds: int

    def encode(self) -> bytes:
        return Writer().u8(FIRST_BYTE).u8(_LISTEN).u16(self.seconds).raw(self.secret).done()


@dataclass(frozen=True, slots=True)
class ProbeCounts:
    """The reply to a ListenRequest. It reports how many probes have been received so far.

    counts: number of small probe packets received on each link.
    """

    secret: bytes
    counts: tuple[int, ...]

    def encode(self) -> bytes:
        writer = Writer().u8(FIRST_BYTE).u8(_HEARD).raw(self.secret)
        for count in self.counts:
            writer.u16(count)
        return writer.done()


def decode(payload: bytes) -> ListenRequest | ProbeCounts:
    """Decode a ListenRequest or ProbeCounts message. Raises WireError if it is malformed."""
    reader = Reader(payload)
    if reader.u8() != FIRST_BYTE:
        raise WireError("not a network measurement message")
    what = reader.u8()
    if what == _LISTEN:
        seconds, secret = reader.u16(), reader.rest()
        if len(secret) != SECRET or not 0 < seconds <= MAX_SECONDS:
            raise WireError(f"invalid LISTEN message: {seconds} s, secret of {len(secret)} bytes")
        return ListenRequest(secret, seconds)
    if what == _HEARD:
        message = ProbeCounts(reader.raw(SECRET), tuple(reader.u16() for _ in range(MAX_LINKS)))
        reader.expect_end()
        return message
    raise WireError(f"unknown kind {what}")
