"""Chooses the leading log after a membership change, and decides in which mode the store may accept writes.

docs/internals/store-protocol.md specifies the rules and explains why they are safe. The choice is a pure function of
all members' reports. All members receive the reports at the same position in the total order, so they all make the same
choice.

A node in local mode (`clusterd --local`) writes alone. If the other nodes have written anything in the meantime, even
without a data majority, their writes must win. If they have written nothing, the local writes must be adopted. Two
rules ensure this:

- A local-mode epoch is recorded as NARROW, because no majority opened it. It therefore never outranks writes that a
  majority acknowledged. `status` shows such an epoch as forced, but its kind is not EpochKind.FORCED. That kind is used
  only for a recovery, or by a host that has left its cluster.
- The id of a local-mode epoch is derived from the ring id of the previous epoch. It therefore sorts after that epoch,
  but before every ring formed since.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field, replace

from cfs.log.log import NO_MARK, Mark
from cfs.log.records import START, EpochKind, LogPosition, VoterSet
from cfs.replication.messages import Health, Report
from transport.ids import NO_RING, NodeId, RingId

_INCARNATIONS = 1 << 32
_INCARNATION_SHARE = 256  # each epoch of local mode uses up at most 1/256 of the remaining incarnations


@dataclass(frozen=True, slots=True)
class LeaderChoice:
    """The result of a leader election: the state from which the members of one configuration continue.

    leader:      the leading node. None if the store cannot accept writes; `reason` then explains why in one sentence.
    alarm:       True if an operator must decide how to continue.
    first_start: True if no store exists anywhere, so an empty tree is created.
    base:        the end of the leader's log.
    voter_set:   the active voter set in the leader's log.
    pending:     a new voter set that is not known to be committed, with its log index; None if there is none.
    good:        members whose stores count toward a data majority.
    lost:        voters that are present, but whose stores do not count until they are resynced.
    committed:   the highest log index that any member reports as committed.
    half:        True if the good stores have exactly half of the votes. The other voters may have newer writes.
    witnessed:   True if a quorum device is configured. Half of the votes then suffice only with the arbiter's vote.
    rolled_back: members whose stores have lost writes, according to other members. These members must record the loss
                 even if the store does not open for writes.
    """

    leader: NodeId | None = None
    reason: str = ""
    alarm: bool = False
    first_start: bool = False
    kind: EpochKind = EpochKind.MAJORITY
    era: int = 0
    base: LogPosition = START
    parent: RingId = NO_RING
    voter_set: VoterSet = field(default_factory=VoterSet)
    pending: tuple[int, VoterSet] | None = None
    good: frozenset[NodeId] = frozenset()
    lost: frozenset[NodeId] = frozenset()
    committed: int = 0
    half: bool = False
    witnessed: bool = False
    rolled_back: frozenset[NodeId] = frozenset()

    @property
    def voter_sets(self) -> tuple[VoterSet, ...]:
        """The voter sets that must each have a majority present."""
        return (self.voter_set, self.pending[1]) if self.pending else (self.voter_set,)


def votes_of(nodes: Iterable[NodeId], voter_set: VoterSet) -> int:
    """Return the sum of these nodes' votes in a voter set."""
    return sum(voter_set.votes.get(node, 0) for node in nodes)


def total_votes(voter_set: VoterSet) -> int:
    """Return the sum of all votes in a voter set (D in docs/internals/store-protocol.md)."""
    return sum(voter_set.votes.values())


def format_nodes(nodes: Iterable[NodeId]) -> str:
    """Return the nodes as text: `1, 2, 5`, or `none`."""
    return ", ".join(str(node) for node in sorted(nodes)) or "none"


def name_nodes(nodes: Iterable[NodeId]) -> str:
    """Return the nodes as text with a leading noun: `node 1` or `nodes 1, 2, 5`."""
    listed = sorted(nodes)
    return f"{'node' if len(listed) == 1 else 'nodes'} {format_nodes(listed)}"


