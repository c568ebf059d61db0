"""Owns the parts of one node, and passes messages and events between them. node.py adds the inputs and outputs.

Three rules are enforced here (docs/reference/guarantees.md):
- The quorum verdict's lease is checked before any input (Q4).
- A verdict is reported after the membership change it belongs to and before any message on the new ring (Q3).
  Therefore, messages wait for the synchronization barrier, except those for services marked `early`.
- Only this module notifies the store of quorum changes.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Any, TypeGuard

from cfs.events import Claim, Outcome, StatusChanged, TreeChanged, TreeReplaced
from cfs.node_status.service import STORE_STATE_KEY
from clusterd.node import stop_request, votes_view
from clusterd.node.channels import CONFIG, DEVICE, GROUPS, QUORUM, STATUS, STOP, STORE, SYNC, Outbox
from clusterd.node.device import NodeDevice
from clusterd.node.events import GroupRoom, NodeEvent
from clusterd.node.give_way import FIRST_BYTE as NOTICE
from clusterd.node.give_way import GiveWay
from clusterd.node.housekeeping import Housekeeping, concerns_housekeeping
from clusterd.node.leave import RingLeave
from clusterd.node.restored_snapshot import SnapshotDetector, SnapshotRestored
from clusterd.node.tolerance import TolerancePredictor
from clusterd.reconfig.active_config import ConfigApplied
from clusterd.reconfig.catchup import FIRST_BYTE as HANDOVER
from clusterd.reconfig.context import NodeContext
from clusterd.reconfig.service import ReconfigService
from clusterd.records.prepared import PreparedChanges
from clusterd.records.removed_nodes import RemovedNodes
from clusterd.records.trial_record import TrialRecord
from quorum.reasons import refusal_reason
from quorum.votequorum import Verdict
from transport.endpoint import ReportedEvent
from transport.errors import WireError
from transport.events import (
    Beat,
    ConfigurationChange,
    Delivery,
    PathChange,
    PeerMessage,
    Persist,
    Progress,
    RestoreSuspected,
)
from transport.groups import Groups
from transport.security.key_exchange import ClusterKeyReceived, RemovalNotice
from transport.service import Multicast, Service
from transport.sync import SyncBarrier, Synchronized

_HANDOVER = bytes((HANDOVER,))
_GROUPS = bytes((GROUPS,))
_STORE = bytes((STORE,))

GROUPS_BACKLOG = 1 << 19
"""Bytes that may wait for the token before local group members have to pause. Enough for the next two token visits, and
small enough not to delay writes or barriers queued behind them."""
GROUPS_MESSAGES = 2000
"""Messages that may wait for the token before local group members have to pause. All messages of a token visit are
delivered at once, and this many block every member's event loop for about 20 ms."""

STATUS_BACKLOG = 1 << 16
"""Bytes that may wait for the token before status values are held back. This limits how long they delay writes."""


def _is_for_store(event: ReportedEvent | Beat) -> TypeGuard[Delivery | Progress]:
    return isinstance(event, Progress) or (isinstance(event, Delivery) and event.payload.startswith(_STORE))


