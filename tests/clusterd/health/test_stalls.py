"""Tests when repeated short interruptions become a problem, and when that ends."""

import pytest

from clusterd.health.stalls import WINDOW, StallHistory

ALL, TOKEN = {1: 11, 2: 22, 3: 33}, 0.6


def lose(
    times: list[float], away: float = 2.0, restarts: bool = False, announced: tuple[int, ...] = ()
) -> StallHistory:
    history = StallHistory()
    history.on_members(ALL, (), TOKEN, 0.0)
    for number, time in enumerate(times, 1):
        history.on_members({1: 11, 2: 22}, announced, TOKEN, time)
        history.on_members(ALL | {3: 33 + number * restarts}, (), TOKEN, time + away)
    return history


def find(history: StallHistory, now: float, token: float = TOKEN) -> str:
    found = history.find_problem(token, "n{}".format, now)
    return f"{found['text']}; {found['fix']}" if found else ""


def test_the_third_loss_is_reported_until_a_quiet_hour_has_passed() -> None:
    history = lose([100, 2000, 3000])
    assert "contact with n3 was lost" in find(history, 3010) and find(history, 3010).endswith("totem.token 4000")
    assert find(history, 3000 + WINDOW) and not find(history, 3003 + WINDOW)


def test_longer_timeouts_end_the_problem() -> None:
    history = lose([100, 200, 300])
    assert not find(history, 310, token=4.0) and not find(history, 320)


@pytest.mark.parametrize(
    "history",
    [
        lose([100, 200]),
        lose([100, 2000, 3900]),
        lose([100, 200, 300], restarts=True),
        lose([100, 200, 300], announced=(3,)),
        lose([100, 200, 300], away=60),
    ],
    ids=["twice", "rare", "restarts", "on purpose", "outages"],
)
def test_what_no_timeout_cures_is_not_reported(history: StallHistory) -> None:
    assert not find(history, history._returns[-1][0] if history._returns else 400)


@pytest.mark.parametrize("is_complete", [True, False])
def test_leases_that_expire_in_an_unchanged_ring_count(is_complete: bool) -> None:
    history = lose([])
    history.on_verdict(False, is_complete, TOKEN, 0.0)  # a new ring begins like this
    for time in (1.0, 100.0, 200.0):
        history.on_verdict(True, is_complete, TOKEN, time)
        history.on_verdict(False, is_complete, TOKEN, time + 98.9)
    assert not find(history, 299.0)
    history.on_verdict(True, is_complete, TOKEN, 300.0)
    assert ("the quorum was lost" in find(history, 301.0)) == is_complete
