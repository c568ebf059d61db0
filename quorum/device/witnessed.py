"""Implements the voting rule for nodes that support the witness extension, regardless of their configured algorithm.

A ring gets the vote if its members' stores qualify (quorum/device/witness.py) and no node outside it still counts an
older vote (quorum/device/grants.py). If the ring has only half of the store's votes, the arbiter first writes its
record to disk. If both halves qualify, they are compared by heuristics score, then by the number of connected nodes. If
they are still equal, the previous winner is preferred, or else the tie breaker decides.

The configured algorithm determines only how many votes the quorum device is worth. The arbiter casts its vote even if
that number is 0.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from math import inf

from quorum.device.cluster import Cluster, Member, RingReport
from quorum.device.grants import GrantedVote
from quorum.device.records import ClusterRecord, RecordFile
from quorum.device.rules import VotingRule, refuse_without_sender
from quorum.device.status import EXPLANATIONS
from quorum.device.types import SILENT_HEARTBEATS, Vote
from quorum.device.wire import ErrorCode, ListType, Message, MessageKind
from quorum.device.witness import Judgment, confirm, judge
from quorum.rate_limited_log import RateLimitedLog
from transport.core import earliest
from transport.ids import NO_RING, NodeId, RingId
from transport.witness import Reason, Stores, WitnessAnswer, WitnessRecord


@dataclass(slots=True)
class Part:
    """A partition of the cluster: a ring that has reported the state of its members' stores.

    members: the ring's nodes that are connected to the arbiter.
    """

    stores: Stores
    members: list[Member]
    judgment: Judgment

    @property
    def nodes(self) -> tuple[NodeId, ...]:
        return tuple(each.node for each in self.stores.nodes)

    @property
    def is_majority(self) -> bool:
        """True if this ring qualifies for the vote, and its intact stores have a majority of the store's votes."""
        votes = sum(each.votes for each in self.stores.nodes if each.good)
        return self.judgment.vote and 2 * votes > self.stores.total

    def is_reported_by_majority(self) -> bool:
        """Return True if the members that have reported this ring hold a majority of the store's votes.

        One member's report is not enough. That member may have been paused while the others kept writing without it.
        """
        reporting = {member.node for member in self.members}
        return (
            2 * sum(each.votes for each in self.stores.nodes if each.good and each.node in reporting)
            > self.stores.total
        )


@dataclass(slots=True)
class Recovery:
    """An operator's recovery request that is not on disk yet. The requesting node gets its reply after the write."""

    member: Member
    seq: int
    record: ClusterRecord


