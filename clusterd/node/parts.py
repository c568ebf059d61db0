"""Creates the components of one node, and defines how an event in one component affects the others.

router.py decides when each event handler of `Parts` is called.
"""

from __future__ import annotations

from collections import deque

from cfs.events import Claim, StatusChanged
from cfs.node_status.service import STORE_STATE_KEY
from clusterd.node import stop_request, votes_view
from clusterd.node.channels import CONFIG, DEVICE, GROUPS, LAME_DUCK, QUORUM, STATUS, STORE, TIMEOUTS, Outbox
from clusterd.node.device import NodeDevice
from clusterd.node.events import NodeEvent
from clusterd.node.give_way import GiveWay
from clusterd.node.housekeeping import Housekeeping
from clusterd.node.lame_duck import LameDuck
from clusterd.node.restored_snapshot import SnapshotDetector, SnapshotRestored
from clusterd.node.shutdown import Shutdown
from clusterd.node.sleep import Sleep
from clusterd.node.timeouts import Timeouts
from clusterd.node.tolerance import TolerancePredictor
from clusterd.reconfig.active_config import ConfigApplied
from clusterd.reconfig.agreement import ChangeConcluded
from clusterd.reconfig.context import NodeContext
from clusterd.reconfig.service import ReconfigService
from clusterd.records.prepared import PreparedChanges
from clusterd.records.removed_nodes import RemovedNodes
from clusterd.records.trial_record import TrialRecord
from quorum.reasons import refusal_reason
from quorum.votequorum import Verdict
from transport.core import earliest
from transport.errors import WireError
from transport.events import Delivery, RestoreSuspected
from transport.groups import Groups
from transport.service import Service
from transport.sync import SyncBarrier


