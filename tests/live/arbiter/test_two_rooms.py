"""Two rooms and an arbiter in a third place, as docs/how-to/span-two-sites.md sets them up, with real daemons."""

from __future__ import annotations

import os
from collections.abc import Iterator

import pytest

from clusterd.lab import actions, layout
from tests.harness.cluster import Cluster, Writer, check_written, clusterctl
from tests.harness.examples import command_lines, example
from tests.harness.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.timeout(300)]

EAST, WEST = (1, 3), (2, 4)


@pytest.fixture
def name() -> Iterator[str]:
    """Yield the name of a lab that is removed afterwards."""
    name = f"rooms-{os.getpid()}"
    yield name
    actions.down(name, keep=False)


def run(name: str, line: str) -> str:
    done = clusterctl("--lab", name, *line.split()[1:])
    assert done.returncode == 0, (line, done)
    return done.stdout.decode()


@pytest.mark.system
def test_either_room_may_fail(name: str) -> None:
    run(name, "clusterctl lab up 4 --arbiter --set system.sched_rr=no")
    cluster = Cluster(name, layout.load_existing(name))
    cluster.delay("1,3", "2,4", 30)
    cluster.delay("all", "arbiter", 20)
    with Writer(cluster, 2, "placing") as writer:
        for line in command_lines(example("docs/how-to/span-two-sites.md", "--site east")):
            run(name, line.replace("node set hp", "--node 4 node set n"))
    assert (writer.problems, cluster.status(2)["ring"]["route"]) == ([], [*EAST, *WEST])
    written = dict(writer.acknowledged)
    for lost, left in ((EAST, WEST), (WEST, EAST)):
        verdict = "Quorate: 4 of 4 nodes and the arbiter. Any two of them may fail. Either site may fail."
        wait_until(lambda: {cluster.status(node)["verdict"] for node in cluster.lab.ids} == {verdict}, "the promise")  # noqa: B023
        cluster.kill(*lost)
        cluster.wait_ring(*left)
        cluster.wait_writable(*left)
        check_written(cluster, left[0], written)
        with cluster.client(left[0]) as client:
            client.put(f"without-{lost[0]}", b"kept")
        written[f"without-{lost[0]}"] = b"kept"
        assert cluster.status(left[0])["verdict"].endswith("No site may fail.")
        cluster.repair()


def test_the_lab_of_the_page(name: str) -> None:
    screens = [run(name, line) for line in command_lines(example("docs/how-to/span-two-sites.md", "lab up"))]
    assert "Delay: 1, 3 <-> 2, 4: 30 ms" in screens[1]
    assert [line.split()[1] for line in screens[2].splitlines()] == ["1", "3"]
