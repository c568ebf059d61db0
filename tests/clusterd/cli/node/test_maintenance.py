"""Tests `node maintenance` on a node without a package for guests."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any

import pytest

from clusterd.cli.main import main
from clusterd.client import Client
from clusterd.paths import maintenance_path
from tests.clusterd.fake import FakeBackend


@pytest.fixture
def client(serve: Any, monkeypatch: pytest.MonkeyPatch) -> Iterator[Client]:
    monkeypatch.setattr("clusterd.host.extensions.load_all", lambda _: {})
    with Client(serve().path) as connected:
        yield connected


def run(client: Client, *words: str) -> int:
    return main(["--socket", client.path, "node", "maintenance", "n1", *words])


def is_on(client: Client) -> bool:
    return bool(client.files([maintenance_path("n1")])["files"])


def test_the_state_changes_once(client: Client, capsys: pytest.CaptureFixture[str]) -> None:
    for word, changes in (("on", 1), ("on", 0), ("off", 1), ("off", 0)):
        assert run(client, word, "--json") == 0
        assert (is_on(client), len(json.loads(capsys.readouterr().out)["changed"])) == (word == "on", changes)


def test_a_dry_run_changes_nothing(client: Client) -> None:
    assert (run(client, "on", "--dry-run"), is_on(client)) == (0, False)


def test_a_guest_that_nobody_can_move_is_named(
    client: Client, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    listed = json.dumps({"ids": {"100": {"node": "n1", "type": "lxc"}, "101": {"node": "n2", "type": "qemu"}}})
    monkeypatch.setattr(FakeBackend, "special", lambda _, name: {"name": name, "text": listed})
    assert (run(client, "on"), is_on(client)) == (1, True)
    assert "guest 100" in capsys.readouterr().err


def test_two_commands_do_not_work_on_one_node_at_once(client: Client) -> None:
    with client.lease("clusterd-maintenance-1"):
        assert (run(client, "on"), is_on(client)) == (6, False)