def _format_voters(voter_set: VoterSet) -> str:
    return format_nodes(node for node, votes in voter_set.votes.items() if votes)


def most_common(digests: list[bytes]) -> bytes:
    """Return the most common digest; in a tie, the first one. The digests must be sorted by node."""
    return Counter(digests).most_common(1)[0][0] if digests else b""


def choose_leader(ring: RingId, members: tuple[NodeId, ...], reports: dict[NodeId, Report]) -> LeaderChoice:
    """Choose the leader of the configuration `ring`.

    reports: member -> its report, for all members.
    """
    if all(report.health is Health.FRESH or report.end == START for report in reports.values()):
        made = _choose_first_start(members, reports)
        if made.leader is not None or not _has_good_store(reports):
            return made
    good = {node: report for node, report in reports.items() if report.health is Health.GOOD}
    if not good:
        return LeaderChoice(reason=f"no usable store on {name_nodes(members)}")
    clusters = {report.origin for report in good.values() if report.end != START}
    if not clusters:
        clusters = {max(report.origin for report in good.values())}
    for node in [node for node, report in good.items() if report.end == START and report.origin not in clusters]:
        del good[node]  # left over from a first start that had to be repeated
    if len(clusters) > 1:
        clusters -= _drop_local_mode_stores(good)
    if len(clusters) > 1:
        return LeaderChoice(reason=f"the stores belong to different clusters: {_describe_origins(good)}", alarm=True)
    rolled_back = _drop_rolled_back(good)
    _drop_different_trees(good)
    if not good:
        return LeaderChoice(reason=f"no usable store on {name_nodes(members)}", rolled_back=rolled_back)
    leader = _greatest_log(good)
    return replace(_describe_primary(ring, members, reports, good, leader), rolled_back=rolled_back)


def _describe_origins(good: dict[NodeId, Report]) -> str:
    """Return the nodes with good stores as text, grouped by cluster."""
    origins: dict[RingId, list[NodeId]] = {}
    for node, report in sorted(good.items()):
        origins.setdefault(report.origin, []).append(node)
    return " versus ".join(name_nodes(nodes) for nodes in origins.values())


def _has_good_store(reports: dict[NodeId, Report]) -> bool:
    return any(report.health is Health.GOOD for report in reports.values())


def _drop_local_mode_stores(good: dict[NodeId, Report]) -> set[RingId]:
    """Remove the stores created in local mode from `good`. Return the first epochs of the removed stores.

    Nothing is removed if all stores were created in local mode.
    """
    local = {node: report.origin for node, report in good.items() if began_in_local_mode(report)}
    if len(local) == len(good):
        return set()
    for node in local:
        del good[node]
    return set(local.values())


def _choose_first_start(members: tuple[NodeId, ...], reports: dict[NodeId, Report]) -> LeaderChoice:
    """Choose a leader for the cluster's first start, which creates an empty tree.

    This requires all configured nodes to be present. It is used only if no member has a log record, which means that
    nothing has ever been written.
    """
    lost = [node for node, report in reports.items() if report.health is Health.LOST]
    if lost:
        return LeaderChoice(
            reason=f"no member has a store with data, and the stores on {name_nodes(lost)} are lost or damaged"
        )
    lists = [report.nodes for report in reports.values()]
    nodes = lists[0]
    missing = set(nodes) - set(members)
    if any(other is not nodes and other != nodes for other in lists) or not nodes:
        return LeaderChoice(reason="no store yet, and the members' node lists differ")
    if missing:
        return LeaderChoice(
            reason=f"no store yet: the first start needs every configured node (missing: {format_nodes(missing)})"
        )
    if not any(nodes.values()):
        return LeaderChoice(reason="no configured node has a vote")
    return LeaderChoice(
        leader=min(nodes), first_start=True, voter_set=VoterSet(1, dict(nodes)), good=frozenset(members), committed=0
    )


