"""Combines the parts of one node, without I/O. The daemon and the simulator drive the same object.

Datagrams go to the endpoint (security, links, ring), which returns messages in total order. Each message goes to the
service of its channel. Services return messages to multicast and events for the daemon. A change is proposed to a
service, multicast, and delivered to this node as to any other. The caller gets its answer only after delivery.
parts.py creates the parts, and router.py moves messages between them.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from cfs.limits import FILES_LEVEL
from cfs.tree.operations import Operation
from clusterd.node import stop_request
from clusterd.node.channels import CONFIG, GROUPS, QUORUM, STOP
from clusterd.node.events import GroupRoom, NodeEvent
from clusterd.node.leave import RingLeave
from clusterd.node.parts import Parts
from clusterd.node.router import Router
from clusterd.node.tolerance import Tolerance
from clusterd.reconfig.agreement import ChangeKind
from quorum.reasons import SHUTTING_DOWN
from transport.core import Log, sooner
from transport.endpoint import Transmit
from transport.errors import NoQuorum, QueueFull
from transport.events import ConfigurationChange
from transport.ids import LinkId, NodeId
from transport.link.events import Address
from transport.link.reasons import PathReason
from transport.witness import RecoveryClaim

DISK_WARNING_DELAY = 2.0
"""Seconds after which a starting node that is still waiting for its disk logs a warning."""

GROUPS_BACKLOG = 1 << 19
"""Bytes that may wait for the token before local group members have to pause. Enough for the next two token visits, and
small enough not to delay writes or barriers queued behind them."""
GROUPS_MESSAGES = 2000
"""Messages that may wait for the token before local group members have to pause. All messages of a token visit are
delivered at once, and this many block every member's event loop for about 20 ms."""

STATUS_BACKLOG = 1 << 16
"""Bytes that may wait for the token before status values are held back. This limits how long they delay writes."""


