"""Checks the departures of nodes (L2).

A killed node leaves every membership within token + 300 ms, and a node that leaves cleanly within 100 ms. Nodes that
have quorum without it stay quorate throughout.
"""

from __future__ import annotations

from tests.sim.checkers.quiet_periods import QuietPeriods
from tests.sim.history import Process, VerdictReported, Violation

# With other options, a verdict may depend on the absent node until the next ring.
_PLAIN = {"Quorate", "2Node", "WaitForAll"}


def check(calm: QuietPeriods) -> int:
    """Check all departures in quiet periods, and return their number. Raises Violation."""
    judged = 0
    if not calm.tempo.lossless:
        return judged
    settled = calm.tempo.settled
    for process in calm.history.processes:
        if process.ended is None or (process.left and process.leaving is None):
            continue
        begun = process.leaving if process.left and process.leaving is not None else process.ended
        if process.left and _left_with_another(process, calm):
            continue
        within = calm.tempo.leave_limit if process.left else calm.tempo.kill_limit
        if not calm.quiet(begun - settled, begun + within, {begun, process.ended}):
            continue
        for other in calm.running_throughout(begun - settled, begun + within):
            before, after = calm.ring_at(other, begun), calm.ring_at(other, begun + within)
            if other is process or before is None or after is None or process.node not in before.members:
                continue  # a process that has left may still be a lame duck
            judged += 1
            meanwhile = [ring.change for ring in calm.rings(other) if begun < ring.at <= begun + within]
            if all(process.node in ring.members for ring in (*meanwhile, after)):  # it may be back already
                what = "left" if process.left else "was killed"
                text = f"node {process.node} {what} at {begun:.3f} s and is still in ring {after.ring_id} of node "
                raise Violation(begun + within, "L2", f"{text}{other.node} {within * 1000:.0f} ms later")
            check_quorum_kept(other, begun, begun + within)
    return judged


def check_quorum_kept(process: Process, begun: float, until: float) -> None:
    """Check that a process did not lose quorum during a departure after which the remaining votes suffice."""
    verdicts = [event for event in process.events if isinstance(event, VerdictReported) and event.at <= until]
    before = [event.verdict for event in verdicts if event.at <= begun]
    if not before or not before[-1].quorate or not _PLAIN.issuperset(before[-1].flags):
        return
    if verdicts[-1].verdict.total < before[-1].quorum:
        return
    for event in verdicts:
        if event.at > begun and not event.verdict.quorate:
            text = f"node {process.node} lost quorum without need after a departure at {begun:.3f} s"
            raise Violation(event.at, "L2", f"{text}: {event.verdict.reason}")


def _left_with_another(process: Process, calm: QuietPeriods) -> bool:
    """Return True if another node leaves at the same moment. The second one leaves only after the ring without the
    first has formed."""
    return any(other is not process and other.leaving == process.leaving for other in calm.history.processes)
