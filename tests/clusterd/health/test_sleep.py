"""Tests the status of a cluster in which nodes sleep."""

from __future__ import annotations

from functools import partial
from typing import Any

from cfs.tree.operations import Kind, Operation
from clusterd.admin.cluster.explain_quorum import QuorumReport
from clusterd.admin.node.restart import missing_nodes
from clusterd.config import amend, sleep_plan
from clusterd.health.quorum_hint import regain_quorum
from clusterd.paths import NODES_FOLDER, node_folder, sleep_path
from quorum.options import QuorumOptions
from tests.clusterd.memory import MemoryCluster, config_text
from tests.clusterd.node.test_leases import run_operation
from tests.clusterd.server.handlers.views import views_of


def status_without(*off: int, sleeping: tuple[int, ...], at: int = 1) -> Any:
    """Return the status of a node of three, after the `sleeping` nodes have lost their votes and some have gone."""
    text = config_text(3)
    for node in sleeping:
        text = amend.next_version(text, partial(sleep_plan.step_to_sleep, node=node, boot="b1", macs=()))
    memory = MemoryCluster(3, text)
    for host in memory.hosts.values():
        host.node.sleep.stop()  # or they would take their votes back
    memory.run(1.0)
    for node in off:
        memory.hosts[node].alive = False
    memory.run(2.0)
    return views_of(memory, memory.hosts[at].node).status()


def test_sleeping_nodes_are_no_problem_but_the_copies_are_counted() -> None:
    status = status_without(2, 3, sleeping=(2, 3))
    assert [node["mode"] for node in status["nodes"]] == ["active", "sleeping", "sleeping"]
    assert (status["problems"], status["may_fail"]["nodes"], missing_nodes(status)) == ([], [], [])
    assert status["verdict"].endswith("No node may fail. n2 and n3 are asleep; one copy of the files remains.")
    notes = QuorumReport(status, QuorumOptions(votes={1: 1, 2: 0, 3: 0})).notes()
    assert notes == ["sleeping nodes have no vote until they wake: n2 and n3"]


def test_only_the_node_that_stayed_is_missed() -> None:
    status = status_without(1, 3, sleeping=(2, 3), at=2)
    assert [(one["code"], one["node"]) for one in status["problems"]] == [("node_offline", 1)]
    assert status["verdict"] == "Not quorate: 0 of 1 votes, 1 needed. n1 must return. n3 is asleep."
    assert regain_quorum(status).startswith("bring back n1, or")


def test_a_node_that_an_interrupted_command_has_closed_to_guests_is_a_problem() -> None:
    memory = MemoryCluster(1)
    memory.run(2.0)
    node = memory.hosts[1].node
    node.sleep.boot = "b1"
    for folder in (NODES_FOLDER, node_folder("n1")):
        run_operation(memory, 1, Operation(b"", Kind.MKDIR, folder))
    run_operation(memory, 1, Operation(b"", Kind.PUT, sleep_path("n1"), b"b1"))
    views = views_of(memory, node)
    views.problems.update()
    (problem,) = [one for one in views.status()["problems"] if one["code"] == "sleep_unfinished"]
    assert "clusterctl node wake n1" in str(problem["fix"])
