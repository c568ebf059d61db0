"""Tests of commands that change corosync.conf. tests/live/node/test_config_commands.py runs them on real clusters."""

from __future__ import annotations

import json
from typing import Any

import pytest

from clusterd.host.interfaces import ADDRESSES
from tests.clusterd.cli.conftest import Ctl
from tests.clusterd.conftest import ServedNode
from tests.clusterd.fake import CONFIG


@pytest.fixture
def on_trial(node: ServedNode, monkeypatch: pytest.MonkeyPatch) -> ServedNode:
    """A node on which each change must be confirmed within ten minutes."""
    configure = node.backend.configure

    async def tried(text: bytes, version: int, dry_run: bool) -> Any:
        return {**await configure(text, version, dry_run), "confirm_s": None if dry_run else 600.0}

    monkeypatch.setattr(node.backend, "configure", tried)
    return node


def test_change_is_logged_before_waiting(ctl: Ctl, on_trial: ServedNode, monkeypatch: pytest.MonkeyPatch) -> None:
    """The change is in the cluster log even if Ctrl-C interrupts the wait, because it may remain active."""

    def interrupted(*_: object) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr("clusterd.client.Client.config_confirmed", interrupted)
    assert ctl("set", "totem.token", "900").status == 130
    assert "changed the configuration" in on_trial.backend.entries[-1]["text"]


def test_waits_for_long_confirmation_window(ctl: Ctl, on_trial: ServedNode, monkeypatch: pytest.MonkeyPatch) -> None:
    """With `totem { confirm: 600 }`, the outcome arrives only after the window has ended."""
    asked: list[float] = []

    def confirmed(_: object, timeout: float) -> Any:
        asked.append(timeout)
        return {"config_version": 2, "confirmed": True, "reasons": []}

    monkeypatch.setattr("clusterd.client.Client.config_confirmed", confirmed)
    assert ctl("set", "totem.token", "900").status == 0
    assert asked[0] > 630


def test_diff_shows_only_changes(ctl: Ctl, node: ServedNode) -> None:
    """The diff has one line of context and omits the version, which always changes."""
    shown = ctl("node", "set", "n2", "--address", "10.0.0.2", "--json").json["diff"]
    assert shown == [
        "     name: n2",
        "-    ring0_addr: 127.77.0.2",
        "+    ring0_addr: 10.0.0.2",
        "     ring1_addr: 127.77.1.2",
    ]
    run = ctl("node", "set", "n2", "--address", "10.0.0.2", "--link", "5")
    assert (run.status, "link 5 does not exist" in run.err) == (2, True)


def test_repeated_change_does_nothing(ctl: Ctl, node: ServedNode) -> None:
    """Repeating a change creates no new version and needs no agreement among the nodes."""
    node.backend.config = CONFIG.replace("config_version: 1", "config_version: 1\n  token: 900")
    before = node.backend.config
    run = ctl("set", "totem.token", "900")
    assert (run.status, node.backend.config) == (0, before)
    assert "already set; nothing was changed" in run.out
    assert ctl("node", "set", "n2", "--votes", "1", "--json").json["changed"] == [] and node.backend.config == before


def test_dry_run_of_several_votes_checks_first_step(
    ctl: Ctl, node: ServedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A dry run checks only the first of several steps, because the later ones would be refused until it is active."""
    tried: list[str] = []
    configure = node.backend.configure

    async def seen(text: bytes, version: int, dry_run: bool) -> Any:
        tried.append(text.decode())
        return await configure(text, version, dry_run)

    monkeypatch.setattr(node.backend, "configure", seen)
    run = ctl("node", "set", "n1", "--votes", "4", "--dry-run")
    assert (run.status, len(tried), "quorum_votes: 2" in tried[0]) == (0, 1, True)
    assert "one vote at a time, until n1 has 4" in run.out


def test_ambiguous_address_must_be_given(ctl: Ctl, node: ServedNode) -> None:
    """Addresses on the command line take precedence; the others are detected."""
    node.backend.values[ADDRESSES] = json.dumps([["eth1", "10.2.0.1", 24], ["eth2", "10.2.0.9", 24]]).encode()
    words = ["link", "add", "2", "n2=10.2.0.2", "n3=10.2.0.3", "--network", "10.2.0.0/24"]
    run = ctl(*words)
    assert (run.status, "add n1=ADDRESS" in run.err) == (2, True)
    assert ctl(*words, "n1=10.2.0.9").status == 0
    assert "ring2_addr: 10.2.0.9" in node.backend.config


def test_offline_node_keeps_a_known_address(ctl: Ctl, node: ServedNode) -> None:
    """An offline node must keep at least one address by which it and the others find each other."""
    node.backend.members = [1, 2]
    assert ctl("link", "remove", "1").status == 0
    before = node.backend.config
    words = ["link", "set", "0", "n1=10.7.0.1", "n2=10.7.0.2"]
    for further in (["n3=10.7.0.3"], ["--port", "5500"]):
        run = ctl(*words, *further)
        assert (run.status, "offline nodes could not reconnect" in run.err, node.backend.config) == (6, True, before)
    assert ctl(*words).status == 0
    node.backend.quorate = False
    assert ctl("link", "set", "0", "n1=10.8.0.1", "n2=10.8.0.2", "n3=10.8.0.3").status == 4


def test_both_ways_to_rename_a_node_have_the_same_result(ctl: Ctl) -> None:
    first = ctl("node", "rename", "n2", "db2", "--dry-run", "--json").json
    second = ctl("rename", "--node", "n2", "db2", "--dry-run", "--json").json
    assert first == second and first["diff"]


@pytest.mark.parametrize("options", ["", "--link 1", "--votes 2 --link 1", "--votes 2 --address 10.0.0.2"])
def test_node_set_makes_exactly_one_change(ctl: Ctl, node: ServedNode, options: str) -> None:
    assert (ctl("node", "set", "n2", *options.split()).status, node.backend.config) == (2, CONFIG)
