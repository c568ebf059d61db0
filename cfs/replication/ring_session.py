"""Runs the replica during one ring configuration: opens the store for writes, then logs and commits records.

It also reports this node's disk progress. No state in this module outlives the configuration. Each configuration gets a
new RingSession, and each leader election creates a new CatchUp and Readiness. All permanent state belongs to the
replica and is passed in as a ReplicaContext. See docs/internals/store-protocol.md, "The life of a configuration".
"""

from __future__ import annotations

import hashlib
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from math import inf

from cfs.events import Claim, Event, StoreSettings
from cfs.log.disk_requests import ProbeDisk, ReplaceStore
from cfs.log.durability import STALL_TIMEOUT
from cfs.log.log import Mark
from cfs.log.records import RecordKind
from cfs.replication import messages as wire
from cfs.replication.catchup import CatchUp
from cfs.replication.compare import TreeComparison
from cfs.replication.group_commit import GroupCommit
from cfs.replication.leader_choice import began_in_local_mode, name_nodes
from cfs.replication.local_store import LocalStore
from cfs.replication.messages import Health
from cfs.replication.pending import PendingRequests, PendingWrite
from cfs.replication.primary import Primary
from cfs.replication.readiness import Readiness
from cfs.replication.short_reports import shorten, waits_for_barrier
from cfs.replication.voters import VoterSetProposer, is_next_version
from cfs.replication.witness import QuorumDevice
from cfs.tree import scrub
from cfs.tree.operations import ID_BYTES, Kind, Operation
from transport.core import Log as Logger
from transport.core import earliest
from transport.errors import WireError
from transport.ids import NodeId
from transport.service import Multicast

_MAX_UNCLAIMED = 1024  # the writers of earlier records get the claim with the token


@dataclass(slots=True)
class ReplicaContext:
    """Holds the parts of a replica that outlive a configuration.

    seen_claims:  for each other member, the highest log position that it has claimed to have on disk, in any ring.
    events:       the queue for outgoing messages and reports of disk progress.
    on_malformed: called for each malformed message from a member.
    """

    me: NodeId
    settings: StoreSettings
    store: LocalStore
    pending: PendingRequests
    voter_set: VoterSetProposer
    device: QuorumDevice
    seen_claims: dict[NodeId, Mark]
    events: deque[Event]
    on_malformed: Callable[[NodeId, WireError], None]
    logger: Logger