class Router:
    """Connects the parts of one node: transport, quorum, store and the other services."""

    def __init__(
        self, context: NodeContext, removals: RemovedNodes, prepared: PreparedChanges, trial: TrialRecord, now: float
    ) -> None:
        """removals, prepared, trial: the state read from files at startup."""
        self.me = context.me
        self.endpoint = context.endpoint
        self.votequorum = context.votequorum
        self.replica = context.replica
        self.active_config = context.active_config
        self.node_status = context.node_status
        self.node_status.ring_idle = self._ring_idle
        self._events: deque[NodeEvent] = deque()
        self._outbox = Outbox(context.endpoint)
        self._housekeeping = Housekeeping(
            context.me, context.replica, context.active_config.date, self._events, context.entropy, context.log
        )
        self._reconfig = configuring = ReconfigService(context, removals, prepared, trial)
        self.agreement = configuring.agreement
        self.catchup = configuring.catchup
        self.trial_coordinator = configuring.trial_coordinator
        self.key_rotation = configuring.key_rotation
        self.snapshot_detector = SnapshotDetector(context.me)
        self.groups = Groups(context.me, context.log)
        self.device = NodeDevice(context, now)
        would_help = TolerancePredictor(self).would_write_without_failed_disks
        self.give_way = GiveWay(context, self.device, would_help, now)
        self.services: dict[int, Service] = {
            GROUPS: self.groups,  # first, because corosync reports departed members before the verdict
            QUORUM: self.votequorum,
            STORE: self.replica,
            DEVICE: self.device,
            CONFIG: configuring,
            STATUS: self.node_status,  # last, because it sends only while no other service has anything to send
        }
        """Channel -> service, in the order in which the services handle each event."""
        self._reactions: dict[type, Callable[[Any, float], None]] = {
            Verdict: self._on_verdict,
            ConfigApplied: self._on_config_applied,
            Claim: self._on_claim,
            StatusChanged: self._on_store_status,
            TreeChanged: self._on_store_change,
            TreeReplaced: self._on_store_change,
            Outcome: self._on_store_change,
        }
        """Handlers of events that also concern other parts of the node. All other events go straight to the daemon."""
        self.sync = SyncBarrier(context.me, self.services.values(), context.log)
        self.configuration: ConfigurationChange | None = None
        """The most recently installed regular configuration."""
        self.left = False
        """True once the leave notice has been sent and the process may exit."""
        self.unknown_channel = 0
        self._awaited = False  # a local sender waits for its message, which has not been delivered yet
        self._awaited_delivered = False  # it has been delivered since the last `poll_transmit`
        self._log = context.log
        self._leave: RingLeave | None = None
        self._due: float | None = None  # next timeout of all parts except the endpoint and the store, if `_due_known`
        self._due_known = False  # `_due` is still valid
        self._pump_due = False  # the verdict or the store has affected other parts since the last `_pump`
        self._room_wanted = False  # a GroupRoom event is due once there is room
        self._disk_late_at: float | None = None  # when to warn that the disk has not answered

    def quorate(self, now: float) -> bool:
        """Return True if this node has quorum now."""
        self._check_lease(now)
        return self.votequorum.quorate(now)

    def group_room(self) -> int:
        """Return how many bytes local group members may send now. If the result is 0, a GroupRoom event follows later.

        The result is 0 until the barrier has passed, because all members buffer earlier messages in limited memory.
        """
        room = 0
        srp = self.endpoint.srp
        if self.sync.done and not self._outbox.waiting and srp.backlog_messages < GROUPS_MESSAGES:
            room = max(0, GROUPS_BACKLOG - srp.backlog_bytes)
        self._room_wanted = not room
        return room

    def _continue(self, now: float, stored: bool = False) -> None:
        """Continue after an input that only the endpoint has handled. Skip `_pump` if no other part is affected.

        The most frequent events affect no other part: a message of a process group; a Beat while this node is quorate,
        which only extends the lease; and the messages and claims of a steady store.

        stored: True if the store has handled the input instead, and was steady before.
        """
        endpoint, replica = self.endpoint, self.replica
        events = endpoint.events
        while events:
            event = events[0]
            if isinstance(event, Delivery) and self.sync.done and event.payload.startswith(_GROUPS):
                endpoint.next_event()
                self._deliver(event, now)
            elif isinstance(event, Beat) and self.votequorum.reported_quorate:
                events.popleft()
                self._beat(event, now)
            elif replica.steady and self.sync.done and _is_for_store(event):
                endpoint.next_event()
                self._on_transport(event, now)
                stored = True
            else:
                break
        if stored and not events:
            self._drain(STORE, now)
            self._pump_due |= not replica.steady or self._reconfig.follows_store
        waiting = self._outbox.waiting or self._room_wanted or self.node_status.has_output
        if events or waiting or self._pump_due or self._leave is not None:
            self._pump(now)

    def _goodbye(self, now: float) -> None:
        self._leave = None
        self.replica.on_left(now)
        self.votequorum.on_leave()
        self.device.close(now)
        self._drain(QUORUM, now)
        self.endpoint.leave(now)
        self._pump(now)

    def _check_lease(self, now: float) -> None:
        """Check the verdict's lease, so that a suspended or disconnected process first reports its loss of quorum."""
        if self._due_known and (self._due is None or now < self._due):
            return  # nothing is due, and the lease is among the timeouts
        due = self.votequorum.next_timeout()
        if due is not None and now >= due:
            self.votequorum.handle_timeout(now)
            self._drain(QUORUM, now)
            self._pump_due, self._due_known = True, False

    def _pump(self, now: float) -> None:
        """Move messages and events between the parts until there is nothing left to move."""
        self._due_known = False
        endpoint, sync = self.endpoint, self.sync
        moved = True
        while moved:
            moved = bool(self._outbox.waiting) and self._outbox.retry()
            while endpoint.events and (event := endpoint.next_event()) is not None:
                if isinstance(event, Beat):  # the most frequent event; only votequorum needs it, and is drained below
                    self._beat(event, now)
                else:
                    self._on_transport(event, now)
                    moved = True
            for channel, service in self.services.items():
                moved |= service.advance(now)
                moved |= self._drain(channel, now)
            if not sync.done:
                sync.send_when_ready()
            while sync.out and (payload := sync.next_message()) is not None:
                self._outbox.send(SYNC, payload)
                moved = True
            if self._housekeeping.is_due(now):
                self._housekeeping.run_due(now)
                moved = True
        self._pump_due = False
        if self._room_wanted and self.group_room():
            self._events.append(GroupRoom())
        self.left = endpoint.srp.left
        if self._leave is not None and self._leave.may_leave(endpoint.srp, self._outbox):
            self._goodbye(now)

    def _drain(self, channel: int, now: float) -> bool:
        """Send a service's messages and pass on its events. Return True if there were any."""
        service, moved = self.services[channel], False
        while (event := service.next_event()) is not None:
            moved = True
            if isinstance(event, Multicast):
                self._outbox.send(channel, event.payload, event.safe, event.tail)
            elif reaction := self._reactions.get(type(event)):
                reaction(event, now)
            else:
                self._events.append(event)
        return moved

    def _ring_idle(self) -> bool:
        """Return True if nothing but status values is waiting for the ring."""
        free = self.sync.done and not self._outbox.waiting and self._leave is None
        return free and self.endpoint.srp.backlog_bytes < STATUS_BACKLOG

    def _on_verdict(self, verdict: Verdict, now: float) -> None:
        self.endpoint.security.is_quorate = verdict.quorate
        self._reconfig.on_verdict(verdict.quorate, now)
        self._drain(CONFIG, now)
        self._housekeeping.on_verdict(verdict)
        self.replica.set_quorate(verdict.quorate, now, refusal_reason(verdict))
        # When votequorum lowers the expected votes, the store's voter set follows through the log, one node at a time.
        lowered = verdict.quorate and self.votequorum.has_lowered_expected_votes
        self.replica.lower_voter_set(frozenset(verdict.members) if lowered else None, now)
        self.device.on_verdict(verdict, now)
        votes_view.publish(self.node_status, verdict, self.active_config.config.quorum, now)
        self._events.append(verdict)

    def _on_config_applied(self, event: ConfigApplied, now: float) -> None:
        self.device.on_config(event.config, now)
        self._events.append(event)

    def _on_claim(self, claim: Claim, now: float) -> None:
        self.endpoint.srp.set_progress(claim.value, claim.writers)
        self.endpoint.request_poll()

    def _on_store_status(self, event: StatusChanged, now: float) -> None:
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
        self._reconfig.on_store_status()
        self._reconfig.tree_copy.due = True
        self._housekeeping.on_store_event(event, now)
        self._pump_due = True
        self.device.on_store_status(now)
        self.give_way.on_store_status(now)
        self._events.append(event)

    def _on_store_change(self, event: TreeChanged | TreeReplaced | Outcome, now: float) -> None:
        """Pass on the event, unless it concerns one of the node's own operations."""
        own = self._reconfig.tree_copy.on_store_event(event) or self._housekeeping.on_store_event(event, now)
        self._pump_due |= own or concerns_housekeeping(event)
        if not own:
            self._events.append(event)

    def _publish_store_trouble(self, state: str, now: float) -> None:
        """Publish a damaged store or failing disk as a status value, so that the other nodes can show it."""
        trouble = state.encode() if state in ("damaged", "disk_error") else b""
        self.node_status.update_value(STORE_STATE_KEY, trouble, now)

    def _on_transport(self, event: ReportedEvent, now: float) -> None:
        if isinstance(event, Delivery):
            self._on_delivery(event, now)
        elif isinstance(event, Progress):
            self.replica.on_progress(event.values, now)
        elif isinstance(event, ConfigurationChange):
            self._on_configuration(event, now)
        elif isinstance(event, ClusterKeyReceived):
            self._reconfig.on_key_received(event, now)
            self._drain(CONFIG, now)
        elif isinstance(event, PeerMessage) and event.payload[:1] == _HANDOVER:
            self._reconfig.on_peer_message(event, now)
            self._drain(CONFIG, now)
        elif isinstance(event, PeerMessage) and event.payload[:1] == NOTICE:
            self.give_way.on_peer_message(event, now)
        elif isinstance(event, RestoreSuspected):
            if self.snapshot_detector.add_report(event.peer, now):
                name = self.active_config.config.name_of(event.peer)
                self._log.warning(
                    f"node: {name} received messages that this node has no record of sending: ignoring its replies"
                )
                self._check_restored(now)
        else:
            if isinstance(event, PathChange):
                self._reconfig.update_outside(now)
                self._drain(CONFIG, now)
            elif isinstance(event, RemovalNotice):
                self.votequorum.on_removal(now)
                self._drain(QUORUM, now)
                self.device.on_removal(now)
            elif isinstance(event, Persist) and self.endpoint.running and not self.endpoint.srp.reserved:
                self.give_way.on_ring_numbers_used_up(now)
            self._events.append(event)

    def _beat(self, beat: Beat, now: float) -> None:
        """Pass the peers' answers to the quorum lease, except those from peers that report a restored snapshot."""
        peers, reporters = beat.peers, self.snapshot_detector.reporters
        if reporters:
            peers = tuple(peer for peer in peers if peer not in reporters)
        if self.votequorum.beat(peers, beat.sent_at, now):
            self._due_known = False
        if self.device.client is not None:
            self._pump_due |= self.device.client.on_lease(now)

    def _check_restored(self, now: float) -> None:
        """Stop this node if it was restored from a memory snapshot."""
        votes, reached = self.active_config.config.votes, self.endpoint.links.reachable()
        if self.snapshot_detector.is_restored(votes, reached, self.votequorum.would_be_quorate, now):
            self.endpoint.stop()
            self._events.append(SnapshotRestored(tuple(sorted(self.snapshot_detector.reporters))))

    def _on_configuration(self, change: ConfigurationChange, now: float) -> None:
        self._drain(QUORUM, now)  # a verdict reported before this point belongs to the previous ring
        for service in self.services.values():
            if service.early:
                service.on_configuration(change, now)
        if not change.regular:
            return
        # If the barrier of the previous ring has not passed, the held messages still belong to that ring. Members that
        # move to the new ring with this node have received the same ones.
        for delivery in self.sync.abort():
            self._deliver(delivery, now)
        self.configuration = change
        self._housekeeping.on_configuration(change)
        self._events.append(change)
        for channel, service in self.services.items():
            if not service.early:
                service.on_configuration(change, now)
                self._drain(channel, now)
        self.sync.start(change)

    def _on_delivery(self, delivery: Delivery, now: float) -> None:
        channel = delivery.payload[0] if delivery.payload else 0
        if channel == SYNC:
            done = self.sync.receive(delivery.sender, delivery.payload[1:])
            if done is not None:
                self._on_synchronized(done, now)
            return
        service = self.services.get(channel)
        if service is None:
            if channel == STOP:
                self._on_stop_request(delivery)
            else:
                self.unknown_channel += 1
        elif service.early:
            service.receive(delivery.sender, delivery.payload[1:], now)  # drained once per token visit, not per message
        elif self.sync.done:
            self._deliver(delivery, now)
        else:
            self.sync.hold(delivery)

    def _on_stop_request(self, delivery: Delivery) -> None:
        try:
            self._events.append(stop_request.decode(delivery.sender, delivery.payload[1:]))
        except WireError as error:
            self._log.warning(f"node: ignoring an invalid request to stop a node: {error}")

    def _deliver(self, delivery: Delivery, now: float) -> None:
        """Pass a message to its service, and report the resulting events before the next message."""
        payload = delivery.payload
        channel = payload[0]
        if channel == GROUPS:
            self.groups.receive_from(delivery.sender, payload, 1, delivery.tail)
            if self._awaited and delivery.sender == self.me:
                self._awaited, self._awaited_delivered = False, True
        else:
            self.services[channel].receive(delivery.sender, payload[1:], now)
        self._drain(channel, now)

    def _on_synchronized(self, done: Synchronized, now: float) -> None:
        """Activate all services, then deliver the messages that were waiting for the barrier."""
        for service in self.services.values():
            service.sync_process(done.blobs.get(service.name, {}), now)
        for channel, service in self.services.items():
            service.sync_activate(done.blobs.get(service.name, {}), now)
            if not service.early:
                self._drain(channel, now)
        while self.sync.held:
            self._deliver(self.sync.held.popleft(), now)
