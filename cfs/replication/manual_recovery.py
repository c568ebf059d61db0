"""Makes one node's copy of the store authoritative at an operator's request.

This is necessary if the majority is permanently lost, or if two histories disagree. The chosen node appends two records
to its own log, although the store is not open for writes. The first starts a *forced* epoch with the next era number.
The second is a voter set that contains only this node. Both count as committed because the operator requested them.

The usual rules then apply: the log with the higher era leads, and members quarantine any writes that it lacks. The
other members join the voter set as soon as they have the state on disk. See docs/internals/store-protocol.md,
"Recovery".

The id of the forced epoch uses the ring number before the current one. It therefore sorts after every epoch in which
this node took part, and before every future epoch. An interrupted recovery has taken effect either completely or not at
all. Repeating a recovery only raises the era again.

A damaged or rolled-back store (docs/reference/guarantees.md, S6) can be recovered too. Its files cannot be trusted, so
a new store is built from the readable parts and the two records. The new store replaces the old one atomically.

A host that has left its cluster appends the same two records when it first starts standalone. It is then the only
configured node that can hold its tree. However, the host does not raise its era. No operator has decided that its tree
should replace the cluster's tree if the host ever returns.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from cfs.log.log import NO_MARK, Mark, ReplicatedLog
from cfs.log.records import START, EpochKind, EpochRecord, Lineage, RecordKind, VoterSet
from cfs.replication.leader_choice import name_nodes, total_votes, votes_of
from cfs.replication.local_store import LocalStore
from cfs.replication.messages import NO_DIGEST, Health, Report
from cfs.replication.primary import Primary
from cfs.replication.witness import QuorumDevice
from transport.core import Log as Logger
from transport.errors import Refused
from transport.events import ConfigurationChange
from transport.ids import MAX_NODE_ID, NO_RING, NodeId, RingId
from transport.witness import RecoveryClaim

MAX_UNFINISHED = 1000
"""The maximum number of recoveries that the arbiter may have recorded, but no node has completed. An arbiter that
claims more could use up all eras, because nodes adopt the highest one."""


def recovery_ring(ring: RingId, me: NodeId) -> RingId:
    """Return the id of the epoch that a recovery on node `me` starts. The id sorts just before `ring`."""
    return RingId(ring.seq - 1, MAX_NODE_ID + me, ring.incarnation)


def recovery_records(log: ReplicatedLog, ring: RingId, me: NodeId, era: int) -> tuple[EpochRecord, VoterSet]:
    """Return the bodies of the two log records of a recovery: a forced epoch, and a voter set with only this node.

    If `era` is higher than the current era, the records also make this node the leader.
    """
    latest = log.voter_sets(log.end.index)[0]
    name = recovery_ring(ring, me)
    first = log.end.index + 1
    epoch = EpochRecord(
        ring_id=name,
        parent=log.end.epoch,
        first_index=first,
        voter_set=latest.version,
        kind=EpochKind.FORCED,
        era=era,
        holders=(me,),
    )
    return epoch, VoterSet(latest.version + 1, {me: 1})


def recovered_log(store: LocalStore, ring: RingId, me: NodeId, era: int, origin: RingId) -> ReplicatedLog:
    """Return the new log for a LOST store that is being recovered. The log ends with the two recovery records.

    origin: the first epoch in the other members' logs, or NO_RING if they have none. It is used if this store has lost
            its own first epoch.
    """
    old, index = store.log, store.state.index
    epoch, voter_set = recovery_records(old, ring, me, era)
    lineage = old.lineage(index)
    if store.partial:
        # Without common epochs, the other members fetch the whole tree, and quarantine theirs.
        origin = next(one for one in (old.origin, origin, epoch.ring_id) if one != NO_RING)
        first = EpochRecord(origin, NO_RING, 0, lineage.voter_set.version, EpochKind.MAJORITY, 0, ())
        lineage = Lineage((first,), lineage.voter_set)
    log = ReplicatedLog(old.position_at(index) or START, lineage)
    log.extend(old.slice(index, old.end.index))
    log.append_new(epoch.ring_id, RecordKind.EPOCH, epoch.encode())
    log.append_new(epoch.ring_id, RecordKind.VOTER_SET, voter_set.encode())
    return log


def best_copy(primary: Primary, me: NodeId) -> NodeId | None:
    """Return the member whose copy would lose the least data in a recovery; None if no member has had a store.

    Copies are ranked by these criteria, in order: a complete tree over a partial one, a later log over an earlier one,
    and a healthy store over a damaged one. In a tie, the node `me` wins.
    """
    good = primary.choice.good if primary.choice is not None else frozenset()
    origins = {report.origin for node, report in primary.reports.items() if node in good}
    copies = {
        node: (report.digest != NO_DIGEST, report.rank, node in good, node == me, -node)
        for node, report in primary.reports.items()
        if node in good
        or (report.health is not Health.FRESH and report.disk_ok and (not origins or report.origin in origins))
    }
    return max(copies, key=copies.__getitem__, default=None)


def is_resync_coming(primary: Primary) -> bool:
    """Return True if the members' LOST stores will be resynced automatically, without an operator."""
    choice = primary.choice
    if choice is None or choice.leader is None or primary.narrow:
        return False
    return primary.opened or not (choice.half and choice.witnessed)


