"""Tests what `shutdown` asks and reports. The daemon is a stand-in."""

from __future__ import annotations

import json
from typing import Any

import pytest

from clusterd.cli.main import main
from clusterd.client import Client
from tests.clusterd.conftest import ServedNode


@pytest.fixture
def node(serve: Any, monkeypatch: pytest.MonkeyPatch) -> ServedNode:
    monkeypatch.setattr(Client, "values", lambda *_: {"values": [{"node": name} for name in ("n1", "n2", "n3")]})
    return serve()


def run(node: ServedNode, *words: str) -> int:
    return main(["--socket", node.path, "shutdown", *words])


def test_a_program_without_a_terminal_is_not_asked(node: ServedNode) -> None:
    assert (run(node, "--timeout", "60"), node.backend.shutdown.within) == (0, 60)


def test_a_user_at_a_terminal_is_asked(node: ServedNode, monkeypatch: pytest.MonkeyPatch) -> None:
    for module in ("steps", "cluster.shutdown"):
        monkeypatch.setattr(f"clusterd.cli.{module}.is_interactive", lambda: True)
    monkeypatch.setattr("clusterd.cli.steps.ask", lambda _: "no")
    assert (run(node), node.backend.shutdown.within) == (1, None)


def test_a_dry_run_stops_nothing(node: ServedNode) -> None:
    assert (run(node, "--dry-run"), node.backend.shutdown.within) == (0, None)


def test_a_member_that_takes_no_part_is_named(node: ServedNode, capsys: pytest.CaptureFixture[str]) -> None:
    node.backend.shutdown.stages[1] = "running"
    assert run(node, "--json") == 1
    output, errors = capsys.readouterr()
    assert [one["off"] for one in json.loads(output)["nodes"]] == [True, False, True] and "on: n2;" in errors


def test_a_host_that_cannot_power_off_is_named(
    node: ServedNode, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Client, "values", lambda *_: {"values": [{"node": "n1"}, {"node": "n2"}]})
    assert run(node) == 1
    assert "n3 stops only clusterd" in capsys.readouterr().out


@pytest.mark.parametrize(("votes", "status"), [(0, 0), (1, 1)])
def test_an_unreached_node_counts_as_off_only_if_it_has_fallen_asleep(
    node: ServedNode, monkeypatch: pytest.MonkeyPatch, votes: int, status: int
) -> None:
    """After an interrupted `node sleep`, a node has that mode, but is running."""
    answer = node.backend.status()
    answer["nodes"][1] |= {"online": False, "mode": "sleeping", "votes": votes}
    monkeypatch.setattr(Client, "status", lambda _: answer)
    node.backend.shutdown.stages[1] = "running"
    assert run(node) == status
