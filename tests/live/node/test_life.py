"""The life of a cluster with real processes: kills, power failures, clean leaves and pauses."""

from __future__ import annotations

import time
from collections.abc import Callable

import pytest

from clusterd.client import NoQuorum, OutcomeUnknown
from tests.harness.cluster import Cluster, Writer
from tests.harness.waiting import wait_until

pytestmark = pytest.mark.full
Lab = Callable[..., Cluster]


@pytest.mark.slow
@pytest.mark.any_user
def test_a_cluster_survives_one_dead_node_and_recovers_from_two(three: Cluster) -> None:
    """Writes continue with one dead node and are refused with two. Returning nodes get all changes."""
    cluster = three
    with cluster.client(1) as client:
        client.put("greeting", b"hello")
    for node in (1, 2, 3):
        with cluster.client(node) as client:
            assert client.cat("greeting", linearizable=True)["data"] == b"hello"

    verdicts = cluster.watch_verdicts_without(2, 1, 3)
    killed = cluster.kill(2)
    seen = verdicts.wait()
    took = max(when for when, _ in seen) - killed
    print(f"SIGKILL to the new verdict on both others: {took:.3f} s")
    assert all(verdict["quorate"] for _, verdict in seen)
    with cluster.client(3) as client:
        client.put("greeting", b"one is away")
    cluster.wait_equal(1, 3)  # node 1 already has it on disk, and now knows that it is committed

    verdicts = cluster.watch_verdicts_without(3, 1)
    cluster.kill(3)
    assert not verdicts.wait()[0][1]["quorate"]
    began = time.monotonic()
    code, answer, stderr = cluster.ctl(1, "fs", "put", "greeting", stdin=b"never")
    assert (code, answer["error"]["code"]) == (4, "NO_QUORUM")
    assert time.monotonic() - began < 5  # it is refused immediately, although a write may wait for 10 s
    assert stderr.count("\n") == 1
    with cluster.client(1) as client:
        assert client.cat("greeting")["data"] == b"one is away"
        with pytest.raises(NoQuorum):
            client.cat("greeting", linearizable=True)

    cluster.start(2, 3)
    cluster.wait_complete()
    cluster.wait_equal()
    with cluster.client(2) as client:
        assert client.cat("greeting", linearizable=True)["data"] == b"one is away"


@pytest.mark.any_user
def test_acknowledged_writes_survive_kills(three: Cluster) -> None:
    """No acknowledged write is lost if one node, and then all nodes, die during writes."""
    cluster = three
    with Writer(cluster, 1, "a") as first, Writer(cluster, 2, "b") as second:
        first.wait_writes(10)
        cluster.kill(3)
        wait_until(lambda: cluster.members(1) == [1, 2], "two left")
        first.wait_writes(10)
        second.wait_writes(10)
        problems = [*first.problems, *second.problems]
        assert [error for error in problems if not isinstance(error, OutcomeUnknown)] == []
        print(f"longest time without an answer around a SIGKILL: {max(first.gap, second.gap):.2f} s")
        cluster.start(3)
        cluster.wait_complete()
        first.wait_writes(10)
        cluster.kill(1, 2, 3)
        kept = dict(first.acknowledged) | dict(second.acknowledged)
    cluster.start(1, 2, 3)
    cluster.wait_complete()
    cluster.wait_equal()
    with cluster.client(3) as client:
        for path, data in kept.items():
            assert int(client.cat(path)["data"]) >= int(data)  # a later write may have happened without an answer


def test_a_node_that_leaves_cleanly_is_not_missed(lab: Lab) -> None:
    """After SIGTERM to one node, the others continue before the token timeout. All nodes can leave one by one."""
    cluster = lab(3, "totem.token=3000")
    verdicts = cluster.watch_verdicts_without(2, 1, 3)
    stopped = cluster.stop(2)
    seen = verdicts.wait()
    took = max(when for when, _ in seen) - stopped
    print(f"SIGTERM to the new verdict on both others: {took:.3f} s, token 3 s")
    assert took < 3.0
    assert all(verdict["quorate"] for _, verdict in seen)
    with cluster.client(1) as client:
        client.put("kept", b"x")
    before = cluster.wait_equal(1, 3)
    cluster.stop(3)
    cluster.stop(1)
    assert [cluster.exit_status(node) for node in (1, 2, 3)] == [0, 0, 0]
    cluster.start(1, 2, 3)
    cluster.wait_complete()
    assert cluster.wait_equal() == before


def test_a_paused_node_resumes_without_quorum_and_rejoins(lab: Lab) -> None:
    """A node that was paused for too long first reports that it is not quorate, then rejoins without a restart."""
    cluster = lab(3, "totem.token=1500")
    ring = cluster.ring()
    cluster.pause(2)
    cluster.resume(2)
    assert [cluster.ring(node) for node in (1, 2, 3)] == [ring] * 3

    verdicts_seen: list[bool] = []
    with cluster.client(2) as listening, cluster.client(2) as asking:
        watch = listening.watch_quorum()
        verdicts_seen.append(next(watch)["quorate"])
        asking.ping()
        connection = asking._connection
        assert connection is not None
        verdicts = cluster.watch_verdicts_without(2, 1, 3)
        cluster.pause(2)
        assert all(verdict["quorate"] for _, verdict in verdicts.wait())
        with cluster.client(1) as client:
            client.put("while-it-slept", b"x")
        question = connection.request("quorum", {}, time.monotonic() + 5)  # waits in the socket until the node resumes
        cluster.resume(2)
        answer = connection.receive(time.monotonic() + 5)
        assert answer["id"] == question and answer["ok"]["quorate"] is False
        for verdict in watch:
            verdicts_seen.append(verdict["quorate"])
            if verdicts_seen[-1]:
                break
    assert verdicts_seen[:2] == [True, False]
    cluster.wait_complete()
    cluster.wait_equal()
