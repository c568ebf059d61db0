"""Checks that every operation ends in time, and that a refused one never took place (S3)."""

from __future__ import annotations

from tests.sim.history import REFUSED, UNKNOWN, Call, History, Violation
from transport.ids import NodeId

TOKENS, SHORTEST, LONGEST = 3, 5.0, 30.0  # an operation ends as unknown after three token timeouts, within 5 to 30 s
GRACE = 1.0  # for timers, slow disks and busy processes


def check_every_call_ended(history: History) -> None:
    """Check that every operation was acknowledged, refused or reported as unknown, unless its process was killed
    (S3)."""
    ends: dict[tuple[NodeId, int], float | None] = {(p.node, p.number): p.ended for p in history.processes}
    for call in history.calls:
        if call.ended is None and ends.get((call.node, call.process)) is None:
            raise Violation(call.invoked, "S3", f"never ended: {call}, started at {call.invoked:.3f} s")


def check_deadline(call: Call, paused: float) -> None:
    """Check that an operation ended within the commit deadline (S3). paused: seconds for which the process was
    stopped."""
    deadline = min(max(SHORTEST, TOKENS * call.token), LONGEST)
    if call.ended is not None and call.ended - call.sent_at > deadline + GRACE + paused:
        raise Violation(call.ended, "S3", f"took {call.ended - call.sent_at:.3f} s: {call}")


def paused_time(history: History, node: NodeId, first: float, last: float) -> float:
    """Return the seconds for which the node's process was stopped between two times."""
    pauses = [(max(begun, first), min(until, last)) for n, begun, until in history.pauses if n == node]
    return sum(until - begun for begun, until in pauses if until > begun)


def check_refused_never_appears(history: History) -> None:
    """Check that no refused operation is in a log (S3)."""
    for call in history.calls:
        if call.outcome == REFUSED and not call.doubtful and call.id in history.logged:
            raise Violation(call.ended or 0.0, "S3", f"refused, but logged: {call} ({call.id.hex()})")


def unknown_writes(history: History) -> int:
    return sum(1 for call in history.calls if not call.is_read and (call.outcome == UNKNOWN or call.doubtful))