class WitnessedVotes(VotingRule):
    """The voting rule for a cluster with the witness extension.

    The rule outlives the nodes' connections, because it records which nodes had the vote.

    waiting_for:   the reason why the vote is currently delayed, or None.
    waiting_until: when the delay ends, or None if it lasts until an event occurs.
    """

    __slots__ = ("_config", "_granted", "_log", "_recovery", "_reported", "file", "waiting_for", "waiting_until")

    def __init__(self, cluster: Cluster, file: RecordFile, restarted_at: float | None, log: RateLimitedLog) -> None:
        super().__init__(cluster)
        known = file.stored is not None and restarted_at is not None
        self.file = file
        self.waiting_for: Reason | None = None
        self.waiting_until: float | None = None
        self._granted = GrantedVote((restarted_at or 0.0) + file.stored.hold if known and file.stored else -inf)
        self._config: tuple[int, tuple[NodeId, ...]] = (0, ())
        self._recovery: Recovery | None = None
        self._reported: dict[RingId, tuple[float, Stores]] = {}  # per ring: the first report's time, the last stores
        self._log = log

    @property
    def voted(self) -> RingId | None:
        """The ring that got the last vote."""
        return self._granted.ring if self._granted.ring != NO_RING else None

    # --- events ------------------------------------------------------------------------------------------------------

    def refuse_list(self, member: Member, kind: ListType, nodes: tuple[NodeId, ...]) -> ErrorCode:
        return refuse_without_sender(member, kind, nodes)

    def on_option(self, member: Member, now: float) -> None:
        self.on_message(member, now)  # the reply lets the node count its vote for longer
        self._decide(now)

    def on_config(self, member: Member, initial: bool, now: float) -> Vote:
        self._decide(now)
        return Vote.NO_CHANGE

    def on_membership(self, member: Member, report: RingReport, now: float) -> Vote | None:
        member.store(report)
        if member.stores is not None and not _is_about(member.stores, member):
            member.stores = None
        installed = {member.node}
        if (stores := member.stores) is not None:
            installed |= {each.node for each in stores.nodes}
            first = self._reported.get(stores.ring, (now, stores))[0]
            self._reported[stores.ring] = (first, stores)
            self._warn_about_other_data(member, stores, now)
        self._granted.on_ring(report.ring.seq, installed.union(report.nodes), installed)
        if report.confirmation is not None and self._start_recovery(member, report, now):
            return None
        if member.vote != Vote.ACK or member.stores is None or member.stores.ring != member.voted_ring:
            member.voted_ring, member.answer = NO_RING, None
        self._decide(now, member)
        if member.stores is not None and member.answer is None:
            member.answer = self._explain(Reason.WAITING, member.stores.origin)
        return self._vote_of(member)

    def on_heuristics(self, member: Member, now: float) -> Vote:
        self._decide(now)
        return Vote.NO_CHANGE

    def on_vote_requested(self, member: Member, now: float) -> Vote | ErrorCode:
        return self._vote_of(member)

    def on_vote_received(self, member: Member, seq: int, now: float) -> None:
        is_confirmed = seq == member.seq and member.vote == Vote.NACK
        if is_confirmed and self._granted.revoke(member.node, self._others_know_at(member, now)):
            self._decide(now)

    def on_message(self, member: Member, now: float) -> None:
        self._granted.extend(member.node, now + member.hold)

    def on_release(self, member: Member, now: float) -> None:
        if not member.released:
            member.released, member.voted_ring = True, NO_RING
            self._granted.release(member.node, self._others_know_at(member, now))
            self._decide(now)

    def on_gone(self, member: Member, now: float) -> None:
        del self.cluster.members[member.node]
        self._decide(now)

    def on_saved(self, receipt: int, error: str | None, now: float) -> None:
        if not self.file.on_saved(receipt, error, now):
            return
        self._log.now = now
        if error is not None:
            self._log.error(f"arbiter: cannot write the record of cluster {self.cluster.name}: {error}")
        self._continue_recovery(now)
        self._decide(now)

    def report_disk(self, now: float) -> None:
        """Send the arbiter's record and disk status to each node for which either has changed."""
        if self.waiting_for is not None:  # the disk may be the reason
            self._decide(now)
        for member in self.cluster.members.values():
            if (known := member.answer) is not None and member.stores is not None:
                self._update_answer(member, self._explain(known.reason, member.stores.origin, known.wait), now)

    def next_timeout(self) -> float | None:
        return earliest(self.waiting_until, self.file.retry_at)

    def handle_timeout(self, now: float) -> None:
        self.file.handle_timeout(now)
        self._decide(now)
        self.report_disk(now)

    def _warn_about_other_data(self, member: Member, stores: Stores, now: float) -> None:
        """Log a warning if the nodes' stores have different histories.

        The likely cause is that two clusters use the same name.
        """
        known = {NO_RING, stores.origin}
        others = [
            each.node for each in self.cluster.members.values() if each.stores and each.stores.origin not in known
        ]
        if others and stores.origin != NO_RING:
            self._log.now = now
            self._log.warning(
                f"arbiter: nodes {others[0]} and {member.node} of cluster {self.cluster.name} have different data: two "
                "clusters use this name; create one of them again with another name"
            )

    # --- an operator's recovery --------------------------------------------------------------------------------------

    def _start_recovery(self, member: Member, report: RingReport, now: float) -> bool:
        """Start writing the record for an operator's recovery request.

        Return False if nothing has to be written, in which case the caller can reply at once.
        """
        stores, recovery = member.stores, report.confirmation
        if stores is None or recovery is None:
            return False
        present = self.file.witness(stores.origin)
        record = confirm(present, recovery)
        if record is None or record == present:
            return False
        if member.config:  # the others are gone, even if they have removed this node
            self._config = member.config_version or 0, member.config
        self._recovery = Recovery(member, report.seq, self._record(stores.origin, record))
        self._log.warning(
            f"arbiter: an operator made the data of node {recovery.node} in cluster {self.cluster.name} authoritative"
        )
        self.file.save(self._recovery.record, now)  # an earlier failure says nothing about this attempt
        self._continue_recovery(now)
        return True

    def _continue_recovery(self, now: float) -> None:
        """Continue a pending recovery request from an operator.

        Reply to the request if its record is on disk or the write has failed. Otherwise, start the write. The request
        is dropped if the node that sent it has disconnected.
        """
        waiting = self._recovery
        if waiting is None or self.cluster.members.get(waiting.member.node) is not waiting.member:
            self._recovery = None
            return
        is_stored = self.file.stored == waiting.record
        if not is_stored and not self.file.error:
            self.file.save(waiting.record, now)
            return
        self._recovery = None
        member = waiting.member
        reason = Reason.WAITING if is_stored else Reason.DISK_FAILED
        self.cluster.send(
            member,
            Message(
                MessageKind.NODE_LIST_REPLY,
                seq=waiting.seq,
                list_type=ListType.MEMBERSHIP,
                ring=member.ring,
                vote=Vote.WAIT_FOR_REPLY,
                answer=self._explain(reason, waiting.record.origin),
            ),
        )

    # --- the decision ------------------------------------------------------------------------------------------------

    def _decide(self, now: float, replying: Member | None = None) -> None:
        """Choose the ring that gets the vote, and notify the nodes whose vote has changed.

        replying: the node whose request is being handled. It gets its vote in the reply, not in a separate message.
        """
        self._log.now = now
        self.waiting_for = self.waiting_until = None
        self._config = self._newest_config()
        parts = self._parts()
        chosen = self._choose([part for part in parts if part.judgment.vote])
        for part in parts:
            if part is not chosen:
                reason = Reason.NOT_CHOSEN if part.judgment.vote else part.judgment.reason
                self._answer(part.stores, part.members, Vote.NACK, reason, now, replying)
        for member in self.cluster.members.values():
            if member.stores is not None and not member.released and not self._is_configured(member):
                self._answer(member.stores, [member], Vote.NACK, Reason.NOT_CONFIGURED, now, replying)
        if chosen is not None:
            self._vote_for(chosen, parts, now, replying)

    def _vote_for(self, part: Part, parts: list[Part], now: float, replying: Member | None) -> None:
        """Give the arbiter's vote to the partition `part`, or postpone the vote until it is safe to give."""
        stores = part.stores
        has_vote = stores.ring == self._granted.ring
        if not has_vote and self._must_wait(part, parts, now):
            self._explain_delay(part, now)
            return
        record = self._record(stores.origin, part.judgment.record or WitnessRecord())
        may_record = self.file.witness(stores.origin) is not None or part.is_reported_by_majority()
        if record != self.file.stored and self._recovery is None and may_record:
            self.file.save(record, now)
        if not part.is_majority and self.file.witness(stores.origin) != record.witness:
            if self.file.error and not has_vote:
                self._answer(stores, part.members, Vote.NACK, Reason.DISK_FAILED, now, replying)
            self.waiting_for = Reason.DISK_FAILED if self.file.can_write is False else Reason.WAITING
            self._explain_delay(part, now)
            return
        if part.is_majority:
            self._granted.unknown_until = -inf  # this ring shares a node with every earlier one that had the vote
        self._granted.give(stores.ring, part.nodes)
        for member in part.members:
            self._granted.deliver(member.node, now + member.hold)
        self._answer(stores, part.members, Vote.ACK, Reason.VOTED, now, replying)

    def _must_wait(self, part: Part, parts: list[Part], now: float) -> bool:
        """Return True if the vote for `part` must be delayed.

        The vote is delayed while an older vote may still be valid. It is also delayed briefly if other connected nodes
        have not reported their ring yet, because they may form a better partition.
        """
        blocked = self._granted.blocked_until(part.stores.ring, part.nodes, now)
        if blocked is not None:
            self.waiting_for, self.waiting_until = Reason.WAITING, blocked
            return True
        if part.is_majority:
            return False
        stored = self.file.witness(part.stores.origin)
        if now < self._granted.unknown_until and (stored is None or stored.ring != part.stores.ring):
            self.waiting_for, self.waiting_until = Reason.RESTARTED, self._granted.unknown_until
            return True
        until = self._reported[part.stores.ring][0] + max(member.heartbeat for member in part.members) / 2
        settled = {member.node for each in parts for member in each.members}.union(part.nodes)
        others = [each for each in self.cluster.members.values() if each.node not in settled and not each.released]
        if others and now < until:
            self.waiting_for, self.waiting_until = Reason.WAITING, until
            return True
        return False

    def _parts(self) -> list[Part]:
        """Return the current partitions. A ring is omitted once one of its members has installed a later ring."""
        members = [member for member in self.cluster.members.values() if member.stores and not member.released]
        used = {member.stores.ring for member in members if member.stores}
        self._reported = {ring: known for ring, known in self._reported.items() if ring in used}
        newest = {member.node: member.ring.seq for member in self.cluster.members.values()}
        for ring, (_, stores) in self._reported.items():
            for each in stores.nodes:
                newest[each.node] = max(newest.get(each.node, 0), ring.seq)
        parts: dict[RingId, Part] = {}
        for ring, (_, stores) in self._reported.items():
            if all(newest[each.node] <= ring.seq for each in stores.nodes):
                parts[ring] = Part(stores, [], judge(self.file.witness(stores.origin), stores))
        for member in members:
            if member.stores and member.stores.ring in parts and self._is_configured(member):
                parts[member.stores.ring].members.append(member)
        return [part for part in parts.values() if part.members]

    def _choose(self, parts: list[Part]) -> Part | None:
        """Return the partition that should have the vote, or None.

        parts: the partitions whose stores qualify for the vote.
        """
        for part in parts:
            if part.stores.ring == self._granted.ring:
                return part
        return max(parts, key=self._rank, default=None)

    def _rank(self, part: Part) -> tuple[bool, int, int, int, bool, int]:
        nodes = part.nodes
        keep = all(member.keep_active for member in self.cluster.members.values())
        score, connected = self.cluster.score(nodes)
        had_vote = len(self._granted.members.intersection(nodes)) if keep else 0
        is_preferred = self.cluster.preferred(self._config[1] or nodes) in nodes
        return part.is_majority, score, connected, had_vote, is_preferred, -min(nodes)

    # --- facts -------------------------------------------------------------------------------------------------------

    def _newest_config(self) -> tuple[int, tuple[NodeId, ...]]:
        """Return the version and the nodes of the newest configuration, or (0, ()) if none is known."""
        members, stored = self.cluster.members.values(), self.file.stored
        known = [(member.config_version or 0, member.config) for member in members if member.config]
        if stored is not None and any(member.stores and member.stores.origin == stored.origin for member in members):
            known.append((stored.config_version, stored.nodes))
        return max(known, default=(0, ()))

    def _is_configured(self, member: Member) -> bool:
        return not self._config[1] or member.node in self._config[1]

    def _record(self, origin: RingId, witness: WitnessRecord) -> ClusterRecord:
        """Build the cluster record to write to disk. Its `hold` time is rounded up, so that it seldom changes."""
        stored = self.file.stored
        hold = stored.hold if stored is not None and stored.origin == origin else 1.0
        while hold < max((member.hold for member in self.cluster.members.values()), default=0.0):
            hold *= 2
        return ClusterRecord(origin, witness, hold, *self._config)

    def _others_know_at(self, member: Member, now: float) -> float:
        """Return the time by which the other members will know that `member` has lost the arbiter's vote."""
        alone = self._granted.members <= {member.node}
        return now if alone else now + member.hold - SILENT_HEARTBEATS * member.heartbeat

    # --- the answers -------------------------------------------------------------------------------------------------

    def _vote_of(self, member: Member) -> Vote:
        is_current = member.stores is not None and member.voted_ring == member.stores.ring
        return member.vote if is_current and member.vote else Vote.WAIT_FOR_REPLY

    def _answer(
        self, stores: Stores, members: list[Member], vote: Vote, reason: Reason, now: float, replying: Member | None
    ) -> None:
        """Send the vote for this ring to the members that have not received it yet."""
        answer = self._explain(reason, stores.origin)
        known = {(each.voted_ring, each.vote, each.answer.reason) for each in members if each.answer}
        news = [each for each in members if (each.voted_ring, each.vote, each.answer) != (stores.ring, vote, answer)]
        for member in news:
            loses_vote = vote == Vote.NACK and member.voted_ring == stores.ring and member.vote == Vote.ACK
            member.voted_ring, member.answer = stores.ring, answer
            if member is not replying or loses_vote:  # the answer to VOTE_INFO confirms the loss
                self.cluster.send_vote(member, vote, now, answer)
            member.record_vote(vote, now)
        if news and (stores.ring, vote, reason) not in known:
            nodes = ", ".join(str(each.node) for each in stores.nodes)
            self._log.info(
                f"arbiter: cluster {self.cluster.name}: ring {stores.ring} (nodes {nodes}): {EXPLANATIONS[reason]}"
            )

    def _explain_delay(self, part: Part, now: float) -> None:
        """Update the explanation (`answer`) of each node in `part` that is waiting, with the reason for the delay."""
        wait = 0.0 if self.waiting_until is None else self.waiting_until - now
        answer = self._explain(self.waiting_for or Reason.WAITING, part.stores.origin, wait)
        for member in part.members:
            if member.voted_ring != part.stores.ring:
                self._update_answer(member, answer, now)

    def _explain(self, reason: Reason, origin: RingId, wait: float = 0.0) -> WitnessAnswer:
        """Build the explanation that accompanies a vote. `origin` identifies the node's store history."""
        record, stored = self.file.witness(origin), self.file.stored
        recorded = NO_RING if stored is None else stored.origin
        return WitnessAnswer(reason, record or WitnessRecord(), wait, self.file.can_write, record is not None, recorded)

    def _update_answer(self, member: Member, answer: WitnessAnswer, now: float) -> None:
        """Replace the explanation of a member's vote, without changing the vote.

        Send the new explanation if the arbiter's record or the state of its disk has changed.
        """
        old, member.answer = member.answer, answer
        if old is not None and replace(old, reason=answer.reason, wait=answer.wait) != answer:
            self.cluster.send_vote(member, Vote.NO_CHANGE, now, answer)


def _is_about(stores: Stores, member: Member) -> bool:
    """Return True if `stores` describes the ring that `member` has reported, and includes the member."""
    is_ring = stores.ring[:2] == member.ring[:2]
    return is_ring and any(each.node == member.node for each in stores.nodes)
