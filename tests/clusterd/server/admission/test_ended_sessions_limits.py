"""An ended session stays ended for as long as one of its tickets could be valid, even if the list is shortened."""

from __future__ import annotations

import json

import pytest

from cfs.node_status.service import ValueChanged
from clusterd.auth.sessions import MAX_AGE
from clusterd.server.admission import ended_sessions
from clusterd.server.admission.ended_sessions import KEY, MAX_LISTED
from tests.clusterd.server.admission.test_ended_sessions import NOW, Cluster, session


@pytest.fixture
async def cluster() -> Cluster:
    return Cluster()


def receive(cluster: Cluster, ended: object) -> None:
    """Let node 1 receive a list from node 2."""
    cluster.values[2][KEY] = json.dumps(ended).encode()
    cluster.nodes[1].on_value_changed(ValueChanged(2, KEY))


@pytest.mark.parametrize("logouts", [1, MAX_LISTED + 2])
async def test_a_session_stays_ended_until_its_last_ticket_has_expired(cluster: Cluster, logouts: int):
    """Each session is renewed until its logout, perhaps on a node whose clock is a minute ahead."""
    for start in reversed(range(logouts)):
        cluster.now += 600
        cluster.nodes[1].end("anna", session(start))
    cluster.now += MAX_AGE + 60
    assert cluster.start(1).has_ended("anna", session(0))


async def test_an_earlier_logout_on_another_node_does_not_shorten_the_time(cluster: Cluster):
    cluster.nodes[1].end("anna", session(0))
    receive(cluster, {"anna": {session(0): NOW - MAX_AGE}})
    cluster.now += MAX_AGE
    assert cluster.start(1).has_ended("anna", session(0))


async def test_an_old_session_continues_until_its_user_has_ended_too_many_newer_ones(cluster: Cluster):
    for start in range(1, MAX_LISTED + 2):
        assert not cluster.nodes[1].has_ended("anna", session(0))
        cluster.nodes[1].end("anna", session(start))
    assert cluster.nodes[1].has_ended("anna", session(0))
    assert not cluster.nodes[1].has_ended("anna", session(2, 1))


async def test_a_session_from_a_clock_that_is_ahead_can_end(cluster: Cluster):
    cluster.nodes[1].end("anna", session(60))
    assert cluster.nodes[1].has_ended("anna", session(60))


async def test_a_list_that_is_still_too_long_keeps_the_latest_logouts(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr(ended_sessions, "MAX_VALUE", 70)  # enough for two users
    for user in "bca":
        cluster.now += 1
        cluster.nodes[1].end(user, session(0))
    assert [user for user in "bca" if cluster.nodes[1].has_ended(user, session(0))] == ["c", "a"]


@pytest.mark.parametrize("ended", [{session(0): float("inf")}, {session(0): NOW, "1-z": NOW}])
async def test_a_list_with_an_invalid_entry_is_ignored_as_a_whole(cluster: Cluster, ended: dict[str, float]):
    cluster.nodes[1].end("bob", session(0))
    sent = cluster.sent
    receive(cluster, {"anna": ended})
    assert not cluster.nodes[1].has_ended("anna", session(0)) and cluster.sent == sent
