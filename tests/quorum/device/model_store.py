"""Models the replicated store as logs of records: which log leads, what a primary may acknowledge, what a node proves.

A log contains writes (numbers) and epochs. It follows the rules of docs/internals/store-protocol.md for clusters with a
witness.
"""

from __future__ import annotations

from functools import lru_cache
from typing import NamedTuple

from transport.ids import NO_RING, NodeId, RingId


class Epoch(NamedTuple):
    """The opening of a primary. witnessed: with half of the data and the arbiter's vote. ready: who had everything."""

    ring: RingId
    witnessed: bool
    ready: tuple[NodeId, ...]


Log = tuple[int | Epoch, ...]
Mark = tuple[RingId, int, bool]
START: Mark = (NO_RING, 0, False)


@lru_cache(1000)
def last_mark(log: Log) -> Mark:
    """Return the last epoch, the length of the log, and if the epoch was witnessed."""
    for record in reversed(log):
        if isinstance(record, Epoch):
            return record.ring, len(log), record.witnessed
    return START


@lru_cache(1000)
def proven(node: NodeId, log: Log) -> RingId:
    """Return the newest epoch at whose opening this node had everything."""
    return max((each.ring for each in log if isinstance(each, Epoch) and node in each.ready), default=NO_RING)


def leading_log(disks: dict[NodeId, Log], total: int) -> Log:
    """Return the log that leads among the good stores. total: the number of nodes that hold data."""
    marks = {node: last_mark(log) for node, log in disks.items()}

    def is_possible(mark: Mark) -> bool:
        """Return True if enough nodes may have held this mark to commit it."""
        votes = total - len(disks) + sum(each >= mark for each in marks.values())
        return 2 * votes > total or (2 * votes == total and mark[2])

    possible = [mark for mark in marks.values() if is_possible(mark)]

    def key(node: NodeId) -> tuple[Mark, Mark, int]:
        return max((mark for mark in possible if mark <= marks[node]), default=START), marks[node], -node

    return disks[max(disks, key=key)]


def writes_of(log: Log) -> set[int]:
    return {record for record in log if isinstance(record, int)}
