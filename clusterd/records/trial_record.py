"""Encodes the state of a configuration trial (trial.py) for storage on disk, so that the trial survives a restart.

The state is in the file `trial` in the state directory, with a checksum (transport/checksum.py). The file is written
before the new configuration, so a rollback is always possible. The format is big-endian:

    u8 format version (1), u8 trial state, 32-byte SHA-256 of the configuration on trial
    u64 deadline (Unix time in seconds), u32 length of the confirmation window (seconds)
    u16 number of members, then the u16 node id of each member
    u16 number of paths, then the u16 peer and u8 link of each path
    the previous configuration text as a blob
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
    """The state of a configuration trial, as stored on disk.

    of:       the SHA-256 of the configuration on trial.
    until:    the Unix time at which the confirmation window ends, in seconds.
    window:   the length of that window in seconds.
    members:  the members of the ring when the configuration became active.
    wanted:   the network paths that must be up before this node confirms the configuration.
    previous: the configuration text to roll back to.
    """

    of: bytes
    state: TrialState
    until: int = 0
    window: int = 0
    members: tuple[NodeId, ...] = ()
    wanted: tuple[tuple[NodeId, LinkId], ...] = ()
    previous: bytes = b""

    def encode(self) -> bytes:
        """Encode this record for the state file `trial`, without the checksum."""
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
