"""Encodes the state of a trial (trial.py) for storage on disk, so that the trial survives a restart.

The state is in the file `trial` in the state directory, with a checksum (transport/checksum.py). Its format is
big-endian: u8 version 1, u8 state, 32 bytes SHA-256 of the text on trial, u64 until (seconds since 1970), u32 window
(seconds), u16 count and u16 each of the members, u16 count and for each path u16 peer and u8 link, previous text as a
blob. The file is written before the new configuration, so a rollback is always possible.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import IntEnum

from clusterd.records.prepared import MAX_TEXT
from transport.codec import Reader, Writer
from transport.errors import WireError
from transport.ids import MAX_LINKS, LinkId, NodeId

NAME = "trial"
_VERSION = 1
_MAX_MEMBERS = 1024


class TrialState(IntEnum):
    """A trial's state.

    NONE:   there is no trial.
    OPEN:   some members have not confirmed the configuration yet.
    AGREED: all members have confirmed it.
    KEPT:   the configuration stays.
    """

    NONE = 0
    OPEN = 1
    AGREED = 2
    KEPT = 3


@dataclass(frozen=True, slots=True)
class TrialRecord:
    """The state of a trial.

    of:       SHA-256 of the text on trial.
    until:    when the confirmation window ends, in seconds since 1970.
    window:   its length in seconds.
    members:  the members of the ring when the text became active.
    wanted:   the paths that must be up before this node confirms.
    previous: the text to roll back to.
    """

    of: bytes
    state: TrialState
    until: int = 0
    window: int = 0
    members: tuple[NodeId, ...] = ()
    wanted: tuple[tuple[NodeId, LinkId], ...] = ()
    previous: bytes = b""

    def encode(self) -> bytes:
        """Return the file's content, without its checksum."""
        writer = Writer().u8(_VERSION).u8(self.state).raw(self.of).u64(self.until).u32(self.window)
        writer.u16(len(self.members))
        for node in self.members:
            writer.u16(node)
        writer.u16(len(self.wanted))
        for peer, link in self.wanted:
            writer.u16(peer).u8(link)
        return writer.blob(self.previous).done()


NOTHING = TrialRecord(bytes(32), TrialState.NONE)


def decode(data: bytes) -> TrialRecord:
    """Decode the output of `TrialRecord.encode`. Raises WireError."""
    reader = Reader(data)
    if reader.u8() != _VERSION:
        raise WireError("unsupported version of this file")
    state = reader.u8()
    if state > TrialState.KEPT:
        raise WireError(f"trial record: unknown state {state}")
    of, until, window = reader.raw(32), reader.u64(), reader.u32()
    members = read_members(reader)
    count = reader.u16()
    if count > _MAX_MEMBERS * MAX_LINKS:
        raise WireError(f"trial record: {count} paths, at most {_MAX_MEMBERS * MAX_LINKS}")
    wanted = tuple((reader.u16(), reader.u8()) for _ in range(count))
    previous = reader.blob(MAX_TEXT)
    return TrialRecord(of, TrialState(state), until, window, members, wanted, previous)


def read_members(reader: Reader) -> tuple[NodeId, ...]:
    """Read a count and that many node ids. Raises WireError."""
    count = reader.u16()
    if count > _MAX_MEMBERS:
        raise WireError(f"trial record: {count} members, at most {_MAX_MEMBERS}")
    return tuple(reader.u16() for _ in range(count))
