"""Tests that `status` reports a node whose files have not followed its new name."""

from __future__ import annotations

import pytest

from cfs.tree.operations import Kind, Operation
from clusterd.health.problems import rename_problem
from clusterd.paths import PRIVATE_FOLDER, RENAMING
from tests.clusterd.memory import MemoryCluster
from tests.clusterd.node.test_leases import run_operation
from tests.clusterd.server.handlers.views import views_of


@pytest.mark.parametrize(
    ("record", "fix"),
    [
        (b"n0\nn1\n", "clusterctl node rename n0 n1"),
        (b"n1\nn9\n", None),  # the name has not changed yet
        (b"n2\nn1\n", None),
        (b"n0;reboot\nn1\n", None),
        (b"\xff", None),
    ],
)
def test_an_interrupted_rename_is_a_problem(record: bytes, fix: str | None) -> None:
    found = rename_problem(record, {1: "n1", 2: "n2"})
    assert (found and found["fix"]) == fix


def test_status_reports_an_interrupted_rename() -> None:
    memory = MemoryCluster(1)
    memory.run(2.0)
    run_operation(memory, 1, Operation(b"", Kind.MKDIR, PRIVATE_FOLDER))
    run_operation(memory, 1, Operation(b"", Kind.PUT, RENAMING, b"n0\nn1\n"))
    views = views_of(memory, memory.hosts[1].node)
    views.problems.update()
    assert "rename_unfinished" in [one["code"] for one in views.status()["problems"]]
