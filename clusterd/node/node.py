"""Combines the parts of one node, without I/O. The daemon and the simulator drive the same object.

Datagrams go to the endpoint (security, links, ring), which returns messages in total order. Each message goes to the
service of its channel. Services return messages to multicast and events for the daemon. A change is proposed to a
service, multicast, and delivered to this node as to any other. The caller gets its answer only after delivery.
router.py connects the parts.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from cfs.limits import FILES_LEVEL
from cfs.tree.operations import Operation
from clusterd.node import stop_request
from clusterd.node.channels import CONFIG, GROUPS, STOP
from clusterd.node.events import NodeEvent
from clusterd.node.leave import RingLeave
from clusterd.node.router import Router
from clusterd.reconfig.agreement import ChangeKind
from transport.core import earliest, sooner
from transport.endpoint import Transmit
from transport.errors import NoQuorum, QueueFull
from transport.ids import LinkId, NodeId
from transport.link.events import Address
from transport.link.reasons import PathReason
from transport.witness import RecoveryClaim

DISK_WARNING_DELAY = 2.0
"""Seconds after which a starting node that is still waiting for its disk logs a warning."""


class Node(Router):
    """Takes the inputs of one node, and returns its datagrams, events and next timeout."""

    def start(self, now: float) -> None:
        self._reconfig.start(now)
        self._drain(CONFIG, now)
        self._disk_late_at = now + DISK_WARNING_DELAY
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
            if self.endpoint.out and self.endpoint.events:
                return  # the token must not wait for the services: `poll_transmit` continues when it has left
        self._continue(now)

    def on_refused(self, link: LinkId, address: Address, reason: PathReason, sure: bool, now: float) -> None:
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
        """Use the new addresses of host names, and check a proposed configuration that has waited for them."""
        self.trial_coordinator.update_addresses(now)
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

    def repair_store(self, damage: str, now: float) -> None:
        """Replace the store's damaged files (see Replica.repair)."""
        self._check_lease(now)
        self.replica.repair(damage, now)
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

    @property
    def removed(self) -> frozenset[NodeId]:
        """The nodes that have been removed from the cluster and are still on record."""
        return self._reconfig.removed

    @property
    def is_key_exposed(self) -> bool:
        """True if a removed node may hold the current cluster key."""
        return self._reconfig.key_rotation.is_due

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
        if out is not None and endpoint.events and not endpoint.out:
            out.last = True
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
                self.give_way.next_timeout() if self.endpoint.running else None,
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
        if self.endpoint.running and now >= self.give_way.next_timeout():
            self.give_way.handle_timeout(now)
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