def has_good_copy(store: LocalStore) -> bool:
    """Return True if this node has a complete, intact copy."""
    return store.health is Health.GOOD and not store.replacing and store.log.end != START


def find_objection(me: NodeId, primary: Primary, store: LocalStore) -> str:
    """Return the reason this node's copy must not become authoritative, in one sentence; "" if there is none."""
    choice = primary.choice
    lost = store.health is Health.LOST and not store.replacing
    if not has_good_copy(store) and not lost:
        best = best_copy(primary, me) if store.health is Health.FRESH and not is_resync_coming(primary) else None
        other = "" if best is None else f": run the recovery on node {best}"
        return f"this node's copy is not usable: {store.read_refusal() or 'it is being replaced'}{other}"
    if store.corrupt:
        return f"this node's copy is not usable: {store.trouble}. Restart clusterd to load it from disk"
    if choice is None:
        return "the members are still exchanging the states of their stores: try again"
    if lost:
        return _find_objection_to_lost(me, primary, store)
    if primary.opened:
        if primary.kind == "majority":
            return "a data majority is present: there is nothing to recover"
        return "" if me in primary.ready else "this node is catching up: try again later, or on another node"
    if choice.alarm:
        clusters = {report.origin for report in primary.reports.values() if report.health is Health.GOOD}
        return (
            f"{choice.reason}: move the stores that you do not want to keep out of the way" if len(clusters) > 1 else ""
        )
    # No store counts as good if only nodes without votes are present, but one of them may still be ahead.
    best = best_copy(primary, me)
    if best is None or best == me or not (choice.good or primary.reports[best].health is Health.GOOD):
        return ""
    return f"node {best} has later writes than this node: run the recovery on that node"


def _find_objection_to_lost(me: NodeId, primary: Primary, store: LocalStore) -> str:
    """Return the reason this node's LOST store must not become authoritative, in one sentence; "" if there is none."""
    if is_resync_coming(primary):
        return "the other nodes are restoring this node's copy: there is nothing to recover"
    if primary.choice is not None and primary.choice.alarm:
        return "this node's copy is damaged, and two other histories conflict: run the recovery on one of their nodes"
    best = best_copy(primary, me)
    if best is None or best == me:
        return ""
    # Only an operator can weigh the later writes of a partial tree against the files that it lacks.
    if store.partial and store.log.rank() > primary.reports[best].rank:
        return ""
    return f"node {best} has a better copy than this node: run the recovery on that node"


@dataclass(frozen=True, slots=True)
class MemberCopy:
    """One member's copy, according to its report.

    reliable:  True if the copy is healthy and can be trusted.
    same:      True if the copy's tree equals this node's.
    unsettled: number of writes that are in the log but not yet in the tree. They take effect if this copy leads. None
               if the number is unknown.
    partial:   True if the copy's tree lacks entries.
    """

    node: NodeId
    reliable: bool
    revision: int
    index: int
    epoch: RingId
    era: int
    same: bool
    unsettled: int | None = None
    partial: bool = False


