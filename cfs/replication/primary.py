"""Decides when the members of a ring configuration may accept writes, and how far their log is committed.

**The commit rule.** Index i is committed once the *required set* has it on disk, and i is not below the first record of
this epoch. Earlier records are committed only together with that one, because a later leader could still replace them.
The leader election (leader_choice.py) fixes one of three modes until the configuration ends:

    mode       the good stores have                required set
    majority   more than half of the votes         any data majority; of two voters that are both present, both
    witnessed  half of them, and an arbiter        all holders; the arbiter's record names them to every later ring
    narrow     fewer, although there is a quorum   all ready members; a later majority may overrule these writes

While a new voter set is *pending* at index p, an index from p on needs a data majority of both sets.

good:     a store that counts toward a data majority, because it has lost nothing that it has acknowledged.
half:     the good stores have exactly half of the votes, so the other voters may have newer writes.
ready:    a member that has the leader's log, has said so with READY, and has not revoked that with LOST.
opened:   true from the moment at which enough members are ready. The configuration is then an *open primary*.
holders:  the members that were ready at that moment.
claim:    the highest index that a member reports to have on disk.

Only ordered messages change this state, except for the claims. So it is the same on all members at the same position in
the order. docs/internals/store-protocol.md has the proofs.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace

from cfs.log.log import VoterSets
from cfs.log.records import EpochKind, EpochRecord, VoterSet
from cfs.replication.leader_choice import LeaderChoice, choose_leader, total_votes, votes_of
from cfs.replication.messages import Need, Ready, Report
from transport.ids import NodeId, RingId


def is_required_set(nodes: set[NodeId], voter_set: VoterSet, members: tuple[NodeId, ...]) -> bool:
    """Return True if these nodes form a data majority.

    If there are only two voters and both are present, both are required.
    """
    voters = {node for node, votes in voter_set.votes.items() if votes}
    if len(voters) == 2 and voters <= set(members):
        return voters <= nodes
    return 2 * votes_of(nodes, voter_set) > total_votes(voter_set)


def has_half(nodes: Collection[NodeId], voter_set: VoterSet) -> bool:
    """Return True if these nodes have at least half of the votes, so every data majority includes one of them."""
    return 2 * votes_of(nodes, voter_set) >= total_votes(voter_set)


def has_majority(nodes: Collection[NodeId], sets: VoterSets) -> bool:
    """Return True if these nodes have more than half of the votes in the active voter set and in any pending one."""
    active, pending = sets
    return all(2 * votes_of(nodes, one) > total_votes(one) for one in ((active, pending[1]) if pending else (active,)))


def majority_index(claims: dict[NodeId, int], voter_set: VoterSet, members: tuple[NodeId, ...]) -> int:
    """Return the highest log index that a data majority has on disk, according to `claims` (see `is_required_set`)."""
    total = held = 0
    voters: list[tuple[int, int, NodeId]] = []
    for node, votes in voter_set.votes.items():
        if votes:
            total += votes
            voters.append((claims.get(node, 0), votes, node))
    voters.sort()
    if len(voters) == 2 and voters[0][2] in members and voters[1][2] in members:
        return voters[0][0]
    while voters:
        claim, votes, _ = voters.pop()
        held += votes
        if 2 * held > total:  # like `is_required_set`, but faster: runs after every message
            return claim
    return 0


class Primary:
    """The replication state that all members of one ring configuration share.

    first_report:     the first store report that was delivered; None if there is none yet.
    attempt:          the number of leader elections so far.
    claims:           member -> the highest log index that it claims to have on disk.
    failed_disks:     the members that cannot store writes, because their disk has failed or hangs, or they have fallen
                      behind. A member is added by its report or its LOST message, and removed by its next READY.
    needs:            member -> its NEED message, for members still waiting for a transfer, in order of request.
    transfer_number:  the sequence number of the most recently started transfer.
    source, target:   the sender and receiver of that transfer; None if none has started since the leader election.
    latest_voter_set: the newest voter set in the log.
    local_mode:       True if this node is alone in local mode. In that case, it never counts as a majority
                      (cfs/replication/leader_choice.py).
    """

    def __init__(self, ring: RingId, members: tuple[NodeId, ...], local_mode: bool = False) -> None:
        self.ring = ring
        self.local_mode = local_mode
        self.members = members
        self.reports: dict[NodeId, Report] = {}
        self.first_report: Report | None = None
        self.choice: LeaderChoice | None = None
        self.attempt = 0
        self.ready: set[NodeId] = set()
        self.opened = False
        self.first_index = 0
        self.holders: tuple[NodeId, ...] = ()
        self.latest_voter_set = VoterSet()
        self.claims: dict[NodeId, int] = {}
        self.needs: dict[NodeId, Need] = {}
        self.transfer_number = 0
        self.source: NodeId | None = None
        self.target: NodeId | None = None
        self.failed_disks: set[NodeId] = set()

    def on_report(self, sender: NodeId, report: Report) -> bool:
        """Store a member's report.

        Return True if all reports have now arrived and a leader has been chosen. An open primary ignores reports.
        """
        if sender not in self.members or self.opened:
            return False
        first = self.first_report
        if report.same_lists:
            if first is None:  # no honest member sends this
                return False
            report = replace(report, nodes=first.nodes, voter_set=first.voter_set, pending=first.pending)
        elif first is None:
            self.first_report = report
        self.reports[sender] = report
        if len(self.reports) < len(self.members):
            return False
        self.choice = choose_leader(self.ring, self.members, self.reports)
        if self.local_mode:
            self.choice = replace(self.choice, kind=EpochKind.NARROW, half=False)
        self.attempt += 1
        self.ready.clear()
        self.needs.clear()
        self.source = self.target = None  # chunks from before this choice may still arrive
        self.failed_disks = {node for node, one in self.reports.items() if not one.disk_ok}
        narrow = self.choice.kind is EpochKind.NARROW
        pending = self.choice.pending
        self.latest_voter_set = pending[1] if pending and not narrow else self.choice.voter_set
        return True

    def on_ready(self, sender: NodeId, message: Ready) -> bool:
        """Handle a READY message. Return True if it was the last one needed to open the store for writes."""
        choice = self.choice
        if choice is None or choice.leader is None or sender not in self.members or message.attempt != self.attempt:
            return False
        if self.opened:
            self.ready.add(sender)
            self.failed_disks.discard(sender)
            return False
        if (message.index, message.chain) != (choice.base.index, choice.base.chain):
            return False
        self.ready.add(sender)
        self.failed_disks.discard(sender)
        if not self._can_open(choice):
            return False
        self.opened = True
        self.first_index = choice.base.index + 1
        self.holders = tuple(sorted(self.ready))
        return True

    def on_lost(self, sender: NodeId) -> None:
        self.ready.discard(sender)
        if sender in self.members:
            self.failed_disks.add(sender)

    def _can_open(self, choice: LeaderChoice) -> bool:
        required = {node for node in choice.good if node in choice.voter_set.votes}
        if choice.kind is EpochKind.NARROW:
            required -= self.failed_disks
            return bool(votes_of(required, choice.voter_set)) and required <= self.ready
        if choice.witnessed and choice.half and not required <= self.ready:
            return False  # less than half of the data never opens a primary
        if self.witnessed:  # of a pending voter set too, because the holders stay the same until the ring ends
            return all(has_half(self.ready, one) for one in choice.voter_sets)
        return all(is_required_set(self.ready, one, self.members) for one in choice.voter_sets)

    def epoch_record(self) -> EpochRecord:
        """Return the epoch's first record. The primary must be open."""
        choice = self.choice
        assert choice is not None
        return EpochRecord(
            ring_id=self.ring,
            parent=choice.parent,
            first_index=self.first_index,
            voter_set=choice.voter_set.version,
            kind=choice.kind,
            era=choice.era,
            holders=self.holders,
        )

    @property
    def lost(self) -> frozenset[NodeId]:
        """The present voters whose stores do not count toward a data majority until they are resynced."""
        return self.choice.lost if self.choice is not None else frozenset()

    @property
    def narrow(self) -> bool:
        """True if the members have neither a data majority nor the arbiter's vote, so their writes may be lost."""
        return self.choice is not None and self.choice.kind is EpochKind.NARROW

    @property
    def witnessed(self) -> bool:
        """True if the members have only half of the store's votes, so they need the arbiter's vote to write."""
        return self.choice is not None and self.choice.kind is EpochKind.WITNESSED

    @property
    def kind(self) -> str:
        """The kind of primary that is open or may open, as shown in status and logs: majority, narrow or forced."""
        return "forced" if self.local_mode else "narrow" if self.narrow or self.witnessed else "majority"

    @property
    def only_holders(self) -> tuple[NodeId, ...]:
        """The nodes that have this epoch's writes, if they are not a data majority; otherwise empty."""
        if not self.opened or self.kind == "majority":
            return ()
        return self.holders if self.witnessed else tuple(sorted(self.ready))

    def transfer_source(self) -> NodeId | None:
        """Return the member that sends transfers, or None.

        This is the leader or, if the leader has fallen behind, the ready member with the lowest id.
        """
        if self.choice is None or self.choice.leader is None:
            return None
        if not self.opened or self.choice.leader in self.ready:
            return self.choice.leader
        return min(self.ready, default=None)

    def nodes_holding(self, index: int) -> set[NodeId]:
        """Return the nodes known to have the log on disk up to `index`.

        These are the nodes that have reported this index or a later one. If the index belongs to an earlier epoch, the
        result also includes every node that has sent READY.
        """
        if not self.opened:
            return set()
        claimed = {node for node, claim in self.claims.items() if claim >= index}
        return claimed | {*self.holders, *self.ready} if index < self.first_index else claimed

    def accepts(self, voter_set: VoterSet) -> bool:
        """Return True if this voter set may be logged now."""
        return self.opened and not self.narrow and (not self.witnessed or has_half(self.holders, voter_set))

    def progress(self) -> tuple[int, bool, int, int, int]:
        """Return a value that changes whenever a member becomes ready, fails, or stores the epoch's first record."""
        holding = sum(claim >= self.first_index for claim in self.claims.values()) if self.opened else 0
        return self.attempt, self.opened, len(self.ready), holding, len(self.failed_disks)

    def can_commit(self, sets: VoterSets) -> bool:
        """Return True if enough members are ready to commit a write now."""
        if not self.opened:
            return False
        if self.narrow:
            return bool(votes_of(self.ready, sets[0]))
        wanted = (sets[0], sets[1][1]) if sets[1] else (sets[0],)
        if self.witnessed:
            return self.ready.issuperset(self.holders) and all(has_half(self.holders, one) for one in wanted)
        return all(is_required_set(self.ready, one, self.members) for one in wanted)

    def is_held_up_by(self, node: NodeId, sets: tuple[VoterSet, ...]) -> bool:
        """Return True if no write can be committed in this ring, and the failed disk of `node` is one of the causes."""
        choice = self.choice
        if choice is None or choice.leader is None or self.narrow or node not in self.failed_disks:
            return False
        if self.witnessed and self.opened:
            return node in self.holders
        if choice.witnessed and choice.half and not self.opened and node in choice.good:
            return node in choice.voter_set.votes
        working = set(self.members) - self.failed_disks
        return not self.witnessed and any(
            one.votes.get(node) and not is_required_set(working, one, self.members) for one in sets
        )

    def commit_index(self, sets: VoterSets) -> int:
        """Return the highest log index that enough members have on disk to commit it.

        Return 0 if that index belongs to an earlier epoch.
        """
        if not self.opened:
            return 0
        active, pending = sets
        if self.narrow:
            if not votes_of(self.ready, active):
                return 0
            # Learners count too, because status shows them as holders.
            index = min(self.claims.get(node, 0) for node in self.ready)
        elif self.witnessed:  # LOST removes no holder: the arbiter's record says that all of them have every write
            index = min(self.claims.get(node, 0) for node in self.holders)
        else:
            index = majority_index(self.claims, active, self.members)
            if pending is not None and index >= pending[0]:
                both = majority_index(self.claims, pending[1], self.members)
                # From the pending set's own record on, it must agree. What precedes that record needs only the old set.
                index = max(min(index, both), pending[0] - 1)
        return index if index >= self.first_index else 0