def _drop_rolled_back(good: dict[NodeId, Report]) -> frozenset[NodeId]:
    """Remove from `good` the stores that have lost writes, according to other members. Return their node ids."""
    behind = frozenset(
        node
        for witness in good.values()
        for node, mark in witness.known.items()
        if node in good and mark > good[node].rank.majority
    )
    for node in behind:
        del good[node]
    return behind


def _drop_different_trees(good: dict[NodeId, Report]) -> None:
    """Remove from `good` each store whose tree differs from the most common tree at the same log position.

    Stores are compared only if they have the same log and have applied it up to the same index.
    """
    by_position: dict[tuple[LogPosition, int], list[NodeId]] = {}
    for node, report in sorted(good.items()):
        by_position.setdefault((report.end, report.applied), []).append(node)
    for nodes in by_position.values():
        digests = [good[node].digest for node in nodes]
        usual = most_common(digests)
        for node, digest in zip(nodes, digests, strict=True):
            if digest != usual:
                del good[node]


def _greatest_log(good: dict[NodeId, Report]) -> NodeId:
    """Return the node whose log has the highest rank, and should therefore lead.

    The position in `LogRank.majority` counts only if a data majority could have the record at that position. A voter
    could have the record if it is absent, has lost its store, or reports at least that position. For an epoch opened
    with the arbiter's vote, half of the votes are enough.

    Consider an epoch that only one node logged before the ring broke. Without this rule, it would outrank writes that
    were acknowledged without a data majority.
    """
    top = max(good, key=lambda node: (good[node].rank, -node))
    voter_set = good[top].voter_set
    votes_at: dict[Mark, int] = {}
    for node, report in good.items():
        votes_at[report.rank.majority] = votes_at.get(report.rank.majority, 0) + voter_set.votes.get(node, 0)
    witnessed = {span.ring_id for report in good.values() for span in report.tail if span.kind is EpochKind.WITNESSED}
    plausible = [NO_MARK]
    total = holding = total_votes(voter_set)  # `holding` loses the votes of the stores below each mark
    for mark in sorted(votes_at):
        if 2 * holding + (mark[0] in witnessed) > total:
            plausible.append(mark)
        holding -= votes_at[mark]

    def key(node: NodeId) -> tuple[int, Mark, Mark, bool, int]:
        standing = good[node].rank
        majority = plausible[bisect_right(plausible, standing.majority) - 1]
        return (standing.era, majority, standing.last, good[node].disk_ok, -node)

    return max(good, key=key)


def _epoch_at(report: Report, index: int) -> tuple[RingId, EpochKind] | None:
    """Return the ring and kind of the epoch that contains `index` in the reporting member's log.

    Return None if the log ends before `index`, or if the report does not cover it.
    """
    if index > report.end.index:
        return None
    for span in reversed(report.tail):
        if span.first_index <= index:
            return span.ring_id, span.kind
    return None


def _known_commit_index(good: dict[NodeId, Report], leader: NodeId) -> tuple[int, NodeId | None]:
    """Return the highest log index that any member reports as committed, and a conflicting member or None.

    A member conflicts with the leader if it has committed a record that the leader's log lacks. This applies only to
    records from MAJORITY or WITNESSED epochs, and only if both logs have the same era.
    """
    lead = good[leader]
    best = 0
    for node, report in sorted(good.items()):
        epoch, index = report.committed
        leader_epoch = _epoch_at(lead, index)
        oldest = lead.tail[0].first_index if lead.tail else 1
        if index == 0 or index < oldest or (leader_epoch is not None and leader_epoch[0] == epoch):
            best = max(best, index)
            continue
        member_epoch = _epoch_at(report, index)
        lasting = member_epoch is not None and member_epoch[1] in (EpochKind.MAJORITY, EpochKind.WITNESSED)
        if lasting and report.rank.era == lead.rank.era:
            return best, node
    return best, None


