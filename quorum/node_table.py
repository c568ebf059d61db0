"""Defines the entries of the vote table: a row for each node, and this node's quorum device."""

from __future__ import annotations

from dataclasses import dataclass
from enum import IntEnum

from quorum.messages import Flag


class State(IntEnum):
    """The state of a node in the table, numbered as in votequorum's API."""

    MEMBER = 1
    DEAD = 2
    LEAVING = 3


@dataclass(slots=True)
class Row:
    """The votes, flags and state of a node, as it last reported them."""

    votes: int
    expected: int
    flags: Flag = Flag.NONE
    state: State = State.MEMBER


@dataclass(slots=True)
class Device:
    """The state of this node's quorum device, as last reported by the device's client.

    shared:   True if the arbiter voted for the whole ring, so that the vote counts for all members.
    external: True if another program casts the vote. That program does not report when the arbiter last answered.
    """

    registered: bool = False
    alive: bool = False
    cast: bool = False
    master_wins: bool = False
    name: str = ""
    shared: bool = False
    external: bool = False

    @property
    def flags(self) -> Flag:
        flags = (
            (self.registered, Flag.DEVICE_REGISTERED),
            (self.alive, Flag.DEVICE_ALIVE),
            (self.cast, Flag.DEVICE_CAST),
            (self.master_wins, Flag.MASTER_WINS),
            (self.cast and self.shared, Flag.DEVICE_SHARED),
        )
        return Flag(sum(flag for is_set, flag in flags if is_set))
