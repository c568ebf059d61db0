"""Implements this node's copy of the store.

The inputs are ring messages and disk answers. The outputs are ring messages, disk requests and answers to callers.
docs/internals/store-protocol.md specifies the messages and the rules, and explains why the rules are safe.
The components are in cfs/replication/:
    ring_session.py   the state that lasts for one ring configuration
    primary.py        the state that all members of a configuration share
    catchup.py        transfers to members that lack the leader's state
    readiness.py      this node's reports about its own copy
    local_store.py    this node's tree and log
    pending.py        requests that are waiting for an answer
    group_commit.py   writes that wait for others
    witness.py        the rules for a quorum device
    replica_view.py   read-only access to the replica's state

Inputs arrive in ring order. After each input, `_update` takes all actions that are now possible. Long-running work is
done incrementally (`handle_timeout`).
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence

from cfs.errors import DiskFailed
from cfs.events import (
    DEADLINE_TOKENS,
    LONGEST_DEADLINE,
    Claim,
    Event,
    Outcome,
    ReadFailed,
    StatusChanged,
    StoreSettings,
    TreeChanged,
    TreeReplaced,
)
from cfs.limits import DEVICE_LEVEL
from cfs.log.disk_requests import StoreImage
from cfs.log.durability import SLOW
from cfs.log.log import NO_MARK, Mark
from cfs.replication import messages as wire
from cfs.replication.availability import LEAVING
from cfs.replication.leader_choice import local_mode_ring, name_nodes
from cfs.replication.local_store import LocalStore
from cfs.replication.manual_recovery import ManualRecovery
from cfs.replication.pending import PendingRequests
from cfs.replication.primary import Primary, has_majority
from cfs.replication.replica_view import ReplicaView
from cfs.replication.ring_session import ReplicaContext, RingSession
from cfs.replication.short_reports import read_marks
from cfs.replication.voters import VoterSetProposer
from cfs.replication.witness import DeviceVote, QuorumDevice
from cfs.tree.operations import ApplyResult, Kind, Operation
from cfs.tree.outcome_errors import expired_error
from cfs.turns import PAUSE
from transport.core import Entropy, earliest
from transport.core import Log as Logger
from transport.errors import Refused, WireError
from transport.events import ConfigurationChange
from transport.ids import NO_RING, NodeId
from transport.witness import RecoveryClaim, WitnessAnswer

LEVEL_REFUSAL = (
    "not possible until all configured nodes have been online at the same time with this version of clusterd"
)


class Replica(ReplicaView):
    """This node's copy of the store.

    state:  the tree, read-only. A resync that replaces the tree assigns a new object to this attribute.
    steady: True while the store is writable and only writes are in progress (see `RingSession.is_steady`). Proposals,
            members' progress reports and completed appends then take a fast path that skips unrelated checks.
    """

    name = "store"
    early = True

    def __init__(
        self, me: NodeId, image: StoreImage, settings: StoreSettings, entropy: Entropy, now: float, log: Logger
    ) -> None:
        """Create the replica from `image`, the store as read from disk at startup."""
        self.me = me
        self.settings = settings
        self.malformed = 0
        self.steady = False
        self._logger = log
        self._now = now
        self._due: float | None = None  # the next timeout, if `_due_known`
        self._due_known = False  # True if there has been no input since `_due` was computed
        self._idle = False
        """True if there has been no input since next_event() returned None, so no event can be pending."""
        self._events: deque[Event] = deque()
        self._last_turn = now  # when incremental work was last done
        self._voter_set = VoterSetProposer(me)
        self._device = QuorumDevice(me)
        self._seen_claims: dict[NodeId, Mark] = {}  # the highest claim of each other member, on any ring
        self._pending = PendingRequests(settings, self._holders, self._is_kept, self._report)
        self._store = LocalStore(me, image, settings, log, self._on_applied)
        self._loaded_changes = [event for event in self._events if isinstance(event, TreeChanged)]
        self._events.clear()  # the other events from loading the store are not needed
        self._leaving = self._held = False
        self._ended = ""
        self._recovery = ManualRecovery(me, self._store, self._device, settings.standalone, log)
        self._wanted_level = 1
        self._context = ReplicaContext(
            me=me,
            settings=settings,
            store=self._store,
            pending=self._pending,
            voter_set=self._voter_set,
            device=self._device,
            seen_claims=self._seen_claims,
            events=self._events,
            on_malformed=self._count_malformed,
            logger=log,
        )
        self._start_session(Primary(NO_RING, ()), closed=True)
        self._last_summary = self._summary()

    def _start_session(self, primary: Primary, closed: bool = False) -> None:
        """Start a session for a new ring configuration, and drop the previous session's state."""
        events = [event for event in self._events if not isinstance(event, Claim)]  # unsent claims are void
        self._events.clear()
        self._events.extend(events)
        self._primary = primary
        self._device.on_new_ring()
        self._session = RingSession(self._context, primary, closed, self._now)
        self._session.wanted_level = self._wanted_level

    # --- inputs --------------------------------------------------------------------------------------------------

    def _on_input(self, now: float) -> None:
        self._now, self._idle, self._due_known, self.steady = now, False, False, False

    def _on_write_input(self, now: float) -> None:
        """Prepare to handle an input that belongs to a write.

        Unlike `_on_input`, this keeps the fast path (`steady`) enabled, unless the disk has hung.
        """
        self._now, self._idle, self._due_known = now, False, False
        if self.steady and self._store.durability.is_stalled(now):
            self.steady = False

    def on_configuration(self, change: ConfigurationChange, now: float) -> None:
        """Handle a transitional or regular ring configuration. Call this in delivery order with the ring's messages."""
        self._on_input(now)
        if not change.regular:
            self._session.closed = True
        else:
            ring = change.ring_id
            if self.settings.local_mode:
                ring = local_mode_ring(self.log.end.epoch, self.me, ring)
            self._start_session(Primary(ring, change.members, self.settings.local_mode))
            self._pending.reads.restart()
            self._recovery.on_configuration(change, self.disk_trouble(), now)
            may_tie = self._device.configured and self._store.health is wire.Health.GOOD
            if may_tie and not has_majority(change.members, self.log.voter_sets(self.committed)):
                self._store.durability.probe(now)  # the arbiter must not record a half that cannot write
        self._update()

    def sync_state(self) -> bytes:
        """Return how far this node's log extends, for the synchronization barrier to send to all members.

        The value is the encoded `LogRank.majority`. See cfs/replication/short_reports.py.
        """
        store = self._store
        is_certain = store.health is wire.Health.GOOD and not store.replacing
        return wire.encode_mark(store.log.rank().majority if is_certain else NO_MARK)

    def sync_activate(self, states: dict[NodeId, bytes], now: float) -> None:
        """Store how far each member's log extends (`LogRank.majority`), as reported in the synchronization barrier.

        Then send this node's report for the leader election, if that report was postponed.
        """
        self._on_input(now)
        self._session.shown_marks = read_marks(states)
        self._update()

    def receive(self, sender: NodeId, payload: bytes, now: float) -> None:
        """Handle one ring message. Ignore it if it arrives between a transitional and a regular configuration."""
        self._on_write_input(now)
        session = self._session
        if session.closed:
            return
        if payload.startswith(session.propose_head):  # most messages are proposals, which only append to the log
            if sender in self._primary.members:
                session.on_propose(sender, payload[len(session.propose_head) :])
            return
        self.steady = False
        try:
            ring, message = wire.decode(payload)
        except WireError as error:
            self._count_malformed(sender, error)
            return
        if ring == self._primary.ring and sender in self._primary.members:
            session.receive(sender, message, now)
            self._update()

    def on_progress(self, values: dict[NodeId, int], now: float) -> None:
        """Handle the members' reports of how much of the log is on their disks. Each value is the last index + 1."""
        self._on_write_input(now)
        primary = self._primary
        if self._session.closed or not primary.opened:
            return
        moved = False
        for node, value in values.items():
            index = value - 1
            if node in primary.members and index > primary.claims.get(node, 0):
                moved = True
                primary.claims[node] = index
                if not primary.narrow:
                    self._seen_claims[node] = max(self._seen_claims.get(node, NO_MARK), (primary.ring, index))
        if moved:
            self._update()

    def set_quorate(self, quorate: bool, now: float, reason: str = "") -> None:
        """Set whether this node is quorate in the current ring configuration.

        Call this after each regular configuration, even if the verdict is unchanged, because a verdict applies to only
        one configuration. Also call it when the quorum lease expires.

        reason: the reason for the verdict, in one sentence.
        """
        self._on_input(now)
        if not quorate:
            self._pending.fail_all("quorum was lost before the outcome was known")
        self._session.quorate, self._session.verdict = quorate, reason or "not enough votes"
        self._update()

    def set_nodes(self, votes: dict[NodeId, int], now: float) -> None:
        """Set the configured nodes and their votes. The voter set is adjusted to match, one node at a time."""
        self._on_input(now)
        changed, self._voter_set.nodes = self._voter_set.nodes != votes, dict(votes)
        self._voter_set.check_again()
        if changed:
            self._session.report_again()
        self._update()

    def set_token_timeout(self, seconds: float, now: float) -> None:
        """Adapt the time for which requests wait to the ring's token timeout (docs/reference/guarantees.md, S3)."""
        self._on_input(now)
        self._pending.set_deadline(max(self.settings.deadline, min(DEADLINE_TOKENS * seconds, LONGEST_DEADLINE)), now)

    def set_device(self, configured: bool, now: float) -> None:
        """Set whether a quorum device with an arbiter host is configured.

        If one is, a partition with exactly half of the store's votes can continue, but only with the arbiter's vote
        (docs/internals/store-protocol.md, "Half of the data"). This rule takes effect once every node supports
        DEVICE_LEVEL (cfs/limits.py). Until then, such a partition can never continue.
        """
        self._on_input(now)
        configured = configured and not self.settings.local_mode
        if configured != self._device.configured:
            self._device.configured = configured
            self._session.report_again()
            if configured:
                self._wanted_level = self._session.wanted_level = max(DEVICE_LEVEL, self._wanted_level)
        self._update()

    def set_device_vote(self, vote: DeviceVote, now: float, answer: WitnessAnswer | None = None) -> None:
        """Set the arbiter's vote for the current ring. The vote may have been received by another member.

        Each new ring configuration resets the vote to NONE.

        answer: the arbiter's explanation of its vote, if any. It is used only for error messages and manual recovery.
        """
        self._on_input(now)
        self._device.vote, self._device.answer = vote, answer
        self._update()

    def on_device_trouble(self, now: float) -> None:
        """Handle a NACK from the arbiter, or the loss of the connection to the arbiter.

        Call this before passing any later vote to the replica. A stateless arbiter may have voted for other nodes in
        between, and the replica must take that into account.
        """
        self._on_input(now)
        if self._device.unbroken:
            self._session.report_again()
        self._device.on_trouble()
        self._update()

    def set_levels(self, levels: dict[NodeId, int], now: float) -> None:
        """Set the highest store feature level (cfs/limits.py) that each member of the current ring supports."""
        self._on_input(now)
        self._session.levels = levels
        old = [node for node, level in levels.items() if level < self.state.limits.level]
        if old and self.me not in old:
            self._logger.warning(f"store: clusterd on {name_nodes(old)} is too old to read the store: update it")
        self._update()

    def request_level(self, level: int, now: float) -> None:
        """Raise the store's feature level to `level` as soon as every configured node is present and supports it."""
        self._on_input(now)
        self._wanted_level = self._session.wanted_level = max(level, self._wanted_level)
        self._update()

    def lower_voter_set(self, members: frozenset[NodeId] | None, now: float) -> None:
        """Remove absent nodes from the voter set, to support last_man_standing and allow_downscale.

        members: the nodes to keep even while they are absent; None to keep all configured nodes.
        """
        self._on_input(now)
        self._voter_set.lowered = members
        self._voter_set.check_again()
        self._update()

    def propose(self, operation: Operation, now: float, for_others: bool = False, grouped: bool = False) -> None:
        """Propose an operation. An Outcome event follows within `deadline` seconds.

        Raises NoQuorum, DiskFailed, QueueFull, TooLarge or Refused; all of these mean that the operation will never
        take effect. Raises Expired if this attempt has no effect, but the outcome of earlier attempts is unknown.

        for_others: True to propose the operation even if this node cannot write to its disk. The other nodes can apply
            it, but this node cannot see the outcome.
        grouped:    True to let the operation wait a few milliseconds for other writers. The order stays the same.
        """
        self._on_write_input(now)
        if self.steady or not self.read_refusal():
            known = self.state.outcome(operation.id)
            if known is not None and self._is_kept(known.index):
                self._events.append(Outcome(operation, known, "", self._holders(known.index), repeated=True))
                return
            if self.state.is_expired(operation):
                late = expired_error(operation)
                late.never = True  # this attempt was not proposed
                raise late
        refusal = None if self.steady else self.write_refusal()
        if for_others and isinstance(refusal, DiskFailed):
            refusal = None
        if refusal is not None:
            raise refusal
        if operation.level > self.state.limits.level:
            if not self._session.can_raise_level(operation.level):
                raise Refused(LEVEL_REFUSAL)
            self.request_level(operation.level, now)
        pending = self._pending.add_write(operation, now)
        if pending is not None:
            self._session.send_proposal(pending, now if grouped else None)

    def request_recovery(self, now: float, recorded: RecoveryClaim | None = None, arbiter_lost: bool = False) -> None:
        """Make this node's copy of the store authoritative at an operator's request.

        The recovery takes effect in the next ring configuration, which the caller must trigger. It is aborted if other
        nodes rejoin in that configuration. See cfs/replication/manual_recovery.py.

        Raises DiskFailed if this node cannot write to its disk, and Refused if a recovery is not allowed.

        recorded:     the recovery claim that the arbiter has recorded. Required if a quorum device is configured.
        arbiter_lost: True if the operator has confirmed that the arbiter and its record are permanently lost.
        """
        self._on_input(now)
        trouble = self.disk_trouble()
        if trouble:
            raise DiskFailed(trouble)
        self._recovery.request(self._primary, recorded, arbiter_lost)

    def hold_checkpoints(self, held: bool) -> None:
        """Postpone checkpoints while `held` is True, so that the store's files can be verified."""
        self._store.held = held

    def repair(self, damage: str, now: float) -> None:
        """Replace the store's damaged files with the copy in memory. If that fails, resync from another member.

        `damage_on_disk` becomes empty once the files are replaced. If it is still set and no repair is in progress,
        call this method again.

        damage: a one-sentence description of the damage.
        """
        self._on_input(now)
        self._store.repair(damage, now)

    def on_persisted(self, answers: Sequence[tuple[int, str | None]], now: float) -> None:
        """Handle the answers to disk requests. Each answer is a pair of the request's receipt number and an error.

        An answer with receipt 0 reports that the disk has failed or is working again. Answers are handled in batches,
        because thousands may arrive at once after a pause.
        """
        self._on_write_input(now)
        for receipt, error in answers:
            self._on_persisted(receipt, error)
        self._update()

    def _on_persisted(self, receipt: int, error: str | None) -> None:
        durability = self._store.durability
        was_replacing, was_repairing = durability.replacing, durability.repairing
        if error is not None or not receipt:
            self.steady = False
        if error is not None and not durability.failure:
            self._logger.error(f"store: cannot write to the disk: {error}")
        elif receipt == 0 and error is None:
            self._logger.info("store: the disk is writable again")
        if error is None:
            was_slow = durability.latencies[1] >= SLOW
            durability.measure(receipt, self._now)
            if not was_slow and durability.latencies[1] >= SLOW:
                self.steady = False
                self._events.append(StatusChanged())
        durability.on_persisted(receipt, error)
        if was_repairing and not durability.repairing:
            if error is None:
                self._store.damage = ""
            else:
                self._session.resync(f"{self._store.damage}, and the repair from memory failed: {error}")
        if was_replacing and not durability.replacing:
            before, recovered = self.state, self._recovery.adopting
            self._recovery.adopting = False
            replaced = self._store.on_replaced(error)
            if replaced:
                reason = "recovered from a damaged store" if recovered else "adopted the other nodes' history"
                self._events.append(TreeReplaced(reason, before.revision, before.copy_entries()))
                self._pending.on_tree_replaced(self.state)
            if recovered:
                self._session.report_again()  # after a slow replacement, the first report was that of a lost store
            else:
                self._session.on_store_replaced(replaced)

    def probe_disk(self, now: float) -> None:
        """Test the disk with a small write. A StatusChanged event follows if it fails, hangs or has become slow."""
        self._on_input(now)
        self._store.durability.probe(now)
        self._update()

    def start_read(self, token: int, now: float) -> None:
        """Start a linearizable read. ReadReady(token) or ReadFailed(token) follows."""
        self._on_input(now)
        reason = self._availability().primary_refusal()
        if reason:
            self._events.append(ReadFailed(token, reason))
            return
        self._pending.add_read(token, now)
        self._update()

    def prepare_leave(self, now: float) -> None:
        """Prepare for a clean exit: refuse new writes and update the database."""
        self._on_input(now)
        self._leaving = True
        self._store.checkpoint(now)

    def hold_writes(self, held: bool) -> None:
        """Refuse new writes while `held` is True, because this node may soon be removed. Pending writes continue."""
        self._held, self._due_known, self._idle, self.steady = held, False, False, False

    def end_writes(self, reason: str, now: float) -> None:
        """Refuse new writes and linearizable reads with `reason`, until `resume_writes`. Pending requests continue."""
        self._on_input(now)
        self._ended = reason
        self._update()

    def resume_writes(self, now: float) -> None:
        """Undo `end_writes`."""
        self._on_input(now)
        self._ended = ""
        self._update()

    def on_left(self, now: float) -> None:
        """Fail all pending requests, because this node is leaving the ring."""
        self._on_input(now)
        self._pending.fail_all(LEAVING)

    @property
    def has_pending(self) -> bool:
        """True if a write or a linearizable read on this node is pending."""
        return bool(self._pending)

    def next_timeout(self) -> float | None:
        if self._due_known:
            return self._due
        turn = self._last_turn + PAUSE if self._busy else None
        stall = self._store.durability.stall_deadline() if self._last_summary[0] != "disk_error" else None
        self._due = earliest(self._pending.next_deadline(), turn, stall, self._session.next_timeout())
        self._due_known = True
        return self._due

    @property
    def _busy(self) -> bool:
        """True if long-running work, such as applying a backlog of log records, is waiting for its next step."""
        store = self._store
        return store.behind or store.has_garbage or self._session.busy

    def handle_timeout(self, now: float) -> None:
        self._on_input(now)
        self._pending.fail_expired(now)
        if now >= self._last_turn + PAUSE and self._busy:
            self._run_turn()
        self._update()

    def _run_turn(self) -> None:
        """Run one step of the pending long-running work, such as applying a backlog of log records (cfs/turns.py)."""
        self._last_turn, store = self._now, self._store
        if store.has_garbage:
            store.free_garbage()
        if store.behind:
            store.apply()
        elif not self._session.closed:
            self._session.run_turn(self._now)

    def next_event(self) -> Event | None:
        """Return the next event or disk request, or None."""
        if self._events:
            return self._events.popleft()
        if self._idle:
            return None
        self._store.durability.flush(self._store.log, self._now)
        request = self._store.durability.next_request()
        self._due_known, self._idle = False, request is None
        return request

    def take_loaded_changes(self) -> list[TreeChanged]:
        """Return and clear the list of tree changes that were replayed from the log at startup."""
        changes, self._loaded_changes = self._loaded_changes, []
        return changes

    def _report(self, event: Event) -> None:
        self._events.append(event)

    def _summary(self) -> tuple[str, str, object]:
        condition = self._availability()
        refusal = condition.write_refusal()
        return condition.state_name(), refusal[1] if refusal else "", self._device_state()

    def _count_malformed(self, sender: NodeId, error: WireError) -> None:
        self.malformed += 1
        if self.malformed & (self.malformed - 1) == 0:  # log only the 1st, 2nd, 4th, 8th ... message
            self._logger.warning(
                f"store: ignored {self.malformed} malformed messages so far, the last from node {sender}: {error}"
            )

    # --- consequences --------------------------------------------------------------------------------------------

    def _update(self) -> None:
        """Take all actions that are possible after the latest input, such as committing and applying records."""
        store, session = self._store, self._session
        if self.steady:
            session.update_writes(self._now)
        elif not session.closed:
            session.update(self._now)
        if not store.behind:  # if it is behind, `_run_turn` continues applying
            store.apply()
        self._pending.on_visible(self.state.index)
        store.checkpoint_if_due(self._now)
        if self.steady:
            return
        summary = self._summary()
        if summary != self._last_summary:
            self._last_summary = summary
            self._events.append(StatusChanged())
        self.steady = summary[:2] == ("synced", "") and not store.replacing and session.is_steady()

    def _on_applied(self, operation: Operation, applied: ApplyResult, index: int) -> None:
        """Emit the events for an operation that has just been applied to this node's tree."""
        if applied.changes:
            self._events.append(TreeChanged(index, applied.changes, applied.replaced))
        elif operation.kind is Kind.RAISE:
            self.steady = False
            self._events.append(StatusChanged())
        self._pending.on_applied(operation, applied, index)

    def _is_kept(self, index: int) -> bool:
        """Return False if the next leader election could discard the record at `index`.

        Writes made without a data majority (in a narrow epoch) are committed only on the nodes that took part. After a
        membership change, these writes survive only if the new leader has them.
        """
        return (self._primary.opened and self._session.catchup.caught_up) or not self.log.is_narrow(index)

    def _holders(self, index: int) -> tuple[NodeId, ...]:
        """Return the nodes known to have the log on disk up to `index`. This node must already have applied `index`."""
        return tuple(sorted({self.me} | self._primary.nodes_holding(index)))