@dataclass(frozen=True, slots=True)
class RecoverySurvey:
    """The information that an operator needs to choose a copy of the store for a recovery, including possible losses.

    copies:    the members' copies, sorted by node id.
    leader:    the current leader; None if the store cannot accept writes, or no leader has been chosen yet.
    needed:    True if a recovery may be needed, because no data majority has opened the store for writes.
    alarm:     True if two histories disagree.
    why:       the reason why writes are currently refused; "" if they are accepted.
    absent:    the voters that are not present.
    gone:      the absent voters, and the present voters whose copies are not reliable.
    outvoted:  True if the nodes in `gone` may have acknowledged writes that no present copy has. This requires a
               majority of the votes, or half of them if the arbiter may have voted for other nodes.
    ahead:     absent voters that are known to have stored records that this node lacks. The arbiter's record is one
               source of this information.
    objection: see `find_objection`.
    loss:      the data that this node's copy may lack because it is damaged; "" if the copy is healthy.
    """

    copies: tuple[MemberCopy, ...]
    leader: NodeId | None
    needed: bool
    alarm: bool
    why: str
    era: int
    absent: tuple[NodeId, ...]
    gone: tuple[NodeId, ...]
    outvoted: bool
    ahead: tuple[NodeId, ...]
    objection: str
    loss: str = ""


def make_survey(
    me: NodeId, primary: Primary, store: LocalStore, device: QuorumDevice, seen: Mapping[NodeId, Mark], why: str
) -> RecoverySurvey:
    """Collect the information that an operator needs to choose a copy of the store for a recovery.

    seen: for each other member, the highest log position that it has claimed to have on disk, in any ring.
    why:  the reason why writes are currently refused; "" if they are accepted.
    """
    choice, log = primary.choice, store.log
    # Another member may know a newer voter set, in which the absent nodes were a majority by themselves.
    same = [one for one in primary.reports.values() if one.health is Health.GOOD and one.origin == log.origin]
    known_sets = log.voter_sets(store.committed)[0], *(one.voter_set for one in same)
    voter_set = max(known_sets, key=lambda one: one.version)
    absent = tuple(sorted(node for node, votes in voter_set.votes.items() if votes and node not in primary.members))
    known = log.holder_marks()
    mine = log.rank().majority
    ahead = tuple(
        node
        for node in absent
        if node in device.newer_holders or max(seen.get(node, NO_MARK), known.get(node, NO_MARK)) > mine
    )
    held = primary.opened and primary.kind == "majority"
    copies = tuple(_describe_copy(me, node, primary, store) for node in sorted(primary.reports))
    lost = {copy.node for copy in copies if not copy.reliable and voter_set.votes.get(copy.node)}
    gone = tuple(sorted({*absent, *lost}))
    return RecoverySurvey(
        copies=copies,
        leader=choice.leader if choice else None,
        needed=not held,
        alarm=bool(choice and choice.alarm),
        why=why,
        era=log.era,
        absent=absent,
        gone=gone,
        outvoted=2 * votes_of(gone, voter_set) + device.withholds_vote > total_votes(voter_set),
        ahead=ahead,
        objection=find_objection(me, primary, store),
        loss="" if store.health is Health.FRESH else store.loss or store.trouble,
    )


def _describe_copy(me: NodeId, node: NodeId, primary: Primary, store: LocalStore) -> MemberCopy:
    """Describe one member's copy.

    The member's report dates from the start of this configuration. A ready member also has all writes since then.
    """
    report: Report = primary.reports[node]
    state, log = store.state, store.log
    if node == me or (primary.opened and {node, me} <= primary.ready):
        good = store.health is Health.GOOD
        behind = log.slice(state.index, log.end.index) if node == me else []
        writes = sum(record.kind is RecordKind.OPERATION for record in behind)
        return MemberCopy(
            node=node,
            reliable=good,
            revision=state.revision,
            index=log.end.index,
            epoch=log.end.epoch,
            era=log.era,
            same=True,
            unsettled=writes,
            partial=store.partial,
        )
    good = report.health is Health.GOOD and (
        primary.choice is None or not primary.choice.good or node in primary.choice.good
    )
    same = (report.revision, report.digest) == (state.revision, state.digest())
    return MemberCopy(
        node=node,
        reliable=good,
        revision=report.revision,
        index=report.end.index,
        epoch=report.end.epoch,
        era=report.rank.era,
        same=same,
        partial=report.digest == NO_DIGEST,
    )


def newcomer_objection(ring: RingId, members: tuple[NodeId, ...], expected: frozenset[NodeId]) -> str:
    """Return the reason for aborting a recovery because other nodes have rejoined; "" if none have.

    expected: the members at the time of the operator's request.
    """
    more = set(members) - expected
    return f"{name_nodes(more)} rejoined on ring {ring}" if more else ""


