"""Defines the counters of a node's Totem core, and the frames that it sends."""

from __future__ import annotations

from dataclasses import dataclass, field

from transport.bursts import Bursts
from transport.ids import NodeId


@dataclass(slots=True)
class Send:
    """A Totem frame to be encrypted and sent.

    kind:      token, mcast, join, merge, commit, want or progress.
    redundant: True for a retransmission, which is sent on every working network path.
    session:   True to send the frame over the pairwise session with its recipient, preceded by a type byte.
    """

    to: tuple[NodeId, ...]
    frame: bytes
    kind: str
    redundant: bool = False
    session: bool = False


@dataclass(slots=True)
class Stats:
    """Holds the Totem statistics since startup. Traffic is counted in frames unless stated otherwise."""

    tokens: int = 0
    tokens_ignored: int = 0  # resent tokens, or tokens from another ring
    tokens_resent: int = 0
    tokens_lost: int = 0
    commits_lost: int = 0  # the part of `tokens_lost` that was lost before its ring was installed
    rests: int = 0
    wants_sent: int = 0
    progress_sent: int = 0
    mcasts_sent: int = 0
    bytes_sent: int = 0
    accelerated: int = 0  # multicasts sent after the token
    mcasts_received: int = 0
    duplicates: int = 0
    asked: int = 0  # retransmissions requested by this node
    answered: int = 0  # retransmissions sent by this node on request
    returned: int = 0  # this node's own multicasts, resent by another member
    foreign: int = 0  # frames from another ring
    malformed: int = 0
    unknown_type: int = 0
    unknown_sender: int = 0
    joins_sent: int = 0
    joins_received: int = 0
    joins_ignored: int = 0  # outdated, or from an earlier incarnation
    gathers: int = 0
    commits: int = 0  # commit tokens issued
    commits_failed: int = 0  # rings that were given up before their installation, for any reason
    recoveries: int = 0
    recoveries_with_messages: int = 0
    recovered: int = 0  # old messages resent on a new ring
    rings: int = 0  # regular configurations installed
    merges: int = 0  # installed rings with members from different old rings
    waits_to_exclude: int = 0  # commit tokens delayed until a silent member could be excluded
    delivered: int = 0  # messages
    partial_dropped: int = 0  # malformed multicast bodies
    bursts: Bursts = field(default_factory=Bursts)
