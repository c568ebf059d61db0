"""Combines the parts of one node, without I/O. The daemon and the simulator drive the same object.

Datagrams go to the endpoint (security, links, ring), which returns messages in total order. Each message goes to the
service of its channel. Services return messages to multicast and events for the daemon. A change is proposed to a
service, multicast, and delivered to this node as to any other. The caller gets its answer only after delivery.

Three rules are enforced here (docs/promises.md):
- The quorum verdict's lease is checked before any input (Q4).
- A verdict is reported after the membership change it belongs to and before any message on the new ring (Q3).
  Therefore, messages wait for the synchronization barrier, except those for services marked `early`.
- Only this module notifies the store of quorum changes.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from typing import Any, TypeGuard

from cfs.events import Claim, Outcome, StatusChanged, TreeChanged, TreeReplaced
from cfs.limits import FILES_LEVEL
from cfs.node_status.service import STORE_STATE_KEY
from cfs.tree.operations import Operation
from clusterd.node import stop_request
from clusterd.node.channels import CONFIG, DEVICE, GROUPS, QUORUM, STATUS, STOP, STORE, SYNC, Outbox
from clusterd.node.device import NodeDevice
from clusterd.node.events import GroupRoom, NodeEvent
from clusterd.node.housekeeping import Housekeeping, concerns_housekeeping
from clusterd.node.leave import RingLeave
from clusterd.node.restored_snapshot import SnapshotDetector, SnapshotRestored
from clusterd.reconfig.active_config import ConfigApplied
from clusterd.reconfig.agreement import ChangeKind
from clusterd.reconfig.catchup import FIRST_BYTE as HANDOVER
from clusterd.reconfig.context import NodeContext
from clusterd.reconfig.prepared import PreparedChanges
from clusterd.reconfig.removed_nodes import RemovedNodes
from clusterd.reconfig.service import ReconfigService
from clusterd.reconfig.trial_record import TrialRecord
from quorum.reasons import refusal_reason
from quorum.votequorum import Verdict
from transport.core import earliest, sooner
from transport.endpoint import ReportedEvent, Transmit
from transport.errors import NoQuorum, QueueFull, WireError
from transport.events import Beat, ConfigurationChange, Delivery, PathChange, PeerMessage, Progress, RestoreSuspected
from transport.groups import Groups
from transport.ids import LinkId, NodeId
from transport.link.events import Address
from transport.security.key_exchange import ClusterKeyReceived, RemovalNotice
from transport.service import Multicast, Service
from transport.sync import SyncBarrier, Synchronized
from transport.witness import RecoveryClaim

_HANDOVER = bytes((HANDOVER,))
_GROUPS = bytes((GROUPS,))
_STORE = bytes((STORE,))
DISK_PATIENCE = 2.0
"""Seconds after which a starting node that is still waiting for its disk logs a warning."""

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


class Node:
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

    def start(self, now: float) -> None:
        self._reconfig.start(now)
        self._drain(CONFIG, now)
        self._disk_late_at = now + DISK_PATIENCE
        self.endpoint.start(now)
        self._pump(now)

    # -- input -----------------------------------------------------------------------------------------------

    def receive(self, datagrams: Sequence[tuple[LinkId, Address, bytes]], now: float) -> None:
        """Handle all datagrams that have arrived."""
        self._check_lease(now)
        if self._awaited:
            self.endpoint.open_datagrams(datagrams, now)
            self.endpoint.order_waiting(now)
        else:
            self.endpoint.receive(datagrams, now)
        self._continue(now)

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

    def on_refused(self, link: LinkId, address: Address, reason: str, sure: bool, now: float) -> None:
        """See Endpoint.on_refused."""
        self._check_lease(now)
        self.endpoint.on_refused(link, address, reason, sure, now)
        self._pump(now)

    def on_too_big(self, link: LinkId, address: Address, size: int, sure: bool, now: float) -> None:
        """See Endpoint.on_too_big."""
        self._check_lease(now)
        self.endpoint.on_too_big(link, address, size, sure, now)
        self._pump(now)

    def set_link_down(self, link: LinkId, reason: str | None, now: float) -> None:
        """See Endpoint.set_link_disabled."""
        self._check_lease(now)
        self.endpoint.set_link_disabled(link, reason, now)
        self._pump(now)

    def on_file_written(self, receipt: int, now: float) -> None:
        """Handle the completion of a write that a Persist event requested."""
        self._check_lease(now)
        waited = not self.endpoint.running
        self._reconfig.on_saved(receipt, now)
        self._drain(CONFIG, now)
        self.endpoint.persisted(receipt, now)
        if waited and self.endpoint.running:
            if self._disk_late_at is None:
                self._log.info("node: ring number saved to disk: joining the ring")
            self._disk_late_at = None
        self._pump(now)

    def on_disk_answers(self, answers: Sequence[tuple[int, str | None]], now: float) -> None:
        """Handle the completion or failure of the store's disk requests (see Replica.on_persisted)."""
        self._check_lease(now)
        self._pump_due |= not self.replica.steady
        self.replica.on_persisted(answers, now)
        self._continue(now, stored=True)

    def on_device_input(self, handle: Callable[..., None], *arguments: Any) -> None:
        """Call a method of `device.client`, and handle the effects. The last argument is the time."""
        now: float = arguments[-1]
        self._check_lease(now)
        handle(*arguments)
        self._pump(now)

    def propose(self, operation: Operation, now: float) -> None:
        """Propose a change to the tree. An Outcome event follows. Raises Refused if the change cannot be proposed."""
        self._check_lease(now)
        self._pump_due |= not self.replica.steady
        self.replica.propose(operation, now)
        self._continue(now, stored=True)

    def request_lease(self, number: int, name: str, text: str, wait: bool, now: float) -> None:
        """Request a lease for a local process (see LeaseRequests.add_request). Raises BadArgument or NoQuorum."""
        self._housekeeping.leases.add_request(number, name, text, wait, self.quorate(now))
        self._pump(now)

    def release_lease(self, number: int, now: float) -> None:
        """Release a lease, because its process no longer needs it or has exited."""
        self._check_lease(now)
        self._housekeeping.leases.remove_request(number)
        self._pump(now)

    def request_level(self, now: float) -> None:
        """Raise the store to FILES_LEVEL (cfs/limits.py) as soon as all nodes support it."""
        self._check_lease(now)
        self.replica.request_level(FILES_LEVEL, now)
        self._pump(now)

    def start_read(self, token: int, now: float) -> None:
        """Start a linearizable read. A ReadReady or ReadFailed event with this token follows."""
        self._check_lease(now)
        self.replica.start_read(token, now)
        self._pump(now)

    def change_config(self, text: bytes, now: float) -> bytes:
        """Propose a configuration to all members. Return the id of the later ChangeConcluded event. Raises Refused."""
        self.require_quorum(now)
        change_id = self.agreement.propose(ChangeKind.CONFIG, text)
        self._pump(now)
        return change_id

    def rotate_key(self, now: float) -> bytes:
        """Replace the cluster key. A ChangeConcluded event with the returned id follows. Raises Refused."""
        self.require_quorum(now)
        change_id = self.key_rotation.start(now)
        self._pump(now)
        return change_id

    def require_quorum(self, now: float) -> None:
        """Raise NoQuorum if this node has no quorum."""
        if not self.quorate(now):
            raise NoQuorum("this node has no quorum: the cluster cannot be changed from here")

    def on_names_resolved(self, now: float) -> None:
        """Check a proposed configuration again after its host names have been resolved."""
        self.agreement.judge_again()
        self._pump(now)

    def set_expected_votes(self, votes: int, now: float, for_good: bool = False) -> None:
        """Set the expected votes (see Votequorum.set_expected). Raises Refused with the reasons."""
        self._check_lease(now)
        self.votequorum.set_expected(votes, for_good)
        self._pump(now)

    def cancel_wait_for_all(self, now: float) -> None:
        """See Votequorum.cancel_wait_for_all. Raises Refused."""
        self._check_lease(now)
        self.votequorum.cancel_wait_for_all()
        self._pump(now)

    def recover(self, now: float, recorded: RecoveryClaim | None = None, arbiter_lost: bool = False) -> None:
        """Form a new ring to make this node's tree authoritative (see Replica.request_recovery). Raises Refused."""
        self._check_lease(now)
        self.replica.request_recovery(now, recorded, arbiter_lost)
        self.endpoint.srp.reform_ring("forced recovery of the store", now)
        self.endpoint.request_poll()
        self._pump(now)

    def set_value(self, key: str, data: bytes, now: float) -> None:
        """Publish a status value of this node (see NodeStatus.set_value). Raises BadArgument, TooLarge or QueueFull."""
        self._check_lease(now)
        self.node_status.set_value(key, data, now)
        self._pump(now)

    def write_log(self, time: int, user: str, tag: str, pid: int, priority: int, text: str, now: float) -> None:
        """Add an entry to the cluster log (see NodeStatus.write_log_entry). Raises BadArgument."""
        self._check_lease(now)
        self.node_status.write_log_entry(time, user, tag, pid, priority, text)
        self._pump(now)

    def renew_keys(self, now: float) -> None:
        """See Endpoint.renew_keys."""
        self._check_lease(now)
        self.endpoint.renew_keys(now)
        self._pump(now)

    def request_stop(self, node: NodeId, reason: str, now: float) -> None:
        """Have a member stop, or this node. A StopRequested event follows on all members. Raises QueueFull.

        reason: for their logs.
        """
        self._check_lease(now)
        if self._outbox.waiting:  # otherwise, repeated requests would fill the memory while the ring is interrupted
            raise QueueFull("the ring has no room for a request to stop a node: try again")
        self._outbox.send(STOP, stop_request.encode(node, reason))
        self._pump(now)

    def leave(self, now: float) -> None:
        """Leave the ring cleanly. `left` becomes True once the leave notice has been sent.

        With allow_downscale, the other members are first notified, in message order, that this node's votes no longer
        count. A stalled ring delays the departure by at most GOODBYE_WAIT seconds. Outcomes of pending writes are still
        reported if they arrive within OUTCOMES_WAIT seconds. New writes are refused.
        """
        self._awaited = False  # the leave notice would replace frames that have been ordered, but not yet sealed
        self.replica.prepare_leave(now)
        self._leave = RingLeave(self.replica, self.votequorum.prepare_leave(), now)
        self._pump(now)

    def _goodbye(self, now: float) -> None:
        self._leave = None
        self.replica.on_left(now)
        self.votequorum.on_leave()
        self.device.close(now)
        self._drain(QUORUM, now)
        self.endpoint.leave(now)
        self._pump(now)

    @property
    def removed(self) -> frozenset[NodeId]:
        """The nodes that have been removed from the cluster and are still on record."""
        return self._reconfig.removed

    def quorate(self, now: float) -> bool:
        """Return True if this node has quorum now."""
        self._check_lease(now)
        return self.votequorum.quorate(now)

    def pump(self, now: float) -> None:
        """Handle the effects of calls that were made directly to `groups` or another part."""
        self._check_lease(now)
        self._pump(now)

    def send_group_messages(self, awaited: bool, now: float) -> None:
        """Submit the messages that were passed to `groups`.

        awaited: True if it is a single message, for which its sender may be waiting (see `events_first`).
        """
        self._check_lease(now)
        self._awaited = awaited and self._leave is None and not self.endpoint.srp.backlog_bytes
        self._drain(GROUPS, now)
        if self._awaited:
            self.endpoint.order_waiting(now)
        self._continue(now)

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

    # -- output ----------------------------------------------------------------------------------------------

    @property
    def events_first(self) -> bool:
        """True if the only waiting event is a message for which its local sender waits.

        It can be reported at once, while sealing it and sending it to the other nodes takes much longer.
        """
        return self._awaited_delivered and len(self._events) == 1

    def poll_transmit(self, now: float) -> Transmit | None:
        self._awaited_delivered = False
        endpoint = self.endpoint
        out = endpoint.out.popleft() if endpoint.out else endpoint.poll_transmit(now)
        while out is None and endpoint.events:
            # A message sent while this node holds the token is ordered at once, so deliver it now, not with the next
            # packet. Repeat this for messages sent in response, because a node alone in its ring sends no packets.
            self._continue(now)
            out = endpoint.poll_transmit(now)
        return out

    def next_event(self) -> NodeEvent | None:
        return self._events.popleft() if self._events else None

    def next_timeout(self) -> float | None:
        if not self._due_known:
            self._due_known = True
            self._due = earliest(
                *(service.next_timeout() for service in self.services.values() if service is not self.replica),
                self.snapshot_detector.next_timeout(),
                self._housekeeping.next_timeout(),
                self._leave.next_timeout() if self._leave is not None else None,
                self._disk_late_at,
            )
        return sooner(sooner(self._due, self.replica.next_timeout()), self.endpoint.next_timeout())

    def handle_timeout(self, now: float) -> None:
        self._check_lease(now)
        due = sooner(self._due, self.replica.next_timeout())
        if self._due_known and (due is None or now < due):
            self._endpoint_due(now)
            self._continue(now)
            return
        self._handle_due_services(now, early=False)
        if self._disk_late_at is not None and now >= self._disk_late_at:
            self._disk_late_at = None
            self._log.warning("node: waiting for the disk to store the ring number; not joining the ring until it has")
        if self._leave is not None and self._leave.handle_timeout(now):
            self._goodbye(now)
        past_due = self.snapshot_detector.next_timeout()
        if past_due is not None and now >= past_due:
            self._check_restored(now)
        self._endpoint_due(now)
        self._handle_due_services(now, early=True)
        self._pump(now)

    def _handle_due_services(self, now: float, early: bool) -> None:
        for channel, service in self.services.items():
            due = service.next_timeout() if service.early == early else None
            if due is not None and now >= due:
                service.handle_timeout(now)
                if not early:
                    self._drain(channel, now)

    def _endpoint_due(self, now: float) -> None:
        due = self.endpoint.next_timeout()
        if due is not None and now >= due:
            self.endpoint.handle_timeout(now)

    # -- between the parts -----------------------------------------------------------------------------------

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
        self.replica.lower_data_set(frozenset(verdict.members) if lowered else None, now)
        self.device.on_verdict(verdict, now)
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
        self.endpoint.request_poll()
        self._publish_store_trouble(status.state, now)
        self._reconfig.on_store_status()
        self._reconfig.tree_copy.due = True
        self._housekeeping.on_store_event(event, now)
        self._pump_due = True
        self.device.on_store_status(now)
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
        known = self.node_status.get_value(self.me, STORE_STATE_KEY)
        if trouble != (known.data if known is not None else b""):
            self.node_status.set_value(STORE_STATE_KEY, trouble, now)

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
            self._events.append(event)

    def _beat(self, beat: Beat, now: float) -> None:
        """Pass the peers' answers to the quorum lease, except those from peers that report a restored snapshot."""
        peers, reporters = beat.peers, self.snapshot_detector.reporters
        if reporters:
            peers = tuple(peer for peer in peers if peer not in reporters)
        if self.votequorum.beat(peers, beat.sent_at, now):
            self._due_known = False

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
            self.groups.receive_from(delivery.sender, payload, 1)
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
