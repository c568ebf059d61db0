"""Commands that change a running cluster take effect on all nodes without restarting them.

The numbers in the test names refer to tests/proxmox-manual.md.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

from tests.harness.cluster import Cluster
from tests.harness.waiting import wait_until

pytestmark = pytest.mark.full


@pytest.fixture(scope="module")
def changed(lab_of_module: Callable[..., Cluster]) -> Iterator[Cluster]:
    """Yield a cluster of three nodes with one link, which the tests change one after another."""
    cluster = lab_of_module(3, links=1)
    daemons = [cluster.pid(node) for node in (1, 2, 3)]
    yield cluster
    assert [cluster.pid(node) for node in (1, 2, 3)] == daemons


def run_confirmed(cluster: Cluster, *words: str) -> dict[str, Any]:
    """Run a command and return its answer. All nodes must have confirmed the change."""
    code, answer, stderr = cluster.ctl(1, *words)
    assert (code, answer.get("confirmed"), stderr) == (0, True, ""), answer
    return answer


def wait_on_every_node(cluster: Cluster, value: Callable[[Any], object], wanted: object) -> None:
    for node in (1, 2, 3):
        wait_until(lambda node=node: value(cluster.status(node)) == wanted, f"{wanted} on node {node}")


def test_r158_a_link_is_added_and_removed(changed: Cluster) -> None:
    """One command adds a link on all nodes, and a higher priority moves the traffic to it immediately."""
    base = changed.status(1)["nodes"][0]["addresses"][0].split(".")[1]
    run_confirmed(changed, "link", "add", "1", *(f"n{n}=127.{base}.1.{n}" for n in (1, 2, 3)))
    assert {row["link"] for row in changed.links(2)["links"] if row["active"]} == {0}
    run_confirmed(changed, "link", "set", "1", "--priority", "9")
    wait_until(lambda: {row["link"] for row in changed.links(2)["links"] if row["active"]} == {1}, "link 1 in use")
    run_confirmed(changed, "link", "remove", "1")
    wait_on_every_node(changed, lambda status: len(status["nodes"][0]["addresses"]), 1)


def test_v23_address_and_names_can_be_changed(changed: Cluster) -> None:
    """A node's address and name and the cluster's name can be changed while the cluster runs."""
    code, answer, _ = changed.ctl(1, "node", "set", "n2", "--address", "192.0.2.9")
    assert (code, answer["error"]["message"]) == (2, "n2: address 192.0.2.9 is not on this host")
    base = changed.status(1)["nodes"][0]["addresses"][0].split(".")[1]
    run_confirmed(changed, "node", "set", "n2", "--address", f"127.{base}.9.2")
    with changed.client(3) as client:
        client.mkdir("nodes/n3/priv", parents=True)
        client.put("nodes/n3/priv/mine", b"x")
    run_confirmed(changed, "rename", "--node", "n3", "hp3")
    run_confirmed(changed, "rename", "--cluster", "other")
    wait_on_every_node(changed, lambda status: [node["name"] for node in status["nodes"]], ["n1", "n2", "hp3"])
    wait_on_every_node(changed, lambda status: status["cluster"]["name"], "other")
    with changed.client(1) as client:
        assert client.cat("nodes/hp3/priv/mine")["data"] == b"x"


def test_r009_votes_and_settings_can_be_changed(changed: Cluster) -> None:
    """Votes and settings can be changed, but an unknown key is refused."""
    run_confirmed(changed, "node", "set", "n1", "--votes", "3")
    wait_on_every_node(changed, lambda status: status["quorum"]["votes"]["expected"], 5)
    run_confirmed(changed, "set", "totem.token", "900")
    code, answer, _ = changed.ctl(1, "set", "totem.tokn", "900")
    assert (code, "did you mean token?" in answer["error"]["message"]) == (2, True)
    run_confirmed(changed, "set", "totem.token", "--unset")
    code, answer, _ = changed.ctl(1, "config", "undo")
    assert (code, "no unconfirmed change to undo" in answer["error"]["message"]) == (1, True)


def test_a_waiting_command_reports_a_rollback(changed: Cluster) -> None:
    """A command that waits for the confirmation exits with 1 if somebody else rolls the change back."""
    with ThreadPoolExecutor(1) as elsewhere:
        waiting = elsewhere.submit(changed.ctl, 1, "set", "totem.token", "950")
        wait_until(lambda: changed.status(2)["cluster"].get("trial"), "a trial")
        assert changed.ctl(2, "config", "undo")[0] == 0
        code, answer, _ = waiting.result()
    assert (code, answer["error"]["message"]) == (
        1,
        "the change was rolled back on all nodes by `clusterctl config undo`",
    )
