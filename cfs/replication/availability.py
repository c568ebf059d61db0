"""Determines whether the store can be read and written now, and explains each refusal in one sentence."""

from __future__ import annotations

from dataclasses import dataclass

from cfs.errors import DiskFailed
from cfs.events import StoreSettings, StoreStatus
from cfs.replication.leader_choice import name_nodes
from cfs.replication.local_store import LocalStore
from cfs.replication.messages import Health
from cfs.replication.primary import has_majority
from cfs.replication.ring_session import RingSession
from transport.errors import NoQuorum, Refused
from transport.ids import NodeId

LEAVING = "this node is leaving the cluster"


@dataclass(slots=True)
class Availability:
    """A read-only view of a replica's state at one moment."""

    me: NodeId
    now: float
    leaving: bool
    ended: str  # why writes have ended for good, or ""
    session: RingSession
    store: LocalStore

    @property
    def open(self) -> bool:
        """True if the members have opened the store for writes, and this node has caught up with the leader."""
        return self.session.catchup.caught_up and self.session.primary.opened

    @property
    def is_reopening(self) -> bool:
        """True if the store is closed only until the members of a new ring have a verdict and the same state."""
        session, primary = self.session, self.session.primary
        if self.leaving or self.open or self.disk_trouble() or not primary.members:
            return False
        if not session.verdict or primary.choice is None:
            return session.quorate or not session.verdict
        is_held_up = bool(primary.failed_disks or session.device.refusal(primary, self.store.log))
        return session.quorate and primary.choice.leader is not None and session.catchup.caught_up and not is_held_up

    def write_refusal(self) -> tuple[type[Refused], str] | None:
        """Return the class and message of the error that a write would raise now, or None if writes are accepted."""
        reason = self.primary_refusal()
        if reason:
            return NoQuorum, reason
        if self.disk_trouble():
            return DiskFailed, self.disk_trouble()
        if not self.session.primary.can_commit(self.store.log.voter_sets(self.store.committed)):
            return (
                DiskFailed,
                f"too few disks are writable: only the disks of {name_nodes(self.session.primary.ready)}",
            )
        return None

    def disk_trouble(self) -> str:
        """Return the reason this node cannot write to its disk, in one sentence; empty if it can."""
        durability = self.store.durability
        if not durability.is_unavailable(self.now):
            return ""
        return f"this node cannot write to its disk: {durability.failure or 'it is not responding'}"

    def primary_refusal(self) -> str:
        """Return the reason for refusing writes and linearizable reads, in one sentence; empty if they are allowed.

        Even if the result is empty, writes may still be refused because disks are failing.
        """
        primary, catchup = self.session.primary, self.session.catchup
        choice = primary.choice
        if self.ended:
            return self.ended
        if self.leaving:
            return LEAVING
        if self.session.closed or not self.session.verdict:
            return "the cluster membership is changing: waiting for the new quorum"
        device = self.session.device
        if not self.session.quorate:
            return f"this node is not quorate: {device.explain(primary) or self.session.verdict}"
        if choice is None:
            return "the members are still comparing the states of their stores"
        if choice.leader is None:
            return choice.reason
        if self.open:
            return ""
        if refusal := device.refusal(primary, self.store.log):
            return refusal
        if catchup.excluded:
            return "this node's store will be resynced once a data majority is present"
        if not catchup.caught_up and self.disk_trouble():
            return self.disk_trouble()
        if not catchup.caught_up:
            if catchup.retry_at is not None:
                return "this node could not catch up (see its log) and retries twice a minute"
            return "this node is catching up"
        waiting = (choice.good | choice.lost) & set(primary.members) - primary.ready
        if failed := waiting & primary.failed_disks:
            if failed.issuperset(only := self._only_holders()) and only:
                return f"the newest writes are only on {name_nodes(only)}, which cannot write to its disk"
            return f"waiting for {name_nodes(failed)}, which cannot write to its disk"
        return f"waiting for {name_nodes(waiting)} to save the same state to disk"

    def _only_holders(self) -> tuple[NodeId, ...]:
        """Return the nodes that the arbiter has recorded as holding the newest writes.

        The result is empty if there is no record, or if another member can prove that it has these writes too.
        """
        answer, reports = self.session.device.answer, self.session.primary.reports
        if answer is None:
            return ()
        record = answer.record
        proven = {node for node, report in reports.items() if report.proof >= (record.era, record.ring)}
        return record.holders if proven.issubset(record.holders) else ()

    def missing_writes(self) -> str | None:
        """Return a one-sentence explanation if the newest writes may exist only in an absent or lost store.

        Return "" if there is no such risk. Return None while the members are still comparing their stores.
        """
        primary = self.session.primary
        choice = primary.choice
        if choice is None:
            return None
        if choice.leader is None:
            return choice.reason if choice.voter_set.votes else ""
        return self.session.device.refusal(primary, self.store.log)

    def state_name(self) -> str:
        """Return the state for `status`: synced, syncing, damaged or disk_error."""
        if self.store.durability.is_unavailable(self.now):
            return "disk_error"
        if self.store.health is Health.LOST:
            return "damaged"
        return "synced" if self.open and self.store.resolved else "syncing"

    def status(self, settings: StoreSettings, malformed: int) -> StoreStatus:
        primary, store, opened = self.session.primary, self.store, self.open
        state, log, choice = store.state, store.log, primary.choice
        refusal = self.write_refusal()
        voter_sets = log.voter_sets(store.committed)
        voter_set = voter_sets[0]
        # The half that the arbiter voted for is a majority once enough of the other half has been removed.
        has_become_majority = primary.witnessed and has_majority(primary.holders, voter_sets)
        holders = [n for n, claim in primary.claims.items() if claim >= state.index] if opened else [self.me]
        unreadable = store.read_refusal()
        return StoreStatus(
            state=self.state_name(),
            writable=refusal is None,
            reason=refusal[1] if refusal else "",
            revision=state.revision,
            digest=state.digest(),
            entries=state.entry_count,
            bytes=state.data_bytes,
            durable_revision=state.revision,
            durable_on=tuple(sorted(holders)) if store.health is Health.GOOD else (),
            durability="disk" if settings.durable else "memory",
            readable=not unreadable,
            unreadable=unreadable,
            epoch=str(primary.ring if opened else log.end.epoch),
            kind=None if not opened else "majority" if has_become_majority else primary.kind,
            held_only_by=primary.only_holders if opened and not has_become_majority else (),
            voter_set=dict(voter_set.votes),
            learners=tuple(n for n in primary.members if n not in voter_set.votes or n not in primary.ready),
            era=log.era,
            log_index=log.end.index,
            committed_index=store.committed,
            applied_index=state.index,
            received=self.session.catchup.received_bytes,
            disk_message=store.durability.failure,
            alarm=bool(choice and choice.alarm),
            malformed=malformed,
        )