class Node:
    """One complete cluster node without I/O. It processes inputs, and produces datagrams, events and a next timeout."""

    def __init__(self, parts: Parts, log: Log) -> None:
        self.parts = parts
        self.me = parts.me
        self.endpoint = parts.endpoint
        self.votequorum = parts.votequorum
        self.replica = parts.replica
        self.active_config = parts.active_config
        self.node_status = parts.node_status
        self.groups = parts.groups
        self.device = parts.device
        self.give_way = parts.give_way
        self.shutdown = parts.shutdown
        self.sleep = parts.sleep
        self.timeouts = parts.timeouts
        self.agreement = parts.reconfig.agreement
        self.trial_coordinator = parts.reconfig.trial_coordinator
        self.key_rotation = parts.reconfig.key_rotation
        self.router = Router(parts, self._on_own_message)
        self.left = False
        """True once the leave notice has been sent and no member needs this process any more, so it may exit."""
        self._events = parts.events
        self._log = log
        self._leave: RingLeave | None = None
        self._disk_late_at: float | None = None  # when to warn that the disk has not answered
        self._room_wanted = False  # a GroupRoom event is due once there is room
        self._sender_waits = False  # a local sender waits for its message, which has not been delivered yet
        self._answer_ready = False  # that message has been delivered since the last `poll_transmit`
        self.node_status.ring_idle = self._is_ring_idle

    def start(self, now: float) -> None:
        self.parts.reconfig.start(now)
        self.router.drain(CONFIG, now)
        self._disk_late_at = now + DISK_WARNING_DELAY
        self.endpoint.start(now)
        self._route_all(now)

    # -- input -----------------------------------------------------------------------------------------------

    def receive(self, datagrams: Sequence[tuple[LinkId, Address, bytes]], now: float) -> None:
        """Handle all datagrams that have arrived."""
        self.router.check_lease(now)
        if self._sender_waits:  # the message may be ordered now: deliver it before it is sealed (see `events_first`)
            self.endpoint.open_datagrams(datagrams, now)
            self.endpoint.order_waiting(now)
        else:
            self.endpoint.receive(datagrams, now)
            if self.endpoint.out and self.endpoint.events:
                return  # the token must not wait for the services: `poll_transmit` continues when it has left
        self._route(now)

    def on_refused(self, link: LinkId, address: Address, reason: PathReason, sure: bool, now: float) -> None:
        """Handle a socket error: nothing listens at `address`, or it is unreachable (see Endpoint.on_refused)."""
        self.router.check_lease(now)
        self.endpoint.on_refused(link, address, reason, sure, now)
        self._route_all(now)

    def on_too_big(self, link: LinkId, address: Address, size: int, sure: bool, now: float) -> None:
        """Handle EMSGSIZE: packets larger than `size` bytes do not reach `address` (see Endpoint.on_too_big)."""
        self.router.check_lease(now)
        self.endpoint.on_too_big(link, address, size, sure, now)
        self._route_all(now)

    def set_link_down(self, link: LinkId, reason: str | None, now: float) -> None:
        """Disable a link on this node, or re-enable it if `reason` is None (see Endpoint.set_link_disabled)."""
        self.router.check_lease(now)
        self.endpoint.set_link_disabled(link, reason, now)
        self._route_all(now)

    def on_file_written(self, receipt: int, now: float) -> None:
        """Handle the completion of a write that a Persist event requested."""
        self.router.check_lease(now)
        waited = not self.endpoint.running
        self.parts.reconfig.on_saved(receipt, now)
        self.router.drain(CONFIG, now)
        self.endpoint.persisted(receipt, now)
        if waited and self.endpoint.running:
            if self._disk_late_at is None:
                self._log.info("node: ring number saved to disk: joining the ring")
            self._disk_late_at = None
        self._route_all(now)

    def on_disk_answers(self, answers: Sequence[tuple[int, str | None]], now: float) -> None:
        """Handle the completion or failure of the store's disk requests (see Replica.on_persisted)."""
        self.router.before_store_input(now)
        self.replica.on_persisted(answers, now)
        self._route(now, store_input=True)

    def on_device_input(self, handle: Callable[..., None], *arguments: Any) -> None:
        """Call `handle(*arguments)`, a method of the quorum device's client, and process the resulting events.

        The last argument must be the current time.
        """
        now: float = arguments[-1]
        self.router.check_lease(now)
        handle(*arguments)
        self._route_all(now)

    def propose(self, operation: Operation, now: float) -> None:
        """Propose a change to the tree. An Outcome event follows. Raises Refused if the change cannot be proposed."""
        self.router.before_store_input(now)
        self.replica.propose(operation, now, grouped=True)
        self._route(now, store_input=True)

    def request_lease(self, number: int, name: str, text: str, wait: bool, now: float) -> None:
        """Request a lease for a local process (see LeaseRequests.add_request).

        Raises BadArgument if the name is invalid. Raises NoQuorum if this node has no quorum.
        """
        self.parts.housekeeping.leases.add_request(number, name, text, wait, self.quorate(now))
        self._route_all(now)

    def release_lease(self, number: int, now: float) -> None:
        """Release a lease, because the process that requested it no longer needs it or has exited."""
        self.router.check_lease(now)
        self.parts.housekeeping.leases.remove_request(number)
        self._route_all(now)

    def request_level(self, now: float) -> None:
        """Upgrade the store to feature level FILES_LEVEL (cfs/limits.py) as soon as all nodes support it."""
        self.router.check_lease(now)
        self.replica.request_level(FILES_LEVEL, now)
        self._route_all(now)

    def start_read(self, token: int, now: float) -> None:
        """Start a linearizable read. A ReadReady or ReadFailed event with this token follows."""
        self.router.check_lease(now)
        self.replica.start_read(token, now)
        self._route_all(now)

    def change_config(self, text: bytes, now: float) -> bytes:
        """Propose a new configuration to all members, and return the id of the change.

        A ChangeConcluded event with this id follows. Raises Refused if the change cannot be proposed.
        """
        self.require_quorum(now)
        change_id = self.agreement.propose(ChangeKind.CONFIG, text)
        self._route_all(now)
        return change_id

    def rotate_key(self, now: float) -> bytes:
        """Start replacing the cluster key, and return the id of the change.

        A ChangeConcluded event with this id follows. Raises Refused if the change cannot be proposed.
        """
        self.require_quorum(now)
        change_id = self.key_rotation.start(now)
        self._route_all(now)
        return change_id

    def require_quorum(self, now: float) -> None:
        """Raise NoQuorum if this node has no quorum, or the cluster is shutting down."""
        if self.shutdown.is_active:
            raise NoQuorum(SHUTTING_DOWN)
        if not self.quorate(now):
            raise NoQuorum("this node has no quorum: the cluster cannot be changed from here")

    def on_names_resolved(self, now: float) -> None:
        """Apply the addresses from a host name lookup, and recheck any proposed configuration that needed them."""
        self.trial_coordinator.update_addresses(now)
        self.agreement.judge_again()
        self._route_all(now)

    def set_expected_votes(self, votes: int, now: float, for_good: bool = False) -> None:
        """Set the expected votes on all members (see Votequorum.set_expected).

        Raises Refused if the value is not allowed; the error explains why.
        """
        self.router.check_lease(now)
        self.votequorum.set_expected(votes, for_good)
        self._route_all(now)

    def cancel_wait_for_all(self, now: float) -> None:
        """Cancel wait_for_all on all members (see Votequorum.cancel_wait_for_all).

        Raises Refused if this node is not in a ring, or if wait_for_all is neither configured nor in effect.
        """
        self.router.check_lease(now)
        self.votequorum.cancel_wait_for_all()
        self._route_all(now)

    def recover(self, now: float, recorded: RecoveryClaim | None = None, arbiter_lost: bool = False) -> None:
        """Force a recovery of the store, which makes this node's copy of the tree authoritative.

        A new ring is formed for this purpose (see Replica.request_recovery). Raises Refused if recovery is not allowed.
        """
        self.router.check_lease(now)
        self.replica.request_recovery(now, recorded, arbiter_lost)
        self.endpoint.srp.reform_ring("forced recovery of the store", now)
        self.endpoint.request_poll()
        self._route_all(now)

    def repair_store(self, damage: str, now: float) -> None:
        """Replace the store's damaged files (see Replica.repair)."""
        self.router.check_lease(now)
        self.replica.repair(damage, now)
        self._route_all(now)

    def set_value(self, key: str, data: bytes, now: float) -> None:
        """Publish a status value of this node (see NodeStatus.set_value). Raises BadArgument, TooLarge or QueueFull."""
        self.router.check_lease(now)
        self.node_status.set_value(key, data, now)
        self._route_all(now)

    def write_log(self, time: int, user: str, tag: str, pid: int, priority: int, text: str, now: float) -> None:
        """Add an entry to the cluster log (see NodeStatus.write_log_entry). Raises BadArgument."""
        self.router.check_lease(now)
        self.node_status.write_log_entry(time, user, tag, pid, priority, text)
        self._route_all(now)

    def renew_keys(self, now: float) -> None:
        """Replace all keys, because packet counters may have been reused (see Endpoint.renew_keys)."""
        self.router.check_lease(now)
        self.endpoint.renew_keys(now)
        self._route_all(now)

    def request_stop(self, node: NodeId, reason: str, now: float) -> None:
        """Ask a member, which may be this node, to stop. A StopRequested event follows on all members.

        reason: the text for the members' logs.

        Raises QueueFull if the ring has no room for the request.
        """
        self.router.check_lease(now)
        if self.parts.outbox.waiting:  # otherwise, repeated requests would fill the memory while the ring is down
            raise QueueFull("the ring is too busy to accept a request to stop a node: try again")
        self.parts.outbox.send(STOP, stop_request.encode(node, reason))
        self._route_all(now)

    def shut_down(self, seconds: float, now: float) -> None:
        """Shut down this node and all that it reaches, within `seconds`. A PowerOff event follows on each of them."""
        self.router.check_lease(now)
        self.shutdown.begin(seconds, now)
        self._route_all(now)

    def leave(self, now: float) -> None:
        """Leave the ring cleanly. `left` becomes True once the process may exit, at most LEAVE_TIMEOUT seconds later.

        With allow_downscale, an ordered message first notifies the other members that this node's votes no longer
        count. A stalled ring delays the departure by at most GOODBYE_WAIT seconds. Outcomes of pending writes are still
        reported if they arrive within OUTCOMES_WAIT seconds. New writes are refused. A second call has no effect.
        """
        if self._leave is not None or self.endpoint.srp.left:
            return
        self._sender_waits = False  # the leave notice would replace frames that have been ordered, but not yet sealed
        self.sleep.stop()
        self.replica.prepare_leave(now)
        farewell = not self.shutdown.is_active and self.votequorum.prepare_leave()
        self._leave = RingLeave(self.replica, farewell, now)
        self._route_all(now)

    def pump(self, now: float) -> None:
        """Process pending events. Call this after using `groups` or another of the node's components directly."""
        self.router.check_lease(now)
        self._route_all(now)

    def send_group_messages(self, awaited: bool, now: float) -> None:
        """Submit the process group messages that are queued in `groups` to the ring.

        awaited: True if only one message is queued and its sender may be waiting for delivery (see `events_first`).
        """
        self.router.check_lease(now)
        self._sender_waits = awaited and self._leave is None and not self.endpoint.srp.backlog_bytes
        self.router.drain(GROUPS, now)
        if self._sender_waits:
            self.endpoint.order_waiting(now)
        self._route(now)

    # -- state -----------------------------------------------------------------------------------------------

    def quorate(self, now: float) -> bool:
        """Return True if this node has quorum now."""
        self.router.check_lease(now)
        return self.votequorum.quorate(now)

    def predict_tolerance(self, now: float) -> Tolerance:
        """Return the failures that the cluster tolerates now, as far as this node knows."""
        return self.parts.predictor.predict(self.quorate(now))

    @property
    def configuration(self) -> ConfigurationChange | None:
        """The ConfigurationChange event of the latest regular (not transitional) ring, or None before the first."""
        return self.router.configuration

    @property
    def removed(self) -> frozenset[NodeId]:
        """The ids of the removed cluster nodes of which this node still keeps a record."""
        return self.parts.reconfig.removed

    @property
    def is_key_exposed(self) -> bool:
        """True if a removed node may hold the current cluster key."""
        return self.parts.reconfig.key_rotation.is_due

    def group_room(self) -> int:
        """Return how many bytes local processes may send to their process groups now.

        The result is 0 while a new ring is synchronizing, because the members would have to buffer the messages. If the
        result is 0, a GroupRoom event follows as soon as there is room again.
        """
        room = 0
        srp = self.endpoint.srp
        if self.parts.sync.done and not self.parts.outbox.waiting and srp.backlog_messages < GROUPS_MESSAGES:
            room = max(0, GROUPS_BACKLOG - srp.backlog_bytes)
        self._room_wanted = not room
        return room

    def _is_ring_idle(self) -> bool:
        """Return True if the ring's send queue is nearly empty, so that status values may be sent."""
        free = self.parts.sync.done and not self.parts.outbox.waiting and self._leave is None
        return free and self.endpoint.srp.backlog_bytes < STATUS_BACKLOG

    # -- output ----------------------------------------------------------------------------------------------

    @property
    def events_first(self) -> bool:
        """True if the driver should handle the queued event before it sends datagrams.

        This is the case if the only event is a group message whose local sender is waiting for delivery. The sender
        then need not wait for encryption and sending. For 200 kB, this cuts its wait from 2.7 ms to 0.4 ms.
        """
        return self._answer_ready and len(self._events) == 1

    def poll_transmit(self, now: float) -> Transmit | None:
        self._answer_ready = False
        endpoint = self.endpoint
        out = endpoint.out.popleft() if endpoint.out else endpoint.poll_transmit(now)
        while out is None and endpoint.events:
            # A message sent while this node holds the token is ordered at once, so deliver it now, not with the next
            # packet. Repeat this for messages sent in response, because a node alone in its ring sends no packets.
            self._route(now)
            out = endpoint.poll_transmit(now)
        if out is not None and endpoint.events and not endpoint.out:
            out.last = True
        return out

    def next_event(self) -> NodeEvent | None:
        return self._events.popleft() if self._events else None

    # -- timeouts --------------------------------------------------------------------------------------------

    def next_timeout(self) -> float | None:
        return sooner(self._timeout_above_endpoint(), self.endpoint.next_timeout())

    def _timeout_above_endpoint(self) -> float | None:
        due = self.router.next_timeout()
        if self._leave is not None:
            due = sooner(due, self._leave.next_timeout())
        return due if self._disk_late_at is None else sooner(due, self._disk_late_at)

    def handle_timeout(self, now: float) -> None:
        self.router.check_lease(now)
        due = self._timeout_above_endpoint()
        if due is None or now < due:  # usually, only a ping or the token is due
            self._handle_endpoint_timeout(now)
            self._route(now)
            return
        self.router.handle_service_timeouts(now, early=False)
        if self._disk_late_at is not None and now >= self._disk_late_at:
            self._disk_late_at = None
            self._log.warning("node: waiting for the disk to store the ring number; not joining the ring until it has")
        if self._leave is not None and self._leave.handle_timeout(now):
            self._finish_leave(now)
        if self.endpoint.running and now >= self.give_way.next_timeout():
            self.give_way.handle_timeout(now)
        sleep_at = self.sleep.next_timeout()
        if sleep_at is not None and now >= sleep_at:
            self.sleep.handle_timeout(now)
        if now >= self.shutdown.next_timeout():
            self.shutdown.handle_timeout(now)
        check_at = self.parts.snapshot_detector.next_timeout()
        if check_at is not None and now >= check_at:
            self.parts.check_restored(now)
        self._handle_endpoint_timeout(now)
        self.router.handle_service_timeouts(now, early=True)
        self._route_all(now)

    def _handle_endpoint_timeout(self, now: float) -> None:
        due = self.endpoint.next_timeout()
        if due is not None and now >= due:
            self.endpoint.handle_timeout(now)

    # -- after an input --------------------------------------------------------------------------------------

    def _route(self, now: float, store_input: bool = False) -> None:
        """Process the events that follow an input to the endpoint or the store, using the fast path if possible."""
        if not self.router.route_frequent(now, store_input) or self._room_wanted or self._leave is not None:
            self._route_all(now)
        if now >= self.timeouts.due:
            self.timeouts.handle_timeout(now)
            self._route_all(now)

    def _route_all(self, now: float) -> None:
        """Process the pending events of all components.

        Then emit a GroupRoom event if one is due, and finish leaving the ring if a departure is ready to complete.
        """
        self.router.route_all(now)
        if self._room_wanted and self.group_room():
            self._events.append(GroupRoom())
        srp = self.endpoint.srp
        self.left = srp.left and not self.parts.lame_duck.is_active
        if self._leave is not None and self._leave.may_leave(srp, self.parts.outbox):
            self._finish_leave(now)

    def _on_own_message(self) -> None:
        if self._sender_waits:
            self._sender_waits, self._answer_ready = False, True

    def _finish_leave(self, now: float) -> None:
        self._leave = None
        self.replica.on_left(now)
        self.parts.lame_duck.start(now)
        self.votequorum.on_leave()
        self.device.set_away(True, now)
        self.router.drain(QUORUM, now)
        self.endpoint.leave(now)
        self._route_all(now)
