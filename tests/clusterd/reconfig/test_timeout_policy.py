"""Tests the rules by which a node proposes timeouts (docs/reference/timing.md, "Adaptive timeouts")."""

from __future__ import annotations

import pytest

from clusterd.config.schema import NodeSelector, load_config, with_chosen_token
from clusterd.reconfig.timeout_policy import QUIET, Need, TimeoutPolicy, measured_need
from clusterd.records import prepared
from clusterd.records.timeout_choice import MAX_LOWERINGS, Cause, TimeoutChoice
from tests.clusterd.memory import config_text
from transport.errors import WireError
from transport.link.stalls import Stall

DEFAULT, RAISED, CALM = TimeoutChoice(), TimeoutChoice(0, 3.0), Need(0.0)


def quorate() -> TimeoutPolicy:
    policy = TimeoutPolicy(0.0)
    policy.on_verdict(True, 0.0)
    return policy


def stall(policy: TimeoutPolicy, at: float, seconds: float, choice: TimeoutChoice, costly: bool = True) -> float | None:
    """Let the network stall, and return the token timeout that the node then proposes."""
    if costly:
        policy.on_verdict(False, at + seconds / 2)
        policy.on_verdict(True, at + seconds)
    policy.on_stalls([Stall(2, at, at + seconds)], choice.token, at + seconds)
    proposed = policy.decide(choice, CALM, True, at + seconds)
    return proposed and proposed.token


@pytest.mark.parametrize(
    "round_trip, rotation, token",
    [(0.0002, 0.06, None), (0.03, 0.045, None), (0.3, 0.0, 1.5), (0.3, 0.75, 5.7), (9.0, 0.0, 10.0)],
)
def test_distance_raises_the_timeout(round_trip: float, rotation: float, token: float | None) -> None:
    proposed = quorate().decide(DEFAULT, measured_need({2: round_trip}, rotation), False, 1.0)
    assert (proposed and proposed.token) == token


def stalled_once() -> TimeoutPolicy:
    """Return a policy for which the next stall is a repetition."""
    policy = quorate()
    stall(policy, 1.0, 0.5, DEFAULT)
    return policy


def test_only_a_stall_that_costs_the_quorum_raises_the_timeout() -> None:
    assert stall(stalled_once(), 10.0, 0.4, DEFAULT, costly=False) is None
    assert stall(stalled_once(), 10.0, 0.4, DEFAULT) == 1.3


@pytest.mark.parametrize("present, token", [(0.6, 3.0), (2.9, 3.0), (3.0, None), (5.7, None)])
def test_stalls_raise_the_timeout_to_three_seconds_at_most(present: float, token: float | None) -> None:
    assert stall(stalled_once(), 10.0, 1.9, TimeoutChoice(0, present)) == token


@pytest.mark.parametrize("present, token", [(10.0, 6.7), (3.7, 3.0)])
def test_stalls_do_not_keep_a_timeout_above_three_seconds(present: float, token: float) -> None:
    """Version 0.4.0 has chosen it."""
    stored = TimeoutChoice(0, present, Cause.STALL)
    assert stall(quorate(), QUIET, 1.9, stored, costly=False) == token


def test_the_quorum_may_be_lost_just_after_a_stall() -> None:
    policy = stalled_once()
    stall(policy, 10.0, 0.4, DEFAULT, costly=False)
    policy.on_verdict(False, 10.6)
    policy.on_stalls([], 0.6, 11.4)
    assert policy.decide(DEFAULT, CALM, True, 11.4) == TimeoutChoice(0, 1.3, Cause.STALL, 10.4 - 10.0, 2)


@pytest.mark.parametrize("seconds, again, token", [(1.5, 60.0, 3.0), (1.5, 2 * QUIET, None), (4.0, 60.0, None)])
def test_a_stall_counts_only_if_it_is_short_and_repeated(seconds: float, again: float, token: float | None) -> None:
    policy = quorate()
    assert stall(policy, 10.0, seconds, DEFAULT) is None
    assert stall(policy, 10.5, seconds, DEFAULT) is None, "the same one, to another peer"
    assert stall(policy, again, seconds, DEFAULT) == token


def test_only_the_lowest_member_of_a_quorate_ring_lowers_after_the_quiet_period() -> None:
    assert quorate().decide(RAISED, CALM, True, QUIET - 1) is None
    assert quorate().decide(RAISED, CALM, False, QUIET) is None
    assert TimeoutPolicy(0.0).decide(RAISED, CALM, True, QUIET) is None
    assert quorate().decide(TimeoutChoice(MAX_LOWERINGS, 3.0), CALM, True, QUIET) is None
    assert quorate().decide(RAISED, CALM, True, QUIET) == TimeoutChoice(1, 2.0)


def test_a_member_that_needs_the_timeout_repeats_it_in_time() -> None:
    need = measured_need({2: 0.5}, 0.0)
    assert quorate().decide(RAISED, need, False, QUIET / 2) == TimeoutChoice(0, 3.0, Cause.ROUND_TRIP, 0.5, 2)
    assert stall(quorate(), QUIET / 2, 1.6, RAISED, costly=False) == 3.0


def test_a_chosen_timeout_acts_like_the_key_but_never_replaces_it() -> None:
    unset = load_config(config_text(3), NodeSelector(id=1))
    by_hand = load_config(unset.text.replace(b"totem {", b"totem {\n token: 3000"), NodeSelector(id=1))
    chosen = with_chosen_token(unset, 3.0)
    assert (chosen.transport, chosen.quorum, chosen.text) == (by_hand.transport, by_hand.quorum, unset.text)
    assert with_chosen_token(by_hand, 10.0) is by_hand
    assert with_chosen_token(chosen, 0.6) == unset


def test_the_choice_is_stored_after_the_fields_of_the_previous_version() -> None:
    kept = prepared.PreparedChanges(7)
    old = kept.encode()
    kept.timeouts, kept.exclusion = TimeoutChoice(2, 4.5, Cause.STALL, 1.25, 3), 6.7
    assert kept.encode() == old + bytes.fromhex("00000002 00001194 03 000004e2 0003 00001a2c")
    read = prepared.decode(kept.encode())
    assert (read.timeouts, read.exclusion, prepared.decode(old).timeouts) == (kept.timeouts, 6.7, DEFAULT)
    kept.timeouts = TimeoutChoice(2, 60.0)
    with pytest.raises(WireError):
        prepared.decode(kept.encode())