class ManualRecovery:
    """Carries out a requested recovery at the beginning of the next configuration."""

    def __init__(self, me: NodeId, store: LocalStore, device: QuorumDevice, standalone: bool, logger: Logger) -> None:
        self._me = me
        self._store = store
        self._device = device
        self._standalone = standalone
        self._logger = logger
        self._members: frozenset[NodeId] | None = None  # at the time of the operator's request
        self._era = 0
        self._health = Health.GOOD  # of the store, at the same time
        self._origin = NO_RING
        self.adopting = False
        """True while the recovered copy of a LOST store is being written."""

    @property
    def requested(self) -> bool:
        return self._members is not None or self.adopting

    def claim(self, primary: Primary) -> RecoveryClaim | None:
        """Return the recovery claim that the arbiter must record first; None without a quorum device.

        Raises Refused if the era in the arbiter's current record is implausibly high.
        """
        if not self._device.configured:
            return None
        return RecoveryClaim(self._next_era(primary), primary.ring, self._me)

    def _next_era(self, primary: Primary) -> int:
        """Return the era number for a new recovery: one more than the highest era of any member or the arbiter.

        The arbiter's era is higher than the members' if earlier recoveries did not finish. Raises Refused if the
        difference exceeds MAX_UNFINISHED.
        """
        answer = self._device.answer
        known = max([self._store.log.era, *(report.rank.era for report in primary.reports.values())])
        recorded = answer.record.era if answer is not None else 0
        if recorded > known + MAX_UNFINISHED:
            raise Refused(
                f"the arbiter's record of this cluster cannot be right: era {recorded}, but the store has era {known}. "
                "Delete the record on the arbiter's host, and restart the arbiter (docs/how-to/change-the-arbiter.md)"
            )
        return max(known, recorded) + 1

    def request(self, primary: Primary, recorded: RecoveryClaim | None, arbiter_lost: bool) -> None:
        """Request a recovery (see Replica.request_recovery). Raises Refused if the recovery is not allowed."""
        reason = find_objection(self._me, primary, self._store)
        if not reason and self._device.configured and not arbiter_lost:
            reason = self._claim_objection(primary, recorded)
        if reason:
            raise Refused(reason)
        self._era = recorded.era if recorded is not None else self._next_era(primary)
        self._origin = max((report.origin for report in primary.reports.values()), default=NO_RING)
        self._members, self._health = frozenset(primary.members), self._store.health

    def _claim_objection(self, primary: Primary, recorded: RecoveryClaim | None) -> str:
        if recorded is None:
            return "the arbiter must record the recovery first, otherwise it could vote for nodes without these writes"
        if (recorded.ring, recorded.node) != (primary.ring, self._me) or recorded.era <= self._store.log.era:
            return "the cluster membership has changed since the arbiter recorded the recovery: try again"
        return ""

    def on_configuration(self, change: ConfigurationChange, trouble: str, now: float) -> None:
        """Carry out a requested recovery at the start of a configuration, before any member has sent its report.

        trouble: the reason why this node cannot write to its disk; empty if it can.
        """
        if self._members is not None:
            self._recover(change, self._members, trouble, now)
            self._members = None
        if self._standalone:
            self._leave_cluster(change, trouble)

    def _recover(self, change: ConfigurationChange, expected: frozenset[NodeId], trouble: str, now: float) -> None:
        store, reason = self._store, newcomer_objection(change.ring_id, change.members, expected)
        if reason or store.health is not self._health or store.corrupt or store.replacing or trouble:
            self._logger.error(f"store: recovery aborted: {reason or 'the copy on this node is no longer usable'}")
            return
        if store.health is Health.LOST:
            self._logger.warning(f"store: recovering the readable part of this store: {store.loss or store.trouble}")
            store.adopt_own(recovered_log(store, change.ring_id, self._me, self._era, self._origin), now)
            self.adopting = True
            return
        store.append_recovery(*recovery_records(store.log, change.ring_id, self._me, self._era))
        self._logger.warning(f"store: forced recovery: this node's data is now authoritative (era {self._era})")

    def _leave_cluster(self, change: ConfigurationChange, trouble: str) -> None:
        """Make a host that has left its cluster the only holder of its tree, using the same records as a recovery."""
        store = self._store
        active, pending = store.log.voter_sets(store.committed)
        if pending is None and active.votes.keys() <= {self._me}:  # already done, or no data yet
            return
        if change.members == (self._me,) and has_good_copy(store) and not trouble:
            store.append_recovery(*recovery_records(store.log, change.ring_id, self._me, store.log.era))
            self._logger.info("store: this host has left its cluster and now has the only copy of its files")
