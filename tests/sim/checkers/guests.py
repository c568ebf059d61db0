"""Checks V1: no guest runs twice. A guest counts as running until its QEMU has exited, even while it is paused."""

from __future__ import annotations

from tests.sim.history import GuestRun, History, Violation


def check(history: History) -> int:
    """Return the number of starts that followed a run on another node. Raises Violation."""
    last: dict[int, GuestRun] = {}
    moves = 0
    for run in sorted(history.guest_runs, key=lambda run: run.started):
        if (before := last.get(run.vmid)) is not None:
            if run.started < before.ended:
                since = f"since {before.started:.3f} s"
                text = f"guest {run.vmid} starts on node {run.node}, and still runs on node {before.node} {since}"
                raise Violation(run.started, "V1", text)
            moves += run.node != before.node
        last[run.vmid] = run
    return moves
