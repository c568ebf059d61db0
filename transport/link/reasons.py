"""Defines why a path is down or impaired: a code for programs, and a sentence for people."""

from __future__ import annotations

from enum import StrEnum
from typing import NamedTuple


class PathCode(StrEnum):
    """The kind of problem on a path. Keep these values stable: `clusterctl link list --json` prints them."""

    SILENT = "silent"
    ONE_WAY = "one_way"  # the peer's packets arrive, but it receives none
    REFUSED = "refused"  # the peer's host reports that no process listens on the port
    UNREACHABLE = "unreachable"  # a router or this host's kernel reports that there is no way
    DISABLED = "disabled"  # this node cannot use its own address
    WRONG_KEY = "wrong_key"
    WRONG_IDENTITY = "wrong_identity"
    SLOW = "slow"  # the peer answers, but after the ping timeout
    LOSSY = "lossy"  # the path is up, or down for a moment
    LARGE_PACKETS_LOST = "large_packets_lost"  # the path is up
    TRAINS_FILTERED = "trains_filtered"  # the path is up


class PathReason(NamedTuple):
    """The reason why a path is down or impaired.

    `text` never mentions a duration, so it does not need to be updated while the problem lasts.
    """

    code: PathCode
    text: str


NOT_YET = PathReason(PathCode.SILENT, "no response yet")
SILENT = PathReason(PathCode.SILENT, "no response")
REFUSED = PathReason(PathCode.REFUSED, "refused: no process is listening on that port")
SLOW = PathReason(PathCode.SLOW, "answers take longer than the ping timeout")
LOSSY = PathReason(PathCode.LOSSY, "many packets are lost")
SINGLE = PathReason(PathCode.TRAINS_FILTERED, "a packet filter drops long packets: sending datagrams one by one")
