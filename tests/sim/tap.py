"""Records the messages and events between a node and its ring, for the checkers of O1 to O6."""

from __future__ import annotations

from collections.abc import Callable

from clusterd.node.channels import CONFIG, GROUPS, QUORUM, STORE, SYNC
from clusterd.node.node import Node
from tests.sim.checkers.claims import check_claim
from tests.sim.clock import Clock
from tests.sim.history import History, Process, RestoredProcess, UnlistedMessage
from tests.sim.replaced_methods import replace_method
from tests.sim.trace import Trace
from tests.transport.totem import evs
from transport.events import ConfigurationChange, Delivery
from transport.ids import NodeId

CHANNELS = {SYNC: "barrier", QUORUM: "quorum", STORE: "store", GROUPS: "group", CONFIG: "configuration"}
MARK = 8  # bytes at the end of each message that identify it
OF_THE_PAST = (
    0x8000  # marks of a restored process have this bit and the number of the restore instead of a process number
)


def tap(node: Node, me: NodeId, process: Process, clock: Clock, trace: Trace) -> None:
    """Record from now on. Each message carries a unique mark at its end, so that equal messages can be told apart."""
    endpoint, ring, changes = node.endpoint, process.ring, node.active_config
    head = me.to_bytes(2, "big") + process.number.to_bytes(2, "big")

    def tapped_event() -> object:
        event = next_event()
        if isinstance(event, Delivery):
            mark = event.payload[-MARK:]
            event.payload = event.payload[:-MARK]
            ring.events.append(Delivery(event.sender, mark, event.ring_id, event.seq, event.transitional, event.safe))
            if event.sender not in changes.config.transport.nodes:
                process.unlisted_messages.append(UnlistedMessage(clock.now, event.sender, mark, event.ring_id))
            if me in trace.watched:
                channel = CHANNELS.get(event.payload[0] if event.payload else 0, "unknown")
                text = f"delivered {event.ring_id}:{event.seq} of node {event.sender}: {channel} {mark.hex()}"
                trace.count_frequent(clock.now, me, f"{channel} messages", lambda: text)
        elif isinstance(event, ConfigurationChange):
            if not ring.incarnation:
                ring.incarnation = event.incarnations[me]
            ring.events.append(event)
            kind = "regular" if event.regular else "transitional"
            trace.line(clock.now, me, f"{kind} configuration {event.ring_id} {list(event.members)}")
        return event

    def tapped_submit(payload: bytes, safe: bool = False, tail: bytes | memoryview = b"") -> None:
        mark = head + len(ring.sent).to_bytes(4, "big")
        submit(payload + bytes(tail) + mark, safe)
        ring.sent.append((len(ring.events), mark, safe))
        process.sent_at.append(clock.now)

    next_event = replace_method(endpoint, "next_event", tapped_event)
    submit = replace_method(endpoint, "submit", tapped_submit)


def queued(process: Process) -> frozenset[bytes]:
    """Return the marks of messages that the process sent and has not received back."""
    had = {event.payload for event in process.ring.events if isinstance(event, Delivery)}
    return frozenset(mark for _, mark, _ in process.ring.sent if mark not in had)


def tap_restored(node: Node, process: Process, waits: frozenset[bytes], history: History) -> None:
    """Record the messages that a restored process sends; remove the marks from received ones.

    process, waits: see RestoredProcess.
    """
    endpoint, ring, pasts = (
        node.endpoint,
        evs.Trace(process.node, process.ring.incarnation, [evs.Crash()], sent_only=True),
        history.pasts,
    )
    head = process.node.to_bytes(2, "big") + (OF_THE_PAST | len(pasts)).to_bytes(2, "big")
    pasts.append(RestoredProcess(process, waits, tuple(len(other.ring.events) for other in history.processes), ring))

    def tapped_event() -> object:
        event = next_event()
        if isinstance(event, Delivery):
            event.payload = event.payload[:-MARK]
        return event

    def tapped_submit(payload: bytes, safe: bool = False, tail: bytes | memoryview = b"") -> None:
        mark = head + len(ring.sent).to_bytes(4, "big")
        submit(payload + bytes(tail) + mark, safe)
        ring.sent.append((0, mark, safe))

    next_event = replace_method(endpoint, "next_event", tapped_event)
    submit = replace_method(endpoint, "submit", tapped_submit)


def check_claims(node: Node, process: Process, clock: Clock, on_disk: Callable[[], int]) -> None:
    """From now on, check every claim to have the log on disk. The token carries it as log index + 1."""

    def tapped_progress(value: int | None, waiting: tuple[int, ...] = ()) -> None:
        if value is not None:
            process.claims += 1
            check_claim(clock.now, process.node, value - 1, on_disk())
        set_progress(value, waiting)

    set_progress = replace_method(node.endpoint.srp, "set_progress", tapped_progress)