class Parts:
    """The transport, quorum, store and other services of one node."""

    def __init__(
        self, context: NodeContext, removals: RemovedNodes, prepared: PreparedChanges, trial: TrialRecord, now: float
    ) -> None:
        """Create the parts. `removals`, `prepared` and `trial` are the state that was read from files at startup."""
        self.me = context.me
        self.endpoint = context.endpoint
        self.votequorum = context.votequorum
        self.replica = context.replica
        self.active_config = context.active_config
        self.node_status = context.node_status
        self.events: deque[NodeEvent] = deque()
        """The events for the daemon, in order."""
        self.outbox = Outbox(context.endpoint)
        self.housekeeping = Housekeeping(
            context.me, context.replica, context.active_config.date, self.events, context.entropy, context.log
        )
        self.reconfig = ReconfigService(context, removals, prepared, trial)
        self.snapshot_detector = SnapshotDetector(context.me)
        self.groups = Groups(context.me, context.log)
        self.device = NodeDevice(context, now)
        self.timeouts = Timeouts(context, self.reconfig, self.device, prepared, now)
        self.predictor = TolerancePredictor(context)
        self.sleep = Sleep(context, self.reconfig, self.events)
        self.lame_duck = LameDuck(context, self.device)
        would_help = self.predictor.would_write_without_failed_disks
        self.give_way = GiveWay(context, self.device, self.lame_duck, would_help, now)
        self.shutdown = Shutdown(context, self.device, self.give_way, self.sleep, self.events, now)
        self.services: dict[int, Service] = {
            GROUPS: self.groups,  # first, because corosync reports departed members before the verdict
            QUORUM: self.votequorum,
            STORE: self.replica,
            DEVICE: self.device,
            LAME_DUCK: self.lame_duck,
            CONFIG: self.reconfig,
            TIMEOUTS: self.timeouts,
            STATUS: self.node_status,  # last, because it sends only while no other service has anything to send
        }
        """Channel -> service, in the order in which the services handle each event."""
        self.sync = SyncBarrier(context.me, self.services.values(), context.log)
        self._log = context.log

    def next_timeout(self) -> float | None:
        """Return the earliest timeout of all parts except the endpoint and the store."""
        return earliest(
            *(service.next_timeout() for service in self.services.values() if service is not self.replica),
            self.snapshot_detector.next_timeout(),
            self.housekeeping.next_timeout(),
            self.shutdown.next_timeout() if self.shutdown.is_active else None,
            self.sleep.next_timeout(),
            self.give_way.next_timeout() if self.endpoint.running else None,
        )

    def on_verdict(self, verdict: Verdict, now: float) -> None:
        self.housekeeping.on_verdict(verdict)
        self.timeouts.policy.on_verdict(verdict.quorate, now)
        self.replica.set_quorate(verdict.quorate, now, refusal_reason(verdict))
        # When votequorum lowers the expected votes, the store's voter set follows through the log, one node at a time.
        lowered = verdict.quorate and self.votequorum.has_lowered_expected_votes
        self.replica.lower_voter_set(frozenset(verdict.members) if lowered else None, now)
        self.device.on_verdict(verdict, now)
        votes_view.publish(self.node_status, verdict, self.active_config.config.quorum, now)
        self.sleep.on_verdict(verdict.members, now)
        self.events.append(verdict)

    def on_config_applied(self, event: ConfigApplied, now: float) -> None:
        self.device.on_config(event.config, now)
        self.sleep.on_config(now)
        self.events.append(event)

    def on_change_concluded(self, event: ChangeConcluded, now: float) -> None:
        self.sleep.on_concluded(event, now)
        self.events.append(event)

    def on_claim(self, claim: Claim, now: float) -> None:
        self.endpoint.srp.set_progress(claim.value, claim.writers)
        self.endpoint.request_poll()

    def on_store_status(self, event: StatusChanged, now: float) -> None:
        if members := self.replica.primary_members:
            self.endpoint.srp.set_primary(members, now)  # nodes that must choose between rings prefer this one
        status = self.replica.status()
        # A primary stays open if this ring loses only the votes of its quorum device.
        sufficient = status.kind == "majority" and self.votequorum.reported_quorate
        self.endpoint.srp.set_self_sufficient(sufficient, now)
        if self.replica.needs_new_ring:
            self.endpoint.srp.reform_ring("a new node has all data, and the arbiter needs a proof of it", now)
        elif self.replica.recovered_late:
            self.endpoint.srp.reform_ring("forced recovery of the store", now)
        self.endpoint.request_poll()
        self._publish_store_trouble(status.state, now)
        self.reconfig.on_store_status()
        self.reconfig.tree_copy.due = True
        self.housekeeping.on_store_event(event, now)
        self.device.on_store_status(now)
        self.give_way.on_store_status(now)
        self.sleep.on_progress(now)
        self.events.append(event)

    def _publish_store_trouble(self, state: str, now: float) -> None:
        """Publish a damaged store or failing disk as a status value, so that the other nodes can show it."""
        trouble = state.encode() if state in ("damaged", "disk_error") else b""
        self.node_status.update_value(STORE_STATE_KEY, trouble, now)

    def on_restore_suspected(self, event: RestoreSuspected, now: float) -> None:
        if self.snapshot_detector.add_report(event.peer, now):
            name = self.active_config.config.name_of(event.peer)
            self._log.warning(
                f"node: {name} received messages that this node has no record of sending: ignoring its replies"
            )
            self.check_restored(now)

    def check_restored(self, now: float) -> None:
        """Stop this node if it was restored from a memory snapshot."""
        votes, reached = self.active_config.config.votes, self.endpoint.links.reachable()
        if self.snapshot_detector.is_restored(votes, reached, self.votequorum.would_be_quorate, now):
            self.endpoint.stop()
            self.events.append(SnapshotRestored(tuple(sorted(self.snapshot_detector.reporters))))

    def on_stop_request(self, delivery: Delivery) -> None:
        try:
            self.events.append(stop_request.decode(delivery.sender, delivery.payload[1:]))
        except WireError as error:
            self._log.warning(f"node: ignoring an invalid request to stop a node: {error}")
