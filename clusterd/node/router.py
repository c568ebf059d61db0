"""Moves messages and events between the parts of one node (parts.py).

A received message passes through `route_all`, `_on_transport`, `_on_delivery` and `_deliver`. The last of these hands
it to the service that owns its channel. `drain` then sends that service's messages and passes on its events.
`route_frequent` is a fast path for the three most frequent events, which does not poll the other services.

Three rules are enforced here (docs/reference/guarantees.md):
- The quorum lease is checked before any input (Q4).
- A quorum verdict is reported after its membership change, and before any message on the new ring (Q3).
  Therefore, messages wait for the synchronization barrier, except those for services marked `early`.
- The store is notified of quorum changes only through `_on_verdict`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeGuard

from cfs.events import Claim, Outcome, StatusChanged, TreeChanged, TreeReplaced
from clusterd.node.channels import CONFIG, GROUPS, QUORUM, STOP, STORE, SYNC
from clusterd.node.give_way import FIRST_BYTE as NOTICE
from clusterd.node.housekeeping import concerns_housekeeping
from clusterd.node.lame_duck import FIRST_BYTE as LAME_DUCK
from clusterd.node.parts import Parts
from clusterd.node.shutdown import FIRST_BYTE as SHUTDOWN
from clusterd.node.timeouts import FIRST_BYTE as CHOICE
from clusterd.reconfig.active_config import ConfigApplied
from clusterd.reconfig.agreement import ChangeConcluded
from clusterd.reconfig.catchup import FIRST_BYTE as CATCHUP
from quorum.votequorum import Verdict
from transport.core import sooner
from transport.endpoint import ReportedEvent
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
from transport.security.key_exchange import ClusterKeyReceived, RemovalNotice
from transport.service import Multicast
from transport.sync import Synchronized

_CATCHUP = bytes((CATCHUP,))
_GROUPS = bytes((GROUPS,))
_STORE = bytes((STORE,))


def _is_for_store(event: ReportedEvent | Beat) -> TypeGuard[Delivery | Progress]:
    return isinstance(event, Progress) or (isinstance(event, Delivery) and event.payload.startswith(_STORE))


class Router:
    """Moves messages and events between the components of a node.

    Call `check_lease` before each input, and `route_frequent` or `route_all` after it.
    """

    def __init__(self, parts: Parts, on_own_message: Callable[[], None]) -> None:
        """Create the router. `on_own_message` is called when a group message from this node has been delivered."""
        self._parts = parts
        self._endpoint = parts.endpoint
        self._votequorum = parts.votequorum
        self._replica = parts.replica
        self._services = parts.services
        self._sync = parts.sync
        self._outbox = parts.outbox
        self._events = parts.events
        self._on_own_message = on_own_message
        self._reactions: dict[type, Callable[[Any, float], None]] = {
            Verdict: self._on_verdict,
            ConfigApplied: parts.on_config_applied,
            ChangeConcluded: parts.on_change_concluded,
            Claim: parts.on_claim,
            StatusChanged: self._on_store_status,
            TreeChanged: self._on_store_change,
            TreeReplaced: self._on_store_change,
            Outcome: self._on_store_change,
        }
        """Handlers of events that also concern other parts of the node. All other events go straight to the daemon."""
        self.configuration: ConfigurationChange | None = None
        """The most recently installed regular configuration."""
        self.unknown_channel = 0
        """The number of messages that were ignored, because no service has their channel."""
        self._work_pending = False
        """True if a part may have work that only `route_all` finds."""
        self._timeout: float | None = None
        """The cached result of `Parts.next_timeout`. Without the cache, a message would cost a fifth more."""
        self._timeout_stale = True

    # -- before an input -------------------------------------------------------------------------------------

    def check_lease(self, now: float) -> None:
        """Check if the quorum lease has expired, so that a loss of quorum is reported before any input is handled."""
        due = self._votequorum.next_timeout()
        if due is not None and now >= due:
            self._votequorum.handle_timeout(now)
            self.drain(QUORUM, now)
            self._work_pending = self._timeout_stale = True

    def before_store_input(self, now: float) -> None:
        """Check the quorum lease before the store handles an input.

        If the store is not in its steady state (`Replica.steady`), the input may affect any component. In that case,
        also note that `route_all` must run afterward.
        """
        self.check_lease(now)
        self._work_pending |= not self._replica.steady

    # -- after an input --------------------------------------------------------------------------------------

    def route_all(self, now: float) -> None:
        """Move messages and events between the parts until there is nothing left to move."""
        self._timeout_stale = True
        endpoint, sync = self._endpoint, self._sync
        moved = True
        while moved:
            moved = bool(self._outbox.waiting) and self._outbox.retry()
            while endpoint.events and (event := endpoint.next_event()) is not None:
                if isinstance(event, Beat):  # the most frequent event; only votequorum needs it, and is drained below
                    self._on_beat(event, now)
                else:
                    self._on_transport(event, now)
                    moved = True
            for channel, service in self._services.items():
                moved |= service.advance(now)
                moved |= self.drain(channel, now)
            if not sync.done:
                sync.send_when_ready()
            while sync.out and (payload := sync.next_message()) is not None:
                self._outbox.send(SYNC, payload)
                moved = True
            if self._parts.housekeeping.is_due(now):
                self._parts.housekeeping.run_due(now)
                moved = True
        self._work_pending = False

    def route_frequent(self, now: float, store_input: bool = False) -> bool:
        """Route the most frequent events on a fast path. Return False if `route_all` must be called too.

        Each of these events affects only one component:
        - process group messages;
        - the store's messages and progress values, while `Replica.steady` is True;
        - Beat events while this node is quorate, which only extend the quorum lease.

        `route_all` would add 40 to 50% to the cost of a message or write.

        store_input: True if the input went to the store, not to the endpoint.
        """
        endpoint, replica = self._endpoint, self._replica
        events = endpoint.events
        while events:
            event = events[0]
            if isinstance(event, Delivery) and self._sync.done and event.payload.startswith(_GROUPS):
                endpoint.next_event()
                self._deliver(event, now)
            elif isinstance(event, Beat) and self._votequorum.reported_quorate:
                events.popleft()
                self._on_beat(event, now)
            elif replica.steady and self._sync.done and _is_for_store(event):
                endpoint.next_event()
                self._on_transport(event, now)
                store_input = True
            else:
                break
        if store_input and not events:
            self.drain(STORE, now)
            self._work_pending |= not replica.steady or self._parts.reconfig.follows_store
        return not (events or self._work_pending or self._outbox.waiting or self._parts.node_status.has_output)

    def drain(self, channel: int, now: float) -> bool:
        """Send a service's messages and pass on its events. Return True if there were any."""
        service, moved = self._services[channel], False
        while (event := service.next_event()) is not None:
            moved = True
            if isinstance(event, Multicast):
                self._outbox.send(channel, event.payload, event.safe, event.tail)
            elif reaction := self._reactions.get(type(event)):
                reaction(event, now)
            else:
                self._events.append(event)
        return moved

    # -- from the ring to the services -----------------------------------------------------------------------

    def _on_transport(self, event: ReportedEvent, now: float) -> None:
        if isinstance(event, Delivery):
            self._on_delivery(event, now)
        elif isinstance(event, Progress):
            self._replica.on_progress(event.values, now)
        elif isinstance(event, ConfigurationChange):
            self._on_configuration(event, now)
        elif isinstance(event, ClusterKeyReceived):
            self._parts.reconfig.on_key_received(event, now)
            self.drain(CONFIG, now)
        elif isinstance(event, PeerMessage) and event.payload[:1] == _CATCHUP:
            self._parts.reconfig.on_peer_message(event, now)
            self.drain(CONFIG, now)
        elif isinstance(event, PeerMessage) and event.payload[:1] == NOTICE:
            self._parts.give_way.on_peer_message(event, now)
        elif isinstance(event, PeerMessage) and event.payload[:1] == LAME_DUCK:
            self._parts.lame_duck.on_peer_message(event, now)
        elif isinstance(event, PeerMessage) and event.payload[:1] == SHUTDOWN:
            self._parts.shutdown.on_peer_message(event, now)
        elif isinstance(event, PeerMessage) and event.payload[:1] == CHOICE:
            self._parts.timeouts.on_peer_message(event, now)
        elif isinstance(event, RestoreSuspected):
            self._parts.on_restore_suspected(event, now)
        else:
            if isinstance(event, PathChange):
                self._parts.reconfig.update_outside(now)
                self.drain(CONFIG, now)
            elif isinstance(event, RemovalNotice):
                self._votequorum.on_removal(now)
                self.drain(QUORUM, now)
                self._parts.device.on_removal(now)
            elif isinstance(event, Persist) and self._endpoint.running and not self._endpoint.srp.reserved:
                self._parts.give_way.on_ring_numbers_used_up(now)
            self._events.append(event)

    def _on_delivery(self, delivery: Delivery, now: float) -> None:
        channel = delivery.payload[0] if delivery.payload else 0
        if channel == SYNC:
            done = self._sync.receive(delivery.sender, delivery.payload[1:])
            if done is not None:
                self._on_synchronized(done, now)
            return
        service = self._services.get(channel)
        if service is None:
            if channel == STOP:
                self._parts.on_stop_request(delivery)
            else:
                self.unknown_channel += 1
        elif service.early:
            service.receive(delivery.sender, delivery.payload[1:], now)  # drained once per token visit, not per message
        elif self._sync.done:
            self._deliver(delivery, now)
        else:
            self._sync.hold(delivery)

    def _deliver(self, delivery: Delivery, now: float) -> None:
        """Pass a message to its service, and immediately process the events that result."""
        payload = delivery.payload
        channel = payload[0]
        if channel == GROUPS:
            self._parts.groups.receive_from(delivery.sender, payload, 1, delivery.tail)
            if delivery.sender == self._parts.me:
                self._on_own_message()
        else:
            self._services[channel].receive(delivery.sender, payload[1:], now)
        self.drain(channel, now)

    def _on_beat(self, beat: Beat, now: float) -> None:
        """Renew the quorum lease with a Beat, which lists the peers that have recently processed this node's messages.

        Peers are ignored if they have reported that this node was restored from a memory snapshot.
        """
        peers, reporters = beat.peers, self._parts.snapshot_detector.reporters
        if reporters:
            peers = tuple(peer for peer in peers if peer not in reporters)
        if self._votequorum.beat(peers, beat.sent_at, now):
            self._timeout_stale = True
        if self._parts.device.client is not None:
            self._work_pending |= self._parts.device.client.on_lease(now)

    def _on_configuration(self, change: ConfigurationChange, now: float) -> None:
        self.drain(QUORUM, now)  # a verdict reported before this point belongs to the previous ring
        for service in self._services.values():
            if service.early:
                service.on_configuration(change, now)
        if not change.regular:
            return
        # If the barrier of the previous ring has not passed, the held messages still belong to that ring. Members that
        # move to the new ring with this node have received the same ones.
        for delivery in self._sync.abort():
            self._deliver(delivery, now)
        self.configuration = change
        self._parts.housekeeping.on_configuration(change)
        self._events.append(change)
        for channel, service in self._services.items():
            if not service.early:
                service.on_configuration(change, now)
                self.drain(channel, now)
        self._sync.start(change)

    def _on_synchronized(self, done: Synchronized, now: float) -> None:
        """Finish the synchronization of a new ring: activate all services, then deliver the held-back messages."""
        for service in self._services.values():
            service.sync_process(done.blobs.get(service.name, {}), now)
        for channel, service in self._services.items():
            service.sync_activate(done.blobs.get(service.name, {}), now)
            if not service.early:
                self.drain(channel, now)
        while self._sync.held:
            self._deliver(self._sync.held.popleft(), now)

    # -- from one service to the others ----------------------------------------------------------------------

    def _on_verdict(self, verdict: Verdict, now: float) -> None:
        self._endpoint.security.is_quorate = verdict.quorate
        self._parts.reconfig.on_verdict(verdict.quorate, now)
        self.drain(CONFIG, now)
        self._parts.on_verdict(verdict, now)

    def _on_store_status(self, event: StatusChanged, now: float) -> None:
        self._work_pending = True
        self._parts.on_store_status(event, now)

    def _on_store_change(self, event: TreeChanged | TreeReplaced | Outcome, now: float) -> None:
        """Pass a store event to the other components and to the daemon.

        The outcomes of this node's internal writes are not passed to the daemon.
        """
        parts = self._parts
        own = parts.reconfig.tree_copy.on_store_event(event) or parts.housekeeping.on_store_event(event, now)
        self._work_pending |= own or concerns_housekeeping(event)
        if not own:
            self._events.append(event)

    # -- timeouts --------------------------------------------------------------------------------------------

    def next_timeout(self) -> float | None:
        """Return the earliest timeout of all parts except the endpoint."""
        if self._timeout_stale:
            self._timeout, self._timeout_stale = self._parts.next_timeout(), False
        return sooner(self._timeout, self._replica.next_timeout())

    def handle_service_timeouts(self, now: float, early: bool) -> None:
        """Handle the due timeouts of the services whose `Service.early` flag equals `early`."""
        for channel, service in self._services.items():
            due = service.next_timeout() if service.early == early else None
            if due is not None and now >= due:
                service.handle_timeout(now)
                if not early:
                    self.drain(channel, now)
