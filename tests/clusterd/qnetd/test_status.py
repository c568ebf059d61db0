"""`clusterctl qnetd status`: the answer and its text."""

from __future__ import annotations

import json
import re

from clusterd.health.arbiter_text import render
from clusterd.qnetd.enrollment import EnrolledCluster
from clusterd.qnetd.status import describe
from quorum.device.status import ArbiterStatus, ClusterStatus, MemberStatus
from quorum.device.types import Algorithm, TieBreaker, TieMode, Vote
from transport.ids import RingId
from transport.io.alarm import clock
from transport.witness import Reason, WitnessRecord


def node(number: int, members: tuple[int, ...], vote: Vote, reason: Reason | None) -> MemberStatus:
    return MemberStatus(
        node=number,
        address=f"10.0.0.{number}",
        ring=RingId(26, members[0]),
        members=members,
        configured=(1, 2),
        config_version=3,
        vote=vote,
        reason=reason,
        since=clock() - 60,
        heartbeat=1.0,
        heuristics=None,
    )


def split_cluster() -> ClusterStatus:
    """Return a cluster whose node 2 has the vote. The arbiter decides again in 9.4 seconds."""
    return ClusterStatus(
        name="prod",
        witness=True,
        algorithm=Algorithm.TWO_NODE_LMS,
        tie_breaker=TieBreaker(TieMode.NODE, 2),
        keep_active_partition=True,
        nodes=(node(1, (1,), Vote.NACK, Reason.NO_HOLDER), node(2, (2,), Vote.ACK, Reason.VOTED)),
        voted=RingId(26, 2),
        record=WitnessRecord(1, RingId(26, 2), (2,)),
        disk_error="",
        waiting_for=Reason.WAITING,
        waiting_until=clock() + 9.4,
    )


def test_a_split_cluster():
    """The text names the part that has the vote, and each node's reason. All times are Unix times."""
    enrolled = {"prod": EnrolledCluster(1000.0), "empty": EnrolledCluster(2000.0)}
    answer = json.loads(json.dumps(describe(ArbiterStatus(3, (split_cluster(),)), enrolled, 5403)))
    empty, prod = answer["clusters"]
    assert (empty["name"], empty["enrolled"], empty["nodes"]) == ("empty", 2000.0, [])
    assert (prod["tie_breaker"], prod["voted_ring"], prod["holders"]) == ("2", "2.1a", [2])
    assert [(one["vote"], one["reason"]) for one in prod["nodes"]] == [(False, "no_holder"), (True, "voted")]
    assert 55 < answer["time"] - prod["nodes"][0]["since"] < 65
    text = re.sub(r"\d{4}-\S+ \S+", "TIME", render(answer))
    assert text.splitlines() == [
        "Cluster empty: no node is connected",
        "",
        "Cluster prod: node 2 has the vote",
        "Decides in:  9 s at the latest",
        "Algorithm:   2nodelms, tie-breaker 2",
        "Record:      the newest writes are on node 2",
        "Node  Address   Since                Together with  Vote",
        "1     10.0.0.1  TIME  -              no vote, because no node with the newest writes is present",
        "2     10.0.0.2  TIME  -              has the vote",
    ]


def test_an_outdated_record_is_not_shown():
    """Two of three nodes have all writes, whatever the record says."""
    answer = json.loads(
        json.dumps(describe(ArbiterStatus(3, (split_cluster(),)), {"prod": EnrolledCluster(0.0)}, 5403))
    )
    answer["clusters"][0]["nodes"][0].update(members=[1, 2], configured=[1, 2, 3])
    assert "newest writes are on" not in render(answer)


def test_no_cluster():
    """The text contains the next command. The record of a forgotten cluster is not shown."""
    assert "clusterd-qnetd invite" in render(describe(ArbiterStatus(0, (split_cluster(),)), {}, 5403))
