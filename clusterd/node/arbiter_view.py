"""Shares each member's view of the arbiter, so that all members make the same failure predictions (tolerance.py).

Each member publishes its view as the status value KEY. docs/internals/wire-protocol.md specifies the encoding.
"""

from __future__ import annotations

from dataclasses import dataclass

from quorum.device.extension import encode_ring, read_answer, read_flag, read_ring, write_answer
from transport.codec import Reader, Writer
from transport.errors import WireError
from transport.ids import RingId
from transport.witness import WitnessAnswer

KEY = "clusterd/arbiter"


@dataclass(frozen=True, slots=True)
class ArbiterView:
    """One member's view of the arbiter that votes for its ring.

    unbroken: True if the arbiter cannot have voted for another ring since this member was last in a majority (see
              QuorumDevice in cfs/replication/witness.py).
    answer:   the arbiter's last explanation of its vote; None if the arbiter keeps no record.
    """

    ring: RingId
    unbroken: bool
    answer: WitnessAnswer | None

    def encode(self) -> bytes:
        writer = Writer().raw(encode_ring(self.ring)).u8(self.unbroken).u8(self.answer is not None)
        if self.answer is not None:
            write_answer(writer, self.answer)
        return writer.done()


def decode_view(data: bytes) -> ArbiterView | None:
    """Decode an ArbiterView that a member has published as a status value. Return None if it is malformed."""
    reader = Reader(data)
    try:
        return ArbiterView(read_ring(reader), read_flag(reader), read_answer(reader) if read_flag(reader) else None)
    except WireError:
        return None
