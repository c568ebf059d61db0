"""Defines the values that nodes and arbiters exchange. docs/internals/arbiter-protocol.md specifies their encoding."""

from __future__ import annotations

from dataclasses import dataclass
from enum import IntEnum

from transport.ids import NodeId

DEFAULT_PORT = 5403
SILENT_HEARTBEATS = 1.5
"""The heartbeats without a message after which an arbiter considers a node disconnected."""


class Vote(IntEnum):
    """The arbiter's answer to a node. Only ACK and NACK change the node's vote."""

    ACK = 1
    NACK = 2
    ASK_LATER = 3
    WAIT_FOR_REPLY = 4
    NO_CHANGE = 5


class Algorithm(IntEnum):
    """The rule by which an arbiter chooses between the parts of a split cluster."""

    TEST = 0
    FFSPLIT = 1
    TWO_NODE_LMS = 2
    LMS = 3


ALGORITHM_NAMES = {
    Algorithm.TEST: "test",
    Algorithm.FFSPLIT: "ffsplit",
    Algorithm.TWO_NODE_LMS: "2nodelms",
    Algorithm.LMS: "lms",
}
"""The names of the algorithms in corosync.conf."""


class TieMode(IntEnum):
    LOWEST = 1
    HIGHEST = 2
    NODE = 3


@dataclass(frozen=True, slots=True)
class TieBreaker:
    """Selects the node whose partition wins a tie. `node` is 0 unless `mode` is NODE."""

    mode: TieMode = TieMode.LOWEST
    node: NodeId = 0

    def __str__(self) -> str:
        """Return the value as in corosync.conf: lowest, highest or a node id."""
        return str(self.node) if self.mode == TieMode.NODE else self.mode.name.lower()


@dataclass(frozen=True, slots=True)
class WitnessOffer:
    """An announcement that the sender supports the witness extension.

    hold: the number of seconds for which a node may still count the vote after its last message to the arbiter. The
          arbiter leaves this at 0 in its own announcement.
    """

    version: int = 1
    hold: float = 0.0


class Stage(IntEnum):
    """The steps of enrolling a cluster with an arbiter. Only the last step makes a permanent change on the arbiter."""

    CHECK = 1
    """Check that the token could enroll the cluster or, without a token, that the connection's key is enrolled."""
    PROVISIONAL = 2
    """Sign a key whose nodes get votes apart from all other clusters, and without a record on disk."""
    CONFIRM = 3
    """Make the connection's provisional key the cluster's only one, and use up its token."""
