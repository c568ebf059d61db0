"""A wait returns the condition's value, or fails with what it saw last."""

from __future__ import annotations

import pytest

from clusterd.client import Failed
from tests.harness.waiting import DeadlineError, becomes_true, wait_until, wait_until_async


def refuse() -> None:
    raise Failed("not yet")


def test_the_first_true_value_is_returned() -> None:
    assert wait_until(iter([0, [], "up", "later"]).__next__) == "up"


def test_a_failed_wait_names_the_state_and_the_last_value() -> None:
    with pytest.raises(DeadlineError, match=r"not within 0 s: two members; last value: \[\]"):
        wait_until(list, "two members", timeout=0)


def test_a_wait_without_a_description_names_the_place_of_its_condition() -> None:
    with pytest.raises(DeadlineError, match=r"test_waiting\.py:\d+; last value: Failed"):
        wait_until(refuse, timeout=0)


def test_errors_other_than_those_of_a_client_end_the_wait() -> None:
    with pytest.raises(ZeroDivisionError):
        becomes_true(lambda: 1 / 0, timeout=60)


def test_becomes_true_reports_the_deadline_as_false() -> None:
    assert (becomes_true(lambda: 1, 0), becomes_true(refuse, 0)) == (True, False)


async def test_an_asynchronous_condition_is_awaited() -> None:
    values = iter([None, 7])

    async def condition() -> int | None:
        return next(values)

    assert await wait_until_async(condition) == 7
