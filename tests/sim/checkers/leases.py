"""Checks during the run, in true virtual time, that no verdict outlives its lease (Q4)."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field

from tests.sim.history import Violation
from transport.ids import NodeId, RingId


@dataclass(slots=True)
class ReportedVerdict:
    """The verdict a node would report now.

    total, needed: votes present and votes needed, according to the verdict.
    votes:         votes per member, according to the verdict. Nodes that are missing have their initial votes.
    """

    quorate: bool
    ring: RingId
    members: tuple[NodeId, ...]
    total: int = 0
    needed: int = 0
    votes: dict[NodeId, int] = field(default_factory=dict)


class Leases:
    """Checks that a node reports "quorate" only while the members it needs may still be with it (Q4).

    A member that has installed a newer ring without the node is no longer with it. No member does so until T_excl has
    passed since it last answered the node, and the lease is shorter than that.

    votes:     node id -> votes.
    ask:       returns the verdict a node would report at this moment, or None if it is down or paused.
    installed: returns the ring and members of a node's configuration, or None if no process is running.
    exclusive: the options guarantee that two components are never quorate at the same time (Q1).
    """

    def __init__(
        self,
        votes: dict[NodeId, int],
        read_verdict: Callable[[NodeId], ReportedVerdict | None],
        installed: Callable[[NodeId], tuple[RingId, tuple[NodeId, ...]] | None],
        exclusive: bool = True,
    ) -> None:
        self._votes = votes
        self._read_verdict = read_verdict
        self._installed = installed
        self._exclusive = exclusive
        self.judged = 0  # "quorate" verdicts
        self.woken = 0  # processes paused for longer than any lease

    def check(self, now: float) -> None:
        """Check all nodes at this moment. Raises Violation if others have continued without a node that reports
        "quorate"."""
        answers = [(answer, node) for node in self._votes if (answer := self._read_verdict(node)) is not None]
        quorate = sorted(
            ((answer.ring, node, answer) for answer, node in answers if answer.quorate), key=lambda q: q[:2]
        )
        if not quorate:
            return
        installed = {node: found for node in self._votes if (found := self._installed(node)) is not None}
        self.judged += len(quorate)
        for ring, node, answer in quorate:
            self._check_support(now, node, answer, installed)
            if self._exclusive:
                self._check_alone(now, ring, node, answer, quorate)
                self._check_carried(now, node, answer, installed)

    def check_resumed(self, now: float, node: NodeId, slept: float, lease: float, device: bool = False) -> None:
        """Check the first verdict that a process reads after a pause. After a pause longer than the lease, a verdict
        that needs other members must have expired.

        slept: seconds of the pause.
        lease: longest possible lease in seconds.
        device: a node that is alone needs the vote of a quorum device, which expires too.
        """
        answer = self._read_verdict(node)
        if answer is None or slept <= lease:
            return
        self.woken += 1
        alone = (len(answer.members) == 1 and not device) or answer.votes.get(node, 0) >= answer.needed
        if answer.quorate and not alone:
            text = f"node {node} was paused for {slept:.3f} s and reports quorate in ring {answer.ring} of "
            text += f"{answer.members} when it resumes; a lease lasts {lease:.3f} s"
            raise Violation(now, "Q4", text)

    def _check_support(
        self,
        now: float,
        node: NodeId,
        answer: ReportedVerdict,
        installed: dict[NodeId, tuple[RingId, tuple[NodeId, ...]]],
    ) -> None:
        left = [
            other
            for other in answer.members
            if other in installed and installed[other][0] > answer.ring and node not in installed[other][1]
        ]
        lost = sum(answer.votes.get(other, self._votes.get(other, 0)) for other in left)
        by_votes = answer.total >= answer.needed  # otherwise by a special rule, which needs every member
        if left and (not by_votes or answer.total - lost < answer.needed):
            text = (
                f"node {node} reports quorate in ring {answer.ring} of {answer.members} with {answer.total} votes of "
            )
            text += f"{answer.needed} needed, while {left} continued in {[str(installed[other][0]) for other in left]}"
            raise Violation(now, "Q4", text)

    def _check_carried(
        self,
        now: float,
        node: NodeId,
        answer: ReportedVerdict,
        installed: dict[NodeId, tuple[RingId, tuple[NodeId, ...]]],
    ) -> None:
        """Check that the verdict of a ring that the node has left is supported by nodes, without the quorum device."""
        ring, members = installed.get(node, (answer.ring, ()))
        if ring <= answer.ring or not any(self._votes.values()):
            return
        votes = 0
        for other in {*answer.members, *members}:
            theirs, together = installed.get(other, (answer.ring, ()))
            if node in together or theirs <= (ring if other in members else answer.ring):
                votes += answer.votes.get(other, self._votes.get(other, 0))
        if votes < answer.needed:
            text = f"node {node} carries its verdict of ring {answer.ring} into ring {ring} of {members}"
            raise Violation(now, "Q4", f"{text}, but only {votes} of {answer.needed} votes are still with it")

    def _check_alone(
        self,
        now: float,
        ring: RingId,
        node: NodeId,
        answer: ReportedVerdict,
        quorate: list[tuple[RingId, NodeId, ReportedVerdict]],
    ) -> None:
        for newer, other, theirs in quorate:
            if newer > ring and node not in theirs.members:
                text = (
                    f"node {node} reports quorate in ring {ring} of {answer.members} "
                    f"while node {other} reports it in ring {newer} of {theirs.members}"
                )
                raise Violation(now, "Q4", text)
