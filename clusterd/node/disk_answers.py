"""Finds out whether the other members' disks work, for a node whose own disk hangs (give_way.py).

A backup makes all disks slow at once, and a disk that nobody uses cannot complain. So while one member's disk is
unavailable, the others probe theirs, and publish the status value KEY, which changes with each answer. A member that
does not is never taken to be healthy.
"""

from __future__ import annotations

from dataclasses import dataclass
from math import inf

from clusterd.reconfig.context import NodeContext
from transport.ids import NodeId

KEY = "clusterd/disk-answers"
RECENT = 10.0
"""Seconds for which an answer of another member's disk counts."""
HEAD_START = 2.0
"""Seconds for which that disk must have been answering. If shared storage resumes, this node's disk follows soon."""


@dataclass(slots=True)
class _Answers:
    """A member's last value. first, last: when this node saw the first and the last change of the present series."""

    value: bytes
    first: float = inf
    last: float = -inf


class DiskAnswers:
    """Publishes the answers of this node's disk, and follows those of the other members."""

    def __init__(self, context: NodeContext) -> None:
        self._context = context
        self._members: dict[NodeId, _Answers] = {}
        self._answered_at, self._count = -inf, 0

    @property
    def is_wanted(self) -> bool:
        """True while another member's disk is unavailable."""
        return any(node != self._context.me for node in self._context.replica.failed_disks)

    def update(self, answered_at: float, now: float) -> None:
        """Exchange the values. Call this regularly while any member's disk is unavailable, and once afterwards.

        answered_at: the time of the last answer of this node's disk.
        """
        context = self._context
        if answered_at > self._answered_at:
            self._answered_at = answered_at
            self._count += now < answered_at + HEAD_START
        context.node_status.update_value(KEY, b"%d" % self._count if self.is_wanted else b"", now)
        known, self._members = self._members, {}
        for node in context.endpoint.srp.members if context.replica.disk_trouble() else ():
            if (value := context.node_status.get_value(node, KEY)) is not None:
                answers = self._members[node] = known.get(node) or _Answers(value.data)
                if value.data != answers.value:
                    answers.first = answers.first if now < answers.last + RECENT else now
                    answers.value, answers.last = value.data, now

    def do_others_answer(self, now: float) -> bool:
        """Return True if the disks of all members that do not report a failure have answered lately."""
        others = set(self._context.endpoint.srp.members) - self._context.replica.failed_disks - {self._context.me}
        found = [self._members.get(node) for node in others]
        return all(one is not None and one.first + HEAD_START <= now < one.last + RECENT for one in found)