def _describe_primary(
    ring: RingId,
    members: tuple[NodeId, ...],
    reports: dict[NodeId, Report],
    good: dict[NodeId, Report],
    leader: NodeId,
) -> LeaderChoice:
    lead = good[leader]
    committed, contradicts = _known_commit_index(good, leader)
    if contradicts is not None:
        text = f"nodes {leader} and {contradicts} hold conflicting writes, both committed by a data majority"
        return LeaderChoice(
            reason=text + ": an operator must choose (docs/failures/two-different-histories.md)", alarm=True
        )
    others = set(lead.nodes) - good.keys()
    if began_in_local_mode(lead) and any(node not in reports or reports[node].health is Health.LOST for node in others):
        text = (
            f"the file system of node {leader} was created in local mode, "
            f"and {name_nodes(others)} may have the cluster's file system"
        )
        return LeaderChoice(
            reason=(
                f"{text}: the file system of node {leader} is adopted only when all nodes are present and none has a "
                "different one"
            ),
            good=frozenset(good),
        )
    newest = max(report.end.epoch for report in good.values())
    if newest >= ring:
        return LeaderChoice(
            reason=f"ring {ring} is older than epoch {newest} of the store: ring numbers have decreased", alarm=True
        )
    voter_set, pending = lead.voter_set, lead.pending
    if pending is not None and pending[0] <= committed:
        voter_set, pending = pending[1], None
    sets = (voter_set, pending[1]) if pending else (voter_set,)
    majority = all(2 * votes_of(members, one) > total_votes(one) for one in sets)
    witnessed = any(report.device for report in good.values())
    lost = frozenset(node for node in members if node in voter_set.votes and node not in good)
    if majority or witnessed:
        for one in sets:
            if 2 * votes_of(good, one) < total_votes(one):
                away = set(one.votes) - set(members)
                text = f"too few usable stores: only on {name_nodes(good)}; voters: {_format_voters(one)}"
                text += f"; lost: {format_nodes(lost)}" if lost else ""
                text += f"; absent: {format_nodes(away)}" if away else ""
                return LeaderChoice(reason=text, voter_set=one, good=frozenset(good), lost=lost, witnessed=witnessed)
    elif not votes_of(good, voter_set):
        text = f"none of the voters ({_format_voters(voter_set)}) is present with a usable store"
        return LeaderChoice(reason=text, lost=lost)
    return LeaderChoice(
        leader=leader,
        kind=EpochKind.MAJORITY if majority else EpochKind.WITNESSED if witnessed else EpochKind.NARROW,
        era=lead.rank.era,
        base=lead.end,
        parent=lead.end.epoch,
        voter_set=voter_set,
        pending=pending,
        good=frozenset(good),
        lost=lost,
        committed=committed,
        half=any(2 * votes_of(good, one) == total_votes(one) for one in sets),
        witnessed=witnessed,
    )


def local_mode_ring(last: RingId, me: NodeId, ring: RingId) -> RingId:
    """Return the ring id for the next local-mode epoch. It is `last` with a higher incarnation number.

    last: the id of the newest epoch in this node's log.
    ring: the id of the current ring, in which this node is alone. Its incarnation number is random and goes into the
          result. Two nodes, or two runs from the same disk, therefore get different ids from the same `last`.
    """
    if last == NO_RING:
        return RingId(0, me, max(1, ring.incarnation))
    chance = ring.incarnation + ring.seq
    room = (_INCARNATIONS - 1 - last.incarnation) // _INCARNATION_SHARE
    if not room:
        return RingId(last.seq, last.rep + 1, chance % _INCARNATIONS)
    return RingId(last.seq, last.rep, last.incarnation + 1 + chance % room)


def began_in_local_mode(report: Report) -> bool:
    """Return True if the reported store was created empty in local mode, and no majority has adopted it since.

    Real rings are numbered from 1. Only the first epoch of such a store has the ring number 0.
    """
    return report.origin != NO_RING and report.origin.seq == 0 and report.rank.majority == NO_MARK
