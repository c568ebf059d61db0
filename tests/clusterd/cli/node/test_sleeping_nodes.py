"""Tests that other commands do not take a sleeping node for a failed one. The daemon is a stand-in."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from clusterd.admin.cluster import leave
from clusterd.admin.shared.report import Recorder
from clusterd.client import Client, Conflict
from clusterd.config.schema import NodeSelector, load_config
from clusterd.paths import closing_paths, node_folder
from clusterd.state.node_paths import NodePaths
from tests.clusterd.cli.conftest import Ctl
from tests.clusterd.conftest import ServedNode
from tests.clusterd.fake_network import row

WAKE = "clusterctl node wake n3"


@pytest.fixture(autouse=True)
def _n3_sleeps(node: ServedNode, monkeypatch: pytest.MonkeyPatch) -> None:
    listed, node.backend.members = node.backend.nodes, [1, 2]

    def nodes() -> Any:
        *awake, last = listed()["nodes"]
        return {"nodes": [*awake, last | {"mode": "sleeping", "votes": 0}]}

    monkeypatch.setattr(node.backend, "nodes", nodes)


def flat(text: str) -> str:
    return " ".join(text.split())


def test_recover_says_how_to_keep_it(ctl: Ctl, node: ServedNode) -> None:
    node.backend.lost = [2, 3]
    assert f"would be removed too. To keep it, first run `{WAKE}`" in flat(ctl("recover", "--dry-run").out)


@pytest.mark.parametrize(("own_votes", "is_warned"), [(0, True), (1, False)])
def test_recover_warns_that_the_last_voter_would_be_a_second_cluster(
    ctl: Ctl, node: ServedNode, monkeypatch: pytest.MonkeyPatch, own_votes: int, is_warned: bool
) -> None:
    node.backend.lost, node.backend.members = [2, 3], [1]
    first, *others = node.backend.nodes()["nodes"]
    monkeypatch.setattr(node.backend, "nodes", lambda: {"nodes": [first | {"votes": own_votes}, *others]})
    warning = "n2 has a majority of the votes"
    assert (warning in flat(ctl("recover", "--dry-run").out)) == is_warned


def test_a_cluster_that_needs_no_recovery_does_not_mention_it(ctl: Ctl) -> None:
    assert "wake" not in ctl("recover", "--dry-run").out


@pytest.mark.parametrize("line", ["arbiter setup 10.0.0.9", "link set 0 --port 5500"])
def test_a_change_that_needs_it_says_to_wake_it(ctl: Ctl, line: str) -> None:
    assert ctl("link", "remove", "1").status == 0
    run = ctl(*line.split())
    assert (run.status, WAKE in run.err, "remove" in run.err) == (6, True, False)


def test_the_network_is_judged_without_it(ctl: Ctl, node: ServedNode) -> None:
    node.backend.network.rows = [row("n2"), row("n3", answered=0, state="silent", loss_there=1.0)]
    run = ctl("link", "check", "--json")
    assert (run.status, [one["name"] for one in run.json["probes"]]) == (0, ["n2"])


def test_the_network_cannot_be_judged_if_all_others_sleep(ctl: Ctl, node: ServedNode) -> None:
    node.backend.network.rows = [row("n3", answered=0, state="silent", loss_there=1.0)]
    assert "clusterctl node wake n3" in ctl("link", "check").err


def test_the_last_node_with_a_vote_is_told_to_wake_it_before_leaving(node: ServedNode, tmp_path: Path) -> None:
    status, paths = node.backend.status(), NodePaths(tmp_path / "corosync.conf", tmp_path, node.path)
    config, node.backend.status = load_config(node.backend.config.encode(), NodeSelector("n1")), lambda: status
    leave._check_may_leave(paths, config, False, False, Recorder(None))
    status["nodes"][1]["votes"] = 0
    with pytest.raises(Conflict) as refusal:
        leave._check_may_leave(paths, config, False, False, Recorder(None))
    assert WAKE in refusal.value.hint


def test_a_host_that_has_left_accepts_guests_again(node: ServedNode) -> None:
    with Client(node.path) as client:
        client.mkdir(node_folder("n1"), parents=True)
        for path in closing_paths("n1"):
            client.put(path, b"")
        leave._forget_secrets(client)
    assert node.backend.tree.keys().isdisjoint(closing_paths("n1"))
