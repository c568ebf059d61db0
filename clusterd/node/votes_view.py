"""Shares each member's expected votes and quorum threshold, so that all members predict failures alike (tolerance.py).

Both numbers depend on a node's history, such as when it started, so they can differ within one ring. A member
publishes them as the status value KEY unless they equal the configured values. docs/internals/wire-protocol.md
specifies the encoding.
"""

from __future__ import annotations

import struct

from cfs.node_status.service import NodeStatus
from quorum.events import Verdict
from quorum.options import QuorumOptions, configured_expected
from quorum.votes import threshold
from quorum.what_if import Numbers
from transport.ids import NodeId

KEY = "clusterd/votes"
_NUMBERS = struct.Struct("!QQ")


def publish(status: NodeStatus, verdict: Verdict, options: QuorumOptions, now: float) -> None:
    """Publish this node's expected votes and quorum threshold, which the members use to predict failure tolerance.

    Nothing is published without quorum, because no prediction is needed then.
    """
    numbers = Numbers(verdict.expected, verdict.quorum)
    if verdict.quorate:
        status.update_value(KEY, b"" if numbers == _configured(options) else _NUMBERS.pack(*numbers), now)


def read(status: NodeStatus, member: NodeId, options: QuorumOptions) -> Numbers:
    """Return a member's expected votes and quorum threshold; the configured values if it has published none."""
    value = status.get_value(member, KEY)
    if value is None or len(value.data) < _NUMBERS.size:
        return _configured(options)
    return Numbers(*_NUMBERS.unpack_from(value.data))


def _configured(options: QuorumOptions) -> Numbers:
    expected = configured_expected(options, 0)
    return Numbers(expected, threshold(expected, 0, counted=len(options.votes), two_node=options.two_node))
