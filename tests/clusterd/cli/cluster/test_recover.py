"""Tests of `recover`: what it shows, how it is confirmed, and that it does nothing without confirmation."""

from __future__ import annotations

import io
import json
import sys
from typing import Any

import pytest

from clusterd.cli.cluster import recover
from clusterd.client import Client
from tests.clusterd.cli.conftest import Ctl
from tests.clusterd.conftest import ServedNode


@pytest.fixture
def lost(ctl: Ctl, node: ServedNode) -> Ctl:
    """A cluster that has lost two of three nodes, with its files at revision 1."""
    assert ctl("fs", "put", "a", stdin=b"1").status == 0
    node.backend.lost = [2, 3]
    return ctl


def recovered(node: ServedNode) -> list[str]:
    return [call for call in node.backend.calls if call.startswith("recover")]


def test_healthy_cluster_needs_no_recovery(ctl: Ctl, node: ServedNode) -> None:
    """The command exits 0, and --json prints the same data as usual."""
    assert "nothing to recover" in ctl("recover").out
    assert ctl("recover", "--json").json["needed"] is False
    assert recovered(node) == []


def test_hosts_that_only_lack_their_daemon_are_named(lost: Ctl, node: ServedNode, monkeypatch: pytest.MonkeyPatch):
    assert "clusterctl start" not in lost("recover", "--dry-run").out
    links = node.backend.links()
    links["links"][-1] |= {"state": "down", "reason_code": "refused"}
    monkeypatch.setattr(node.backend, "links", lambda: links)
    assert "n3 is reachable" in " ".join(lost("recover", "--dry-run").out.split())


def test_dry_run_prints_plan_and_changes_nothing(lost: Ctl, node: ServedNode) -> None:
    """The dry run shows the nodes, possible losses and the plan in 80 columns."""
    shown = lost("recover", "--dry-run")
    assert shown.status == 0
    words = " ".join(shown.out.split())
    for part in (
        "1 of 3 nodes is online",
        "missing n2: last seen",
        "online n1 (this node): revision 1",
        "Writes may be lost: n2 and n3 made up a majority",
        "the old secret is valid again",
        "remove n2 and n3 from the configuration",
        "n2 and n3 are switched off and will stay off",
        "clusterctl recover --yes 1",
    ):
        assert part in words, part
    assert max(map(len, shown.out.splitlines())) < 80
    assert lost("recover", "--dry-run", "--json").json["missing"][1]["id"] == 3
    assert recovered(node) == []


def test_the_plan_says_how_long_missing_nodes_may_run_their_guests(lost: Ctl, monkeypatch: pytest.MonkeyPatch) -> None:
    guests = {"100": {"node": "n2"}, "101": {"node": "n2"}, "102": {"node": "n1"}}
    monkeypatch.setattr(Client, "special", lambda *_: {"text": json.dumps({"ids": guests})})
    assert lost("fs", "mkdir", "-p", "ha/guests").status == 0
    assert lost("fs", "put", "ha/guests/100", stdin=b"patience: 20\nnode: 2\n").status == 0
    words = " ".join(lost("recover", "--dry-run").out.split())
    assert "If n2" in words and "VM 100 (HA) for up to 45 s" in words
    assert "and guest 101 without any time limit." in words and "If n3" not in words


def test_script_confirms_with_revision(lost: Ctl, node: ServedNode) -> None:
    """The command exits 2 without a revision, and 6 with a wrong one. The daemon receives the confirmed members and
    revision."""
    assert lost("recover").status == 2
    assert lost("recover", "--json").json["error"]["hint"] == "to confirm, add --yes 1"
    assert lost("recover", "--yes", "7").status == 6
    assert recovered(node) == []
    done = lost("recover", "--yes", "1", "--json").json
    assert (done["members"], done["remaining"]) == ([1], [])
    (call,) = recovered(node)
    assert call.startswith("recover [1] 1 ")


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


@pytest.mark.parametrize("typed, done", [("lab\n", True), ("yes\n", False), ("", False)])
def test_user_confirms_with_cluster_name(
    lost: Ctl, node: ServedNode, monkeypatch: pytest.MonkeyPatch, typed: str, done: bool
) -> None:
    """Any other input cancels the recovery."""
    monkeypatch.setattr(recover, "sys", _Sys(Terminal(typed)))
    answer = lost("recover")
    assert answer.status == (0 if done else 1)
    assert bool(recovered(node)) is done
    assert "The cluster has been recovered" in answer.out if done else "not confirmed" in answer.err


class _Sys:
    """The module `sys` with another standard input."""

    def __init__(self, stdin: Terminal) -> None:
        self.stdin, self.stderr = stdin, sys.stderr


def test_running_node_prevents_recovery(lost: Ctl, node: ServedNode) -> None:
    """A node that is still running may continue with others and must not be removed."""
    node.backend.lost_state = {"answers": True}
    answer = lost("recover", "--yes", "1")
    assert answer.status == 1
    assert "n2 and n3 still respond on the network" in answer.err
    assert recovered(node) == []


def test_uncommitted_writes_are_shown(lost: Ctl, node: ServedNode) -> None:
    """After a restart, the log may contain writes that have not been committed yet but will be."""
    recovery = node.backend.recovery

    async def restarted() -> Any:
        seen = await recovery()
        seen["copies"][0]["unsettled"] = 3
        return seen

    node.backend.recovery = restarted  # type: ignore[method-assign]
    assert ", 3 later writes not yet committed, " in " ".join(lost("recover", "--dry-run").out.split())


def test_this_nodes_history_is_kept(ctl: Ctl, node: ServedNode) -> None:
    """The text also explains how to choose the other history."""
    node.backend.alarm = True
    words = " ".join(ctl("recover", "--dry-run").out.split())
    assert "To keep the other one instead, run this command on one of those nodes" in words
    assert "remove" not in words


def test_remaining_steps_are_printed(lost: Ctl, node: ServedNode) -> None:
    """The command exits 1 if it could not remove all lost nodes, and names the command that removes them.

    `recover` cannot do so: it refuses to run once a majority is present.
    """
    node.backend.remaining = [{"what": "nodes", "text": "n2 could not be removed: busy"}]
    answer = lost("recover", "--yes", "1")
    assert answer.status == 1
    assert "pending  n2 could not be removed: busy\nTo complete the recovery, " in answer.out
    assert "clusterctl node remove NAME" in answer.out


@pytest.mark.parametrize("options", [("--dry-run",), ("--yes", "1")])
def test_a_node_that_gives_way_does_not_ask_to_switch_off_the_others(
    lost: Ctl, node: ServedNode, options: tuple[str, ...]
) -> None:
    node.backend.lost_state = {"answers": True}
    status = node.backend.status()
    status["nodes"][0]["gives_way"] = "disk_failed"
    node.backend.status = lambda: status
    answer = lost("recover", *options)
    assert answer.status == 1
    assert "repair the disk" in answer.err and "switch" not in answer.out + answer.err
