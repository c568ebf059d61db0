"""Two nodes and an arbiter as real processes."""

from __future__ import annotations

import time
from collections.abc import Callable

import pytest

from clusterd.jobs.arbiter_enrollment import enroll
from quorum.device.credentials import PATH
from tests.clusterd.qnetd.conftest import RunningArbiter, arbiter
from tests.harness.cluster import Cluster
from tests.harness.waiting import wait_until
from tests.live.node.test_reload import edit

__all__ = ["arbiter"]
pytestmark = [pytest.mark.full, pytest.mark.timeout(120)]


@pytest.fixture
def arbitrated(lab: Callable[..., Cluster], arbiter: RunningArbiter) -> Cluster:
    """Return two nodes that are connected to the arbiter."""
    cluster = lab(2)
    name = cluster.status(1)["cluster"]["name"]
    credentials = enroll("127.0.0.1", arbiter.port, name, arbiter.token(), frozenset())
    assert cluster.ctl(1, "fs", "mkdir", "priv", "-p")[0] == 0
    assert cluster.ctl(1, "fs", "put", PATH, stdin=credentials.encode())[0] == 0
    net = f"net {{\n   host: 127.0.0.1\n   port: {arbiter.port}\n  }}"
    device = f"quorum {{\n device {{\n  model: net\n  votes: 1\n  {net}\n }}\n"
    text = edit(cluster.config(1).read_text(), (r"quorum \{", device))
    cluster.config(1).write_text(text)
    assert cluster.ctl(1, "reload")[0] == 0
    for node in (1, 2):
        wait_until(lambda node=node: cluster.status(node)["qdevice"]["casting"], "a vote")  # type: ignore[misc]
    return cluster


def test_the_survivor_is_writable_within_two_seconds(arbitrated: Cluster) -> None:
    """One node dies, and the other one continues with the arbiter."""
    device = arbitrated.status(1)["qdevice"]
    assert (device["state"], device["arbiter"]) == ("connected", "clusterd")
    flags = ["A,V,NMW", "A,V,NMW"]  # each node gets a vote of its own a moment after the first one
    wait_until(lambda: [node["qdevice"] for node in arbitrated.status(1)["nodes"]] == flags, "both votes")
    with arbitrated.client(1) as client:  # starting a command would take a part of the two seconds
        died = arbitrated.kill(2)
        wait_until(lambda: client.put("file", b"x"), "a write")
        assert time.time() < died + 2.0
    assert arbitrated.status(1)["qdevice"]["witness"]["holders"] == [1]


@pytest.mark.slow
@pytest.mark.any_user
def test_a_node_without_the_newest_writes_stays_read_only(arbitrated: Cluster) -> None:
    """Node 1 wrote alone and died. The arbiter refuses node 2, until node 1 returns."""
    arbitrated.kill(2)
    wait_until(lambda: arbitrated.ctl(1, "fs", "put", "file", stdin=b"x")[0] == 0, "a write by node 1")
    arbitrated.kill(1)
    arbitrated.start(2)
    wait_until(lambda: (arbitrated.status(2)["qdevice"]["witness"] or {}).get("reason") == "no_holder", "the refusal")
    assert arbitrated.ctl(2, "fs", "put", "file", stdin=b"y")[0] == 4
    arbitrated.start(1)
    arbitrated.wait_writable(1, 2)
    assert arbitrated.ctl(2, "fs", "cat", "file", "--linearizable")[1]["data"] == "x"
