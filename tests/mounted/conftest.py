"""Fixtures for the tests on mounts, which share one cluster of three nodes with its mounts."""

from __future__ import annotations

import itertools
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.mounts import ON_MOUNTS, Nodes, Watchdog, mounted_cluster
from tests.harness.waiting import wait_until
from tests.mounted.concurrency import Places

SECONDS = 100.0  # time limit of a test; then its mounts are killed
_numbers = itertools.count()


@pytest.fixture(scope="session")
def nodes_of_session(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    with mounted_cluster(tmp_path_factory.mktemp("mounted"), 3) as nodes:
        yield nodes


@pytest.fixture
def watched(nodes_of_session: Nodes) -> Iterator[Nodes]:
    """Yield the nodes in the state in which the previous test left them."""
    with Watchdog(nodes_of_session, SECONDS) as watchdog:
        yield nodes_of_session
    assert not watchdog.expired, f"the test took more than {SECONDS:g} s, so its mounts were killed"


@pytest.fixture
def nodes(watched: Nodes) -> Nodes:
    """Return three running nodes with writable mounts, which still have the files of previous tests."""
    return watched.repair()


@pytest.fixture
def mounts(nodes: Nodes) -> Places:
    """Return the paths of a new, empty directory on each of the three nodes."""
    name = f"test{next(_numbers)}"
    (nodes[1] / name).mkdir()
    for node in (2, 3):
        wait_until((nodes[node] / name).exists, f"{name} on node {node}")
    return nodes[1] / name, nodes[2] / name, nodes[3] / name


@pytest.fixture(params=["disk", pytest.param("mounts", marks=ON_MOUNTS)])
def places(request: pytest.FixtureRequest, tmp_path: Path) -> Places:
    """Return the same as `mounts` or, to test guarantees that disks also give, one directory on a disk three times."""
    if request.param == "disk":
        return tmp_path, tmp_path, tmp_path
    made: Places = request.getfixturevalue("mounts")
    return made