class RingSession:
    """Tracks a replica's state in one configuration. The replica passes it messages in ring order, then calls `update`.

    closed:           True while messages are ignored: before the first configuration, and after the transitional
                      configuration has been delivered.
    quorate, verdict: whether the quorum service considers the members quorate, and why; initially False and "".
    propose_head:     the first bytes of every proposal in this configuration.
    levels:           the highest store level (cfs/limits.py) that each member supports; empty while unknown.
    wanted_level:     the store level that this node needs.
    shown_marks:      the log position (`LogRank.majority`) that each member sent during the synchronization barrier;
                      None until the barrier is complete.
    """

    def __init__(self, context: ReplicaContext, primary: Primary, closed: bool, now: float) -> None:
        self.me = context.me
        self.primary = primary
        self.closed = closed
        self.started = now
        self.quorate, self.verdict = False, ""
        self.levels: dict[NodeId, int] = {}
        self.wanted_level = 1
        self.shown_marks: dict[NodeId, Mark] | None = None
        self._proposed_level = 0  # the highest level that this node has proposed in this configuration
        self.propose_head = wire.encode(primary.ring, wire.Propose(b""))
        self._store = context.store
        self._pending = context.pending
        self._voter_set = context.voter_set
        self.device = context.device
        self._seen_claims = context.seen_claims
        self._settings = context.settings
        self._events = context.events
        self._group = GroupCommit(context.events)
        self._on_malformed = context.on_malformed
        self._logger = context.logger
        self._reports_short = waits_for_barrier(self.me, primary.members, self.device.configured)
        self._reported = False
        self._disk_worked = True  # as far as the members know
        self._claimed: int | None = None
        self._unclaimed: deque[tuple[int, NodeId]] = deque(maxlen=_MAX_UNCLAIMED)  # where other members' writes end
        self._scrubs_left = 0  # parts of the tree to check in the next turns
        self._comparison = TreeComparison(self.me, primary, self._store, self._send, now)
        self._start_attempt()

    def _start_attempt(self) -> None:
        self.catchup = CatchUp(self.me, self.primary, self._store, self._send, self._logger)
        self._readiness = Readiness(
            me=self.me,
            primary=self.primary,
            catchup=self.catchup,
            store=self._store,
            settings=self._settings,
            send=self._send,
            logger=self._logger,
        )
        self._resend = False
        self._voter_set.reset()

    def report_again(self) -> None:
        """Send a new report at the next `update`, because the last one is outdated. Do nothing if a primary is open."""
        if not self.primary.opened:
            self._reported = False

    def next_timeout(self) -> float | None:
        """Return the time at which `update` must be called even if no message arrives."""
        if self.closed:
            return None
        report = self._report_at() if self._owes_report else None
        return earliest(report, self.catchup.retry_at, self._comparison.due(self.catchup.caught_up), self._group.due)

    @property
    def _owes_report(self) -> bool:
        """True if this node has not sent its report yet, and is not waiting for the synchronization barrier."""
        return not self._reported and not (self._reports_short and self.shown_marks is None)

    def _report_at(self) -> float:
        """Return the time at which to send this node's store report.

        The report is delayed while the store is being replaced or the disk is being probed. The delay is short, because
        the store cannot open for writes without the report.
        """
        since = self._store.durability.pending_since(ReplaceStore | ProbeDisk)
        return -inf if since is None else since + STALL_TIMEOUT

    @property
    def busy(self) -> bool:
        """True if there is incremental work to do."""
        return (self.catchup.busy or self._scrubs_left > 0) and not self.closed

    def run_turn(self, now: float) -> None:
        """Run one turn of the incremental work (cfs/turns.py)."""
        if self._scrubs_left:
            self._scrub_memory()
        if self.catchup.complete:
            self._append_kept()
        else:
            self.catchup.run_turn(now)

    # --- messages ------------------------------------------------------------------------------------------------

    def _send(self, message: wire.Message, safe: bool = False) -> None:
        self._group.flush()
        self._events.append(Multicast(wire.encode(self.primary.ring, message), safe))

    def receive(self, sender: NodeId, message: wire.Message, now: float) -> None:
        """Handle any message from a member except a proposal."""
        primary = self.primary
        match message:
            case wire.Report():
                if primary.on_report(sender, message):
                    self._on_choice()
            case wire.Ready():
                self._voter_set.check_again()
                if primary.on_ready(sender, message):
                    self._on_opened()
            case wire.Lost():
                self._voter_set.check_again()
                primary.on_lost(sender)
            case wire.ProposeSet():
                self._on_propose_set(message)
            case wire.Barrier():
                if sender == self.me and self.catchup.caught_up:
                    self._pending.reads.on_barrier(message.number, self._store.log.end.index)
                    self.device.on_barrier(message.number)
            case wire.Compare():
                self._comparison.on_compare(sender, self.catchup.caught_up, self._store.log.end.index, now)
                self._scrubs_left = scrub.PARTS
                self._scrub_memory()
            case wire.Tree():
                self._on_different_trees(self._comparison.on_tree(sender, message))
            case wire.Need():
                self.catchup.on_need(sender, message)
            case wire.Start():
                self.catchup.on_start(sender, message, now)
            case wire.Have():
                self.catchup.on_have(sender, message)
            case wire.Chunk():
                if self.catchup.on_chunk(sender, message, now):
                    self._append_kept()

    def on_propose(self, sender: NodeId, body: bytes) -> None:
        """Log a member's proposal."""
        if not self.primary.opened:
            return
        try:
            operation = Operation.decode(body)
        except WireError as error:
            self._on_malformed(sender, error)
            return
        self._append_record(RecordKind.OPERATION, body, operation)
        if sender != self.me and self.catchup.caught_up:
            self._unclaimed.append((self._store.log.end.index, sender))

    def _on_propose_set(self, message: wire.ProposeSet) -> None:
        """Log a proposed voter set if its version directly follows that of the latest logged voter set.

        The proposer has already checked that the latest voter set in its own log is active. The version number reveals
        whether another change has been logged since that check.
        """
        primary = self.primary
        if primary.accepts(message.voter_set) and is_next_version(primary.latest_voter_set, message.voter_set):
            primary.latest_voter_set = message.voter_set
            self._append_record(RecordKind.VOTER_SET, message.voter_set.encode())

    def _append_record(self, kind: RecordKind, body: bytes, operation: Operation | None = None) -> None:
        """Append the next record to the log, in ring order. If this node has not caught up, buffer it instead."""
        if self.catchup.caught_up:
            self._store.append(self.primary.ring, kind, body, operation)
        else:
            self.catchup.keep_record(kind, body)

    def _on_different_trees(self, nodes: tuple[NodeId, ...]) -> None:
        """Resync nodes whose trees differ even though they have applied the same log."""
        if self.me in nodes:
            self._store.mark_lost(self._store.log.end)
            self.catchup.on_fell_behind()
        elif nodes:
            where = f"at log index {self._comparison.index}"
            self._logger.error(
                f"store: /etc/pve on {name_nodes(nodes)} differs from the other nodes' copy {where}; resyncing it"
            )

    def _scrub_memory(self) -> None:
        """Check part of the in-memory tree for corruption.

        If corruption is found, this node resyncs its store, provided that another member is ready. No comparison with
        the other members' trees is needed.
        """
        self._scrubs_left -= 1
        path = self._store.scrub() if self.catchup.caught_up else None
        if path is None:
            return
        self._scrubs_left = 0
        what = f"{path} is corrupt in memory: this host's memory may be faulty"
        if not self.resync(what):
            self._logger.error(f"store: {what}; no other member can resync it: restart clusterd to load it from disk")

    def resync(self, trouble: str) -> bool:
        """Mark this node's store as lost and request a new copy.

        Return False and do nothing if no other member is ready.
        """
        if self.closed or not self.catchup.caught_up or not self.primary.ready - {self.me}:
            return False
        self._store.mark_lost(self._store.log.end, trouble)
        self.catchup.on_fell_behind()
        return True

    # --- opening a primary ---------------------------------------------------------------------------------------

    def _on_choice(self) -> None:
        """Handle the leader election's result, which is known once the last report arrives."""
        primary, store = self.primary, self._store
        choice = primary.choice
        assert choice is not None
        self._start_attempt()
        self._disk_worked = primary.reports[self.me].disk_ok or store.replacing
        if store.health is Health.GOOD and self.me in choice.rolled_back:
            # Do this even if no primary opens: the members that noticed the rollback may be absent from the next ring.
            store.mark_lost(choice.base)
        if choice.leader is None:
            log = self._logger.error if choice.alarm else self._logger.debug
            log(f"store: no primary on ring {primary.ring}: {choice.reason}")
            return
        if store.health is Health.GOOD and self.me not in choice.good:
            local_mode = began_in_local_mode(primary.reports[self.me])
            store.mark_lost(
                choice.base,
                "it was created in local mode, and the cluster has a different file system" if local_mode else "",
            )
        if store.health is Health.GOOD and not choice.first_start and store.log.end == choice.base:
            self.catchup.caught_up = True
            self._on_caught_up()
        for node in self._seen_claims.keys() & choice.good:  # good stores' own reports override older claims
            self._seen_claims[node] = min(self._seen_claims[node], primary.reports[node].rank.majority)

    def _append_kept(self) -> None:
        """Append the next batch of records buffered during the transfer. After the last, this node has caught up."""
        store = self._store
        for kind, body in self.catchup.take_kept():
            store.append(self.primary.ring, kind, body)
        if self.catchup.caught_up:
            self._on_caught_up()
            self._logger.debug("store: caught up with the other nodes")

    def _on_caught_up(self) -> None:
        self._readiness.on_caught_up()
        self._resend = True

    def on_store_replaced(self, replaced: bool) -> None:
        """Handle the end of an attempt to replace the store on disk.

        replaced: False if the replacement failed.
        """
        if self.closed or self.catchup.kept is None:  # the replacement belongs to an earlier leader choice
            return
        if replaced:
            self.catchup.complete = True
            self._append_kept()
        else:
            self.catchup.restart()

    def _on_opened(self) -> None:
        primary = self.primary
        record = primary.epoch_record()
        self._append_record(RecordKind.EPOCH, record.encode())
        self._resend = True
        if self.catchup.caught_up:
            self._logger.debug(f"store: {primary.kind} primary open on ring {primary.ring}")
            if primary.only_holders:
                self._logger.info(f"store: new writes are held only by {name_nodes(primary.holders)}")

    # --- consequences --------------------------------------------------------------------------------------------

    def update(self, now: float) -> None:
        """Take every action that the latest input has made possible. The session must not be closed."""
        self._group.update(self._pending.write_count, now)
        self._report_disk(now)
        if self._owes_report and now >= self._report_at():
            self._reported = True
            self._send_report(now)
        may_open = not self.device.refusal(self.primary, self._store.log)
        self._readiness.update(self.quorate and may_open, now)  # LOST before NEED: ready members get no transfer
        self.catchup.request_transfer(now)
        self._claim(now)
        self._commit()
        self.catchup.send_transfers(self.quorate, self.levels, may_open)
        self._raise_level()
        self._send_pending()
        self._change_voter_set()
        self._comparison.update(self.catchup.caught_up, now)

    def is_steady(self) -> bool:
        """Return True if only writes are in progress, so the faster `update_writes` can be called instead of `update`.

        The result stays valid as long as the only inputs are proposals, claims and completed appends. Call this after
        `update`, and only while the store is writable.
        """
        primary, store = self.primary, self._store
        active, pending = store.log.voter_sets(store.committed)
        return (
            self._readiness.announced
            and not primary.needs
            and not self.catchup.sending
            and pending is None
            and primary.latest_voter_set.version == active.version
            and all(primary.claims.get(node, 0) >= primary.first_index for node in primary.members)
        )

    def update_writes(self, now: float) -> None:
        """Run only the write-related steps of `update`: report disk progress, commit records and compare trees."""
        self._claim(now)
        self._commit()
        self._comparison.update(True, now)

    def _report_disk(self, now: float) -> None:
        """Report that this node's disk has failed or recovered, unless a READY or LOST message reports it."""
        primary, works = self.primary, not self._store.durability.is_unavailable(now)
        if primary.choice is None or works == self._disk_worked:
            return
        self._disk_worked = works
        if works:
            if primary.choice.half:  # READY needs the arbiter's vote, which needs this disk
                self.report_again()
            return
        if not self._readiness.announced:
            self._send(wire.Lost())
        if primary.narrow and primary.reports[self.me].disk_ok:  # the others may be waiting for this node's READY
            self.report_again()

    def _send_report(self, now: float) -> None:
        device = self.device
        report = self._store.make_report(
            self._voter_set.nodes, self._seen_claims, self.me, now, device.configured, device.unbroken
        )
        if self._reports_short and self.shown_marks is not None:
            report = shorten(report, self.shown_marks, self.primary)
        self._send(report)

    def _claim(self, now: float) -> None:
        value = self._readiness.claim(now)
        if value != self._claimed:
            self._claimed = value
            writers: list[NodeId] = []
            while self._unclaimed and value is not None and self._unclaimed[0][0] < value:
                writer = self._unclaimed.popleft()[1]
                if writer not in writers:
                    writers.append(writer)
            self._events.append(Claim(value, tuple(writers)))

    def _commit(self) -> None:
        """Advance the commit index to the highest index that enough members have on disk.

        If this activates a new voter set, repeat the calculation with the new set.

        Also adopt the highest commit index that any member reported during the leader election. Otherwise, this node
        might not notice that its voter set has been replaced, and wait forever for a majority of the old voters.
        """
        store, choice = self._store, self.primary.choice
        if not self.catchup.caught_up or not self.primary.opened or choice is None:
            return
        while True:
            sets = store.log.voter_sets(store.committed)
            index = min(max(choice.committed, self.primary.commit_index(sets)), store.log.end.index)
            if index <= store.committed:
                return
            store.commit(index)
            if sets[1] is None:
                return

    @property
    def _may_propose(self) -> bool:
        """True if this node may propose log records."""
        return self.catchup.caught_up and self.primary.opened and self.quorate

    def send_proposal(self, pending: PendingWrite, grouped_at: float | None = None) -> None:
        """Propose a write to the members.

        If the write needs a higher store level, it is held back until an upgrade to that level has been proposed.

        grouped_at: the current time if the write may wait for others (cfs/replication/group_commit.py).
        """
        if pending.operation.level > max(self._store.state.limits.level, self._proposed_level):
            return
        pending.sent_in = self.primary.ring
        proposal = Multicast(self.propose_head + pending.encoded)
        if grouped_at is None:
            self._group.flush()
            self._events.append(proposal)
        else:
            self._group.add(proposal, self._pending.write_count, grouped_at)

    def _send_pending(self) -> None:
        """Send the proposals that have not yet been sent in this configuration, and the next barrier."""
        if not self._may_propose:
            return
        if self._resend:
            self._resend = False
            for pending in self._pending.unsent_writes(self.primary.ring):
                self.send_proposal(pending)
        self.device.update(self.primary)
        for number in (self._pending.reads.next_barrier(), self.device.next_probe(self.primary)):
            if number is not None:
                self._send(wire.Barrier(number), safe=True)

    def _change_voter_set(self) -> None:
        """Propose the next change to the voter set if this node is the lowest-numbered ready member."""
        store = self._store
        change = (
            self._voter_set.next_proposal(self.primary, store.log, store.committed) if self.catchup.caught_up else None
        )
        if change is not None:
            self._send(wire.ProposeSet(change))

    def can_raise_level(self, level: int) -> bool:
        """Return True if every configured node is present and supports this store level.

        In local mode, the nodes in the voter set are required too, because this node's configuration may omit them.
        """
        nodes = self._voter_set.nodes.keys() | self._settings.absent
        if self._settings.local_mode:
            nodes |= self._store.log.voter_sets(self._store.committed)[0].votes.keys()
        return bool(nodes) and nodes <= self.levels.keys() and min(self.levels.values()) >= level

    def _raise_level(self) -> None:
        """Propose each wanted store level once, before any write that requires it."""
        level = self.wanted_level
        if (
            level <= max(self._store.state.limits.level, self._proposed_level)
            or not self._may_propose
            or not self.can_raise_level(level)
        ):
            return
        self._proposed_level = level
        ident = hashlib.sha256(f"level {level} on {self.primary.ring}".encode()).digest()[:ID_BYTES]
        self._send(wire.Propose(Operation(ident, Kind.RAISE, data=bytes((level,)), writer=self.me).encode()))
