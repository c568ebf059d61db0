"""Shortens the members' store reports in a large ring, so that their size does not grow with the number of nodes.

Every member reads every report, and a full report has three lists with an entry for each node. In a large ring, only
the member with the lowest id therefore sends a full report. The others wait for the synchronization barrier, in which
each member sends its own log position (`LogRank.majority`).

A short report includes another member's log position only if that position proves that the member's store was rolled
back. It also omits the lists that equal those in the first report. The leader election has the same result as with full
reports (docs/internals/store-protocol.md, "Short reports").
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from cfs.log.log import Mark
from cfs.replication.messages import Report, decode_mark
from cfs.replication.primary import Primary
from transport.errors import WireError
from transport.ids import NodeId

FEW_MEMBERS = 9  # up to this many send full reports at once, which saves a rotation of the token


def waits_for_barrier(me: NodeId, members: tuple[NodeId, ...], has_arbiter: bool) -> bool:
    """Return True if this member waits for the synchronization barrier and then sends a short report.

    It never does with an arbiter: the barrier may wait for the arbiter's vote, which needs all reports.
    """
    return len(members) > FEW_MEMBERS and me != members[0] and not has_arbiter


def read_marks(states: Mapping[NodeId, bytes]) -> dict[NodeId, Mark]:
    """Decode each member's `LogRank.majority` from the synchronization barrier. Malformed ones are omitted."""
    marks: dict[NodeId, Mark] = {}
    for node, state in states.items():
        try:
            marks[node] = decode_mark(state)
        except WireError:
            continue
    return marks


def shorten(report: Report, shown: Mapping[NodeId, Mark], primary: Primary) -> Report:
    """Return the report without the parts that no member needs.

    shown: the result of `read_marks`. If a member is missing from `shown`, the report keeps its lists.
    """
    members = frozenset(primary.members)
    known = {
        node: mark
        for node, mark in report.known.items()
        if node in members and (node not in shown or mark > shown[node])
    }
    first = primary.first_report
    same = first is not None and members <= shown.keys() and report.has_lists_of(first)
    return replace(report, known=known, same_lists=same)
