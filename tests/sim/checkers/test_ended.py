"""Tests the checks that every operation ends (S3)."""

from __future__ import annotations

import pytest

from tests.sim.checkers import ended
from tests.sim.histories import broken_promise, call, history_of, ident
from tests.sim.history import (
    REFUSED,
    UNKNOWN,
    Violation,
)


def test_an_operation_without_an_end_is_caught() -> None:
    """Every operation ends, unless its process was killed."""
    history = history_of(call(1, "put", 0.0, None, ""))
    assert broken_promise(ended.check_every_call_ended, history) == "S3"
    history.processes[0].ended = 3.0
    ended.check_every_call_ended(history)


def test_an_operation_that_takes_too_long_is_caught() -> None:
    """An operation ends by the commit deadline at the latest, if necessary with an unknown outcome. Pauses of the
    process do not count."""
    slow = call(1, "put", 0.0, 7.0, UNKNOWN)
    with pytest.raises(Violation, match="took 7"):
        ended.check_deadline(slow, 0.0)
    ended.check_deadline(slow, 2.0)


@pytest.mark.parametrize("token, deadline", [(0.6, 5.0), (3.0, 9.0), (20.0, 30.0)])
def test_the_deadline_follows_the_token_timeout(token: float, deadline: float) -> None:
    slow = call(1, "put", 0.0, deadline, UNKNOWN)
    slow.token = token
    ended.check_deadline(slow, 0.0)
    slow.ended = deadline + 2 * ended.GRACE
    with pytest.raises(Violation, match="took"):
        ended.check_deadline(slow, 0.0)


def test_a_refused_operation_in_a_log_is_caught() -> None:
    """A refused operation never enters a log."""
    history = history_of(call(1, "put", 0.0, 1.0, REFUSED))
    ended.check_refused_never_appears(history)
    history.logged = frozenset([ident(1)])
    assert broken_promise(ended.check_refused_never_appears, history) == "S3"


def test_only_pauses_within_a_call_excuse_it() -> None:
    """The deadline is extended only by pauses of the process during the call."""
    history = history_of()
    history.pauses = [(1, 2.0, 3.0), (1, 6.0, 9.0), (2, 5.0, 8.0)]
    assert ended.paused_time(history, 1, 4.0, 7.0) == 1.0
    assert ended.paused_time(history, 1, 0.0, 10.0) == 4.0
    assert ended.paused_time(history, 3, 0.0, 10.0) == 0.0
