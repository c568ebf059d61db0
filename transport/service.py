"""Defines the interface between a node and its services on the ring, modeled on corosync's service engines.

Every service has a channel number, which is the first byte of its messages. The node calls a service's methods in this
order:

    on_configuration(change)     handles a membership change, in sequence with the messages
    sync_state()                 returns this member's state for the synchronization barrier
    sync_process(states)         extracts data for other services once the barrier has passed
    sync_activate(states)        starts working in the new configuration
    receive(sender, payload)     handles a message on the channel, in total order
    handle_timeout()             does what is due at the time returned by next_timeout()
    advance()                    does work that these calls have made possible
    next_event()                 returns a Multicast to send, or an event to report

Messages that arrive before the barrier passes are held back, except those for early services.

To add a service, subclass Service, assign it a channel (clusterd/node/channels.py, docs/internals/wire-protocol.md) and
add it to `Parts.services` (clusterd/node/parts.py). transport/groups.py is an example. If the new service reports
events to the daemon, add them to `NodeEvent` (clusterd/node/events.py).
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from transport.events import ConfigurationChange
from transport.ids import NodeId


@dataclass(slots=True)
class Multicast:
    """A message to be delivered to all members in total order.

    safe: True if the message must not be delivered until every member has received it.
    tail: the rest of the message, after `payload`. Passing it separately avoids copying a large message.
    """

    payload: bytes
    safe: bool = False
    tail: bytes | memoryview = b""


class Service:
    """A base class for services. Its methods do nothing by default; subclasses override those they need."""

    name = ""
    """The key of the service's state in barrier messages; "" if the service contributes no state."""
    early = False
    """True if the service receives messages even before the barrier passes. Its events are collected once per batch of
    messages, not after each message."""

    @property
    def sync_ready(self) -> bool:
        """True if this service is ready for `sync_state` to be called. The barrier waits until then."""
        return True

    def on_configuration(self, change: ConfigurationChange, now: float) -> None:
        """Handle a membership change.

        All services receive regular configurations. Services that set `early` also receive transitional ones.
        """

    def sync_state(self) -> bytes:
        """Return the state that this service sends to all members after a membership change (see sync.py)."""
        return b""

    def sync_process(self, states: dict[NodeId, bytes], now: float) -> None:
        """Pass on data from the members' states to other services, before any `sync_activate` is called.

        states: node id -> the result of that member's `sync_state`. Members whose message was malformed are omitted.
        """

    def sync_activate(self, states: dict[NodeId, bytes], now: float) -> None:
        """Resume the service in the new membership, after all members have exchanged their states."""

    def receive(self, sender: NodeId, payload: bytes, now: float) -> None:
        """Handle a message on this service's channel. This method must not raise, whatever the payload is."""

    def next_timeout(self) -> float | None:
        """Return the time at which to call `handle_timeout`, or None."""
        return None

    def handle_timeout(self, now: float) -> None:
        """Handle the service's timers that have expired by `now`."""

    def advance(self, now: float) -> bool:
        """Continue any work of this service that was waiting for input. Return True if it made progress."""
        return False

    def next_event(self) -> Any:
        """Return the next Multicast or event, or None."""
        return None
