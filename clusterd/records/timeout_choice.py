"""Defines the token timeout that the cluster has chosen for its network, as it is sent and stored.

The format is big-endian: u32 `lowerings`, u32 token timeout in ms, u8 cause, u32 measured time in ms, u16 peer.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import IntEnum

from transport.codec import Reader, Writer
from transport.config import DEFAULT_TOKEN
from transport.errors import WireError
from transport.ids import NodeId

LONGEST_TOKEN = 10.0
"""The longest token timeout that the cluster chooses, in seconds. The shortest is DEFAULT_TOKEN."""
MAX_LOWERINGS = 0xFFFFFFFF


class Cause(IntEnum):
    """The measurement that a timeout was chosen for. NONE also stands for the causes of later versions."""

    NONE = 0
    ROUND_TRIP = 1
    ROTATION = 2
    STALL = 3
    JOINING = 4


@dataclass(frozen=True, slots=True)
class TimeoutChoice:
    """A chosen token timeout in seconds, with its reason.

    lowerings: how often the cluster has lowered the timeout.
    measured:  the time that `cause` refers to, in seconds.
    peer:      the node that it was measured to; 0 for none.
    """

    lowerings: int = 0
    token: float = DEFAULT_TOKEN
    cause: Cause = Cause.NONE
    measured: float = 0.0
    peer: NodeId = 0

    @property
    def rank(self) -> tuple[int, float]:
        """The order in which choices replace each other.

        A longer timeout prevails, unless it has been lowered since. So a node that was off for a week raises nothing.
        """
        return self.lowerings, self.token

    def encode(self) -> bytes:
        writer = Writer().u32(self.lowerings).u32(round(self.token * 1000))
        return writer.u8(self.cause).u32(round(self.measured * 1000)).u16(self.peer).done()


def read_choice(reader: Reader) -> TimeoutChoice:
    """Read the output of `TimeoutChoice.encode`. Raises WireError."""
    lowerings, token, cause = reader.u32(), reader.u32() / 1000, reader.u8()
    if not DEFAULT_TOKEN <= token <= LONGEST_TOKEN:
        raise WireError(f"invalid token timeout: {token} s")
    known = Cause(cause) if cause < len(Cause) else Cause.NONE
    return TimeoutChoice(lowerings, token, known, reader.u32() / 1000, reader.u16())
