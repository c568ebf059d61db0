"""Checks that an undisturbed restart costs the other nodes no verdict, no lease and no write (L9)."""

from __future__ import annotations

from tests.sim.history import ACKED, History, PlannedWork, VerdictReported, Violation

NAME = "L9"


def check(history: History) -> int:
    """Check all periods of planned work, and return their number. Raises Violation."""
    for work in history.planned:
        _check_verdicts(work, history)
        for node in work.revoked:
            raise Violation(work.ended, NAME, f"node {node} lost its lease during planned work")
        for call in work.writes:
            if call.outcome != ACKED:
                raise Violation(call.ended or work.ended, NAME, f"a write failed during planned work: {call}")
    return len(history.planned)


def _check_verdicts(work: PlannedWork, history: History) -> None:
    for process in history.processes:
        for event in process.events if process.node in work.nodes else ():
            if not isinstance(event, VerdictReported) or not work.began < event.at <= work.ended:
                continue
            if not (event.verdict.quorate and event.verdict.by_votes):
                text = f"node {process.node} lost quorum during planned work: {event.verdict.reason}"
                raise Violation(event.at, NAME, text)
