"""Assigns each connected node to its cluster, and selects the voting rule for that cluster."""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping

from quorum.device.cluster import Cluster, Member
from quorum.device.disk import Disk
from quorum.device.events import Event
from quorum.device.ffsplit import EvenSplit
from quorum.device.lms import LastNodeStanding, LastPartStanding
from quorum.device.records import ClusterRecord, RecordFile
from quorum.device.rules import VoteForAll, VotingRule
from quorum.device.status import ClusterStatus, MemberStatus
from quorum.device.types import Algorithm, TieBreaker
from quorum.device.wire import ErrorCode
from quorum.device.witnessed import WitnessedVotes
from quorum.rate_limited_log import RateLimitedLog
from transport.core import Log, earliest
from transport.errors import WireError

MAX_CLUSTERS = 1000
MAX_MEMBERS = 128
"""The maximum number of connected nodes in one cluster."""
RULES: dict[Algorithm, type[VotingRule]] = {
    Algorithm.TEST: VoteForAll,
    Algorithm.FFSPLIT: EvenSplit,
    Algorithm.TWO_NODE_LMS: LastNodeStanding,
    Algorithm.LMS: LastPartStanding,
}


class Clusters:
    """Tracks all clusters of the arbiter by name.

    A cluster of corosync nodes exists only while one of its nodes is connected. A cluster that uses the witness
    extension is kept after its last node disconnects, because its voting rule records which nodes had the vote.
    """

    __slots__ = ("_disk", "_events", "_log", "_rules", "_started_at", "_witnessed")

    def __init__(
        self, records: Mapping[str, bytes], started_at: float | None, disk: Disk, events: deque[Event], log: Log
    ) -> None:
        """Load the stored record of each cluster.

        started_at: the time of the arbiter's restart, or None if no votes can have been cast before this start.
        """
        self._events = events
        self._log = log
        self._started_at = started_at
        self._disk = disk
        self._rules: dict[str, VotingRule] = {}
        self._witnessed: dict[str, WitnessedVotes] = {}
        for name, data in sorted(records.items()):
            try:
                self._add_witnessed(name, ClusterRecord.decode(data))
            except WireError as error:
                log.error(f"arbiter: the record of cluster {name} is unreadable and will be ignored: {error}")

    def join(self, name: str, member: Member, algorithm: Algorithm, tie_breaker: TieBreaker) -> VotingRule | ErrorCode:
        """Add a node to its cluster. Return the cluster's voting rule, or an error code if the node is refused."""
        rule = self._rules.get(name)
        if rule is None:
            rule = self._create(name, member, algorithm)
            if rule is None:
                return ErrorCode.INTERNAL
            rule.cluster.algorithm, rule.cluster.tie_breaker = algorithm, tie_breaker
        cluster = rule.cluster
        same_kind = algorithm == cluster.algorithm and isinstance(rule, WitnessedVotes) == (member.witness is not None)
        for other in cluster.members:
            if tie_breaker != cluster.tie_breaker:
                return ErrorCode.TIE_BREAKER_DIFFERS
            if not same_kind:
                return ErrorCode.ALGORITHM_DIFFERS
            if other == member.node:
                return ErrorCode.DUPLICATE_NODE_ID
        if len(cluster.members) >= MAX_MEMBERS:
            return ErrorCode.INTERNAL
        self._rules[name] = rule
        cluster.add(member)
        return rule

    def leave(self, rule: VotingRule, member: Member, now: float) -> None:
        """Remove a node whose connection has ended."""
        rule.on_gone(member, now)
        rule.cluster.members.pop(member.node, None)
        if not rule.cluster.members and self._rules.get(rule.cluster.name) is rule:
            del self._rules[rule.cluster.name]

    def forget(self, name: str) -> None:
        self._witnessed.pop(name, None)

    def restart(self, name: str, now: float) -> None:
        """Reset a cluster's state as if the arbiter had restarted. Only the record on disk is kept.

        As after a restart, a ring with only half of the store's votes must wait until the last vote has
        expired, unless the record names that ring.
        """
        if (old := self._witnessed.get(name)) is not None:
            log = RateLimitedLog(self._log)
            self._witnessed[name] = WitnessedVotes(Cluster(name, self._events), old.file, now, log)

    def rename(self, alias: str, name: str, now: float) -> None:
        """Rename the cluster `alias` to `name`, replacing any cluster of that name.

        The renamed cluster keeps its votes, but starts with an empty record.
        """
        rule, witnessed = self._rules.pop(alias, None), self._witnessed.pop(alias, None)
        if rule is None:
            return
        rule.cluster.name, self._rules[name] = name, rule
        if witnessed is rule:
            witnessed.file, self._witnessed[name] = RecordFile(name, None, self._disk), witnessed
            witnessed.handle_timeout(now)  # writes the first record

    def on_saved(self, receipt: int, error: str | None, now: float) -> None:
        self._disk.on_saved(receipt, error, now)
        for rule in self._witnessed.values():
            rule.on_saved(receipt, error, now)
            rule.report_disk(now)

    def next_timeout(self) -> float | None:
        return earliest(self._disk.next_timeout(), *(rule.next_timeout() for rule in self._rules.values()))

    def handle_timeout(self, now: float) -> None:
        if now >= self._disk.next_timeout():
            self._disk.handle_timeout(now)
            for witnessed in self._witnessed.values():
                witnessed.report_disk(now)
        for rule in self._rules.values():
            timeout = rule.next_timeout()
            if timeout is not None and now >= timeout:
                rule.handle_timeout(now)

    def status(self) -> tuple[ClusterStatus, ...]:
        return tuple(
            _describe(self._rules.get(name) or self._witnessed[name])
            for name in sorted(self._rules.keys() | self._witnessed.keys())
        )

    def _create(self, name: str, member: Member, algorithm: Algorithm) -> VotingRule | None:
        """Return the voting rule for a cluster whose first node is connecting; None if there are too many clusters."""
        if member.witness is not None:
            if name not in self._witnessed and len(self._witnessed) >= MAX_CLUSTERS:
                return None
            return self._witnessed.get(name) or self._add_witnessed(name, None)
        return RULES[algorithm](Cluster(name, self._events)) if len(self._rules) < MAX_CLUSTERS else None

    def _add_witnessed(self, name: str, stored: ClusterRecord | None) -> WitnessedVotes:
        file = RecordFile(name, stored, self._disk)
        rule = WitnessedVotes(Cluster(name, self._events), file, self._started_at, RateLimitedLog(self._log))
        self._witnessed[name] = rule
        return rule


def _describe(rule: VotingRule) -> ClusterStatus:
    cluster, members = rule.cluster, rule.cluster.members.values()
    witnessed = rule if isinstance(rule, WitnessedVotes) else None
    stored = witnessed.file.stored if witnessed else None
    return ClusterStatus(
        name=cluster.name,
        witness=witnessed is not None,
        algorithm=cluster.algorithm if members else None,
        tie_breaker=cluster.tie_breaker if members else None,
        keep_active_partition=bool(members) and all(member.keep_active for member in members),
        nodes=tuple(map(_describe_member, members)),
        voted=witnessed.voted if witnessed else None,
        record=stored.witness if stored else None,
        disk_error=witnessed.file.error if witnessed else "",
        waiting_for=witnessed.waiting_for if witnessed else None,
        waiting_until=witnessed.waiting_until if witnessed else None,
    )


def _describe_member(member: Member) -> MemberStatus:
    return MemberStatus(
        node=member.node,
        address=member.address,
        ring=member.ring,
        members=member.members,
        configured=member.config,
        config_version=member.config_version,
        vote=member.vote,
        reason=member.answer.reason if member.answer else None,
        since=member.since,
        heartbeat=member.heartbeat,
        heuristics=member.heuristics,
    )
