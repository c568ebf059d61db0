"""Provides read-only access to the state of a replica (cfs/replica.py)."""

from __future__ import annotations

from collections.abc import Mapping

from cfs.events import REOPEN_LIMIT, DiskState, StoreSettings, StoreStatus
from cfs.limits import DEVICE_LEVEL
from cfs.log.log import Mark, ReplicatedLog
from cfs.log.records import VoterSet
from cfs.replication import manual_recovery
from cfs.replication.availability import Availability
from cfs.replication.forecast import StoreForecast
from cfs.replication.local_store import LocalStore
from cfs.replication.manual_recovery import ManualRecovery, RecoverySurvey
from cfs.replication.messages import Health
from cfs.replication.pending import PendingRequests
from cfs.replication.primary import Primary, is_required_set
from cfs.replication.ring_session import RingSession
from cfs.replication.witness import QuorumDevice, lacks_holders, reported_stores
from cfs.tree.state import TreeState
from transport.errors import Refused
from transport.ids import NodeId
from transport.service import Service
from transport.witness import RecoveryClaim, Stores


class ReplicaView(Service):
    """The base class of Replica, with the methods and properties that only read its state."""

    me: NodeId
    settings: StoreSettings
    malformed: int
    _now: float
    _leaving: bool
    _held: bool
    _ended: str
    _pending: PendingRequests
    _store: LocalStore
    _primary: Primary
    _device: QuorumDevice
    _session: RingSession
    _recovery: ManualRecovery
    _seen_claims: dict[NodeId, Mark]

    @property
    def state(self) -> TreeState:
        """The visible tree. Read it only if local reads are allowed (see `is_readable`)."""
        return self._store.state

    @property
    def log(self) -> ReplicatedLog:
        return self._store.log

    @property
    def committed(self) -> int:
        """The highest log index known to be committed."""
        return self._store.committed

    @property
    def highest_ring_seq(self) -> int:
        """The highest ring number in the store. The next ring must have a higher number."""
        return self.log.end.epoch.seq

    @property
    def levels(self) -> Mapping[NodeId, int]:
        """The highest level that each member supports; empty until the members have reported it."""
        return self._session.levels

    @property
    def primary_members(self) -> tuple[NodeId, ...]:
        """The members that have the current state on disk; empty if the store is not open for writes on this node."""
        primary = self._primary
        return tuple(sorted(primary.ready)) if self._session.catchup.caught_up and primary.opened else ()

    @property
    def failed_disks(self) -> frozenset[NodeId]:
        """The members that cannot store writes, for example because their disk is full or hangs."""
        return frozenset(self._primary.failed_disks)

    @property
    def holds_up_writes(self) -> bool:
        """True if the members cannot commit writes, and this node's failed disk is one of the causes."""
        sets = self._voter_sets()
        return sets is not None and self._primary.is_held_up_by(self.me, sets)

    def tolerates_failed_disk(self, node: NodeId) -> bool:
        """Return True if the ready members could still commit writes if `node` joined the ring with a failed disk."""
        primary, sets = self._primary, self._voter_sets()
        return sets is not None and all(is_required_set(primary.ready, one, (*primary.members, node)) for one in sets)

    def is_readable(self) -> bool:
        """Return True if local reads from `state` are allowed."""
        return not self.read_refusal()

    def read_refusal(self) -> str:
        """Return the reason for refusing local reads, in one sentence; empty if they are allowed."""
        return self._store.read_refusal()

    def is_current(self) -> bool:
        """Return True if the local tree (`state`) is up to date, as far as this node knows.

        This requires membership in a ring that accepts writes. Otherwise, other nodes may have a newer tree.
        """
        return not self._availability().primary_refusal()

    def write_refusal(self) -> Refused | None:
        """Return the error that a write would raise now, or None."""
        made = self._availability().write_refusal()
        return made[0](made[1]) if made else None

    @property
    def deadline(self) -> float:
        """The seconds within which a write or a linearizable read is answered."""
        return self._pending.deadline

    @property
    def extension(self) -> float:
        """The seconds that a slow ring adds to the deadline, and to the wait for a store that is reopening."""
        return self._pending.deadline - self.settings.deadline

    def is_reopening(self, now: float) -> bool:
        """Return True if a request that is refused now should wait instead, provided that this node is quorate.

        After a membership change, the arbiter may have to write its record, or a returning member has to catch up.
        """
        return now < self._session.started + REOPEN_LIMIT + self.extension and self._availability().is_reopening

    def missing_writes(self) -> str | None:
        """Return a one-sentence explanation if the newest writes may exist only in an absent or lost store.

        Return "" if there is no such risk, and None while the members are still comparing their stores.
        """
        return self._availability().missing_writes()

    def disk_trouble(self) -> str:
        """Return the reason this node cannot write to its disk, in one sentence; empty if it can."""
        return self._availability().disk_trouble()

    def disk_state(self, now: float) -> DiskState:
        """Return how this node's disk has answered lately."""
        durability = self._store.durability
        return DiskState(
            bool(durability.failure), durability.silence(now), durability.answered_at, durability.latencies
        )

    def status(self) -> StoreStatus:
        """Return the current status. This is cheap enough to call often."""
        return self._availability().status(self.settings, self.malformed)

    def device_stores(self) -> Stores | None:
        """Return the state of each member's store, for the arbiter; None until all have reported on the current ring.

        While a quorum device is configured, a StatusChanged event follows whenever the result changes.
        """
        sets = self._voter_sets()
        return None if sets is None else reported_stores(self._primary, sets)

    def forecast(self, held_up: bool = False) -> StoreForecast | None:
        """Return the state for predicting the effect of node failures; None if writes cannot be committed now.

        held_up: if True, return the state even while writes are blocked, provided that a leader has been chosen.
        """
        primary, stores, sets = self._primary, self.device_stores(), self._voter_sets()
        if stores is None or sets is None or primary.choice is None:
            return None
        active_and_pending = sets[0], (primary.first_index, sets[1]) if len(sets) > 1 else None
        if primary.choice.leader is None or not (held_up or primary.can_commit(active_and_pending)):
            return None
        return StoreForecast(
            stores=stores,
            era=primary.choice.era,
            ready=frozenset(primary.ready),
            failed_disks=frozenset(primary.failed_disks),
            sets=active_and_pending,
            configured=self._device.configured,
            has_level=self.state.limits.level >= DEVICE_LEVEL,
            log=self.log,
        )

    @property
    def unbroken(self) -> bool:
        """True if the arbiter cannot have voted for another ring since this node was last part of a data majority.

        See QuorumDevice (cfs/replication/witness.py).
        """
        return self._device.unbroken

    def _voter_sets(self) -> tuple[VoterSet, ...] | None:
        """Return the voter sets that must each have enough votes; None until all members have reported."""
        store, session, choice = self._store, self._session, self._primary.choice
        if session.closed or choice is None:
            return None
        if not session.catchup.caught_up or not self._primary.opened:
            return choice.voter_sets
        active, pending = store.log.voter_sets(store.committed)
        return (active, pending[1]) if pending else (active,)

    def _device_state(self) -> object:
        """Return a value that changes whenever the result of `device_stores` does, but is cheaper to compute."""
        sets = self._voter_sets() if self._session.device.configured else None
        return None if sets is None else (self._primary.progress(), [one.version for one in sets])

    @property
    def needs_new_ring(self) -> bool:
        """True if a new ring must form before the arbiter will accept that recently added voters have the data.

        Until then, these voters cannot continue without the others (see `lacks_holders` in cfs/replication/witness.py).
        Always False without a quorum device.
        """
        store = self._store
        return self._device.configured and lacks_holders(self._primary, store.log.voter_sets(store.committed)[0])

    @property
    def recovered_late(self) -> bool:
        """True if the members opened the store for writes before this node finished its manual recovery.

        This node's copy will win the leader election in the next ring.
        """
        choice = self._primary.choice
        is_good = self._store.health is Health.GOOD
        return self._primary.opened and choice is not None and is_good and self.log.era > choice.era

    def recovery_claim(self) -> RecoveryClaim | None:
        """Return the claim that the arbiter must record before `request_recovery`; None without a quorum device.

        Raises Refused if the era in the arbiter's current record is implausibly high.
        """
        return self._recovery.claim(self._primary)

    @property
    def damage_on_disk(self) -> str:
        """The description of the file damage that was passed to `repair`; "" once the files have been replaced."""
        return self._store.damage

    @property
    def repairing(self) -> bool:
        """True while the store's files are being replaced."""
        return self._store.durability.repairing or self._store.replacing

    def files_at_rest(self) -> tuple[int, int] | None:
        """Return the two numbers that are needed to verify the store's files while the daemon is running.

        The first is the number of disk requests so far that rewrite files. The second is a log index that must be on
        disk. Return None if the files are being rewritten or the store is not healthy.
        """
        store, durability = self._store, self._store.durability
        if store.health is not Health.GOOD or not durability.is_appending_only:
            return None
        return durability.rewrites, min(store.committed, durability.on_disk)

    def node_to_recover(self) -> NodeId | None:
        """Return the member on which an operator should run a manual recovery after damage to a store.

        This assumes that no absent node returns. Return None if the members will resync the damaged stores
        automatically, or are still comparing their stores.
        """
        primary = self._primary
        if primary.choice is None or manual_recovery.is_resync_coming(primary):
            return None
        return primary.choice.leader if primary.opened else manual_recovery.best_copy(primary, 0)

    @property
    def recovering(self) -> bool:
        """True from the request of a recovery until this node has carried it out or aborted it."""
        return self._recovery.requested

    def survey(self) -> RecoverySurvey:
        """Return what is known about each copy of the store, so that an operator can choose one for a recovery."""
        refusal = self.write_refusal()
        return manual_recovery.make_survey(
            me=self.me,
            primary=self._primary,
            store=self._store,
            device=self._session.device,
            seen=self._seen_claims,
            why=str(refusal or ""),
        )

    def _availability(self) -> Availability:
        return Availability(self.me, self._now, self._leaving or self._held, self._ended, self._session, self._store)
