"""The list of ended sessions: shared by all nodes, limited, and kept over a restart."""

from __future__ import annotations

import asyncio
import json
import logging

import pytest

from cfs.node_status.service import ValueChanged
from cfs.node_status.values import MAX_VALUE
from clusterd.auth.sessions import MAX_AGE
from clusterd.server.admission.ended_sessions import KEY, MAX_LISTED, EndedSessions
from clusterd.server.admission.member_query import StatusValues
from transport.errors import QueueFull

NOW = 1_800_000_000


def session(start: int, number: int = 0) -> str:
    return f"{NOW + start:x}-{number:016x}"


class Cluster:
    """Nodes that receive each other's status values, and their disks."""

    def __init__(self) -> None:
        self.now = float(NOW)
        self.values: dict[int, dict[str, bytes]] = {}
        self.disks: dict[int, bytes] = {}
        self.nodes: dict[int, EndedSessions] = {}
        self.sent = 0
        self.full: set[int] = set()  # nodes without room for status values
        for number in (1, 2, 3):
            self.start(number)

    def start(self, me: int) -> EndedSessions:
        self.values[me] = {}

        def publish(key: str, data: bytes) -> None:
            if me in self.full:
                raise QueueFull("no room")
            self.sent += 1
            self.values[me][key] = data
            for other, node in list(self.nodes.items()):
                if other != me:
                    node.on_value_changed(ValueChanged(me, key))

        values = StatusValues(
            asyncio.get_event_loop_policy().get_event_loop(),
            me,
            lambda: dict.fromkeys(self.values, ""),
            publish,
            lambda node, key: self.values[node].get(key, b""),
            logging.getLogger("test"),
        )
        self.nodes[me] = EndedSessions(
            values, lambda: self.now, lambda data: self.disks.__setitem__(me, data), self.disks.get(me)
        )
        return self.nodes[me]


@pytest.fixture
async def cluster() -> Cluster:
    return Cluster()


async def test_a_session_ends_on_all_nodes(cluster: Cluster):
    """Each node sends the news once, and then only the answers stop."""
    cluster.nodes[1].end("anna", session(0))
    assert all(node.has_ended("anna", session(0)) for node in cluster.nodes.values())
    assert not cluster.nodes[2].has_ended("anna", session(0, 1)) and not cluster.nodes[2].has_ended("bob", session(0))
    assert cluster.sent == 3


async def test_a_node_without_room_for_its_list_still_keeps_it(cluster: Cluster):
    """Only its own logout reports the failure. An error while it handles another node's list would end the daemon."""
    cluster.full.add(2)
    cluster.nodes[1].end("anna", session(0))
    with pytest.raises(QueueFull):
        cluster.nodes[2].end("bob", session(0))
    restarted = cluster.start(2)
    assert restarted.has_ended("anna", session(0)) and restarted.has_ended("bob", session(0))


async def test_a_restart_does_not_revive_a_session(cluster: Cluster):
    """Not even if all nodes restart."""
    cluster.nodes[1].end("anna", session(0))
    cluster.nodes.clear()
    for number in (1, 2, 3):
        assert cluster.start(number).has_ended("anna", session(0))


async def test_a_node_that_was_away_learns_what_has_ended(cluster: Cluster):
    del cluster.nodes[3]
    cluster.nodes[1].end("anna", session(0))
    returned = cluster.start(3)
    returned.on_value_changed(ValueChanged(2, KEY))
    assert returned.has_ended("anna", session(0))


async def test_older_sessions_end_if_there_are_too_many(cluster: Cluster):
    """A user cannot revive a session by ending others. Sessions of other users continue."""
    for start in range(100):
        cluster.nodes[1 + start % 3].end("anna", session(start))
    assert all(cluster.nodes[1].has_ended("anna", session(start)) for start in range(100))
    assert not cluster.nodes[1].has_ended("anna", session(100)) and not cluster.nodes[1].has_ended("bob", session(0))
    assert len(json.loads(cluster.disks[1])["anna"]) == MAX_LISTED + 1


async def test_a_node_with_a_wrong_clock_ends_no_later_sessions(cluster: Cluster):
    """Its logouts would otherwise lock out a user until that time, even after the clock has been corrected."""
    year = 365 * 86400
    cluster.now += year
    for number in range(MAX_LISTED + 1):
        cluster.nodes[1].end("admin", session(year + number))
    cluster.now -= year
    for node in (1, 2, 3):
        assert not cluster.start(node).has_ended("admin", session(0))


async def test_the_list_fits_into_a_status_value(cluster: Cluster):
    """Then one limit for each user replaces the list of their sessions."""
    users = [f"user-{number}" for number in range(400)]
    cluster.disks[1] = json.dumps({user: {session(0): NOW, session(1): NOW} for user in users}).encode()
    cluster.start(1).end("anna", session(2))
    assert len(cluster.disks[1]) <= MAX_VALUE
    assert all(cluster.nodes[2].has_ended(user, session(start)) for user in users for start in (0, 1))
    assert cluster.nodes[2].has_ended("anna", session(2)) and not cluster.nodes[2].has_ended("anna", session(3))


async def test_expired_sessions_are_forgotten(cluster: Cluster):
    cluster.nodes[1].end("anna", session(0))
    cluster.now += MAX_AGE + 1000
    cluster.nodes[1].end("bob", session(1))
    assert list(json.loads(cluster.disks[1])) == ["bob"]


@pytest.mark.parametrize(
    "data",
    [b"", b"[]", b"7", b'{"a": 1}', b'{"a": {"x": 1}}', b'{"a": {"1-0": NaN}}', b'{"a": ["b"]}', b"\xff", b"[" * 9999],
)
async def test_an_invalid_list_is_ignored(cluster: Cluster, data: bytes):
    """It may be from a newer version."""
    cluster.values[2][KEY] = data
    cluster.nodes[1].on_value_changed(ValueChanged(2, KEY))
    assert cluster.sent == 0 and not cluster.nodes[1].has_ended("a", session(0))
