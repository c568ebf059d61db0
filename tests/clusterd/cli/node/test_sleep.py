"""Tests what `node sleep` and `node wake` ask and report about guests. The daemon and the guests are stand-ins."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from math import inf
from types import SimpleNamespace
from typing import Any

import pytest

from clusterd.admin.node import node_guests, sleep, wake
from clusterd.cli.main import main
from clusterd.client import Client, Failed
from clusterd.config.amend import Edit
from clusterd.config.change_plan import plan_change
from clusterd.config.sleep_plan import step_to_sleep
from clusterd.health.problems import NodeReport, restart_problems
from clusterd.paths import HA_GUESTS, sleep_path
from tests.clusterd.fake import CONFIG

Captured = pytest.CaptureFixture[str]
CHECK, HAS_WOKEN = sleep._check, wake._has_woken
STAYS = {"id": 100, "node": "n2", "action": "stays", "running": True}


@pytest.fixture
def client(serve: Any, monkeypatch: pytest.MonkeyPatch) -> Iterator[Client]:
    monkeypatch.setattr("clusterd.host.extensions.load_all", lambda _: {})
    monkeypatch.setattr(sleep, "_check", lambda *_: SimpleNamespace(boot="b1", cards=()))
    monkeypatch.setattr(wake, "_has_woken", lambda *_: True)
    monkeypatch.setattr(sleep, "_POWER_OFF", 0.0)
    monkeypatch.setattr(sleep.config_edit, "change_device_votes", lambda *_: None)
    with Client(serve().path) as connected:
        yield connected


def run(client: Client, *words: str) -> int:
    return main(["--socket", client.path, "node", *words])


@pytest.mark.parametrize("options", [(), ("--dry-run",)])
def test_a_guest_that_stays_on_is_named_with_its_own_way_out(
    client: Client, capsys: Captured, monkeypatch: pytest.MonkeyPatch, options: tuple[str, ...]
) -> None:
    monkeypatch.setattr(node_guests, "_list_guests", lambda *_: {100})
    assert run(client, "sleep", "n2", "--yes", *options) == 6
    assert "guest 100: migrate it" in capsys.readouterr().err


def test_it_asks_before_a_guest_loses_its_only_spare_node(
    client: Client, capsys: Captured, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(node_guests, "find_dependent", lambda *_: [100])
    assert run(client, "sleep", "n2") == 2
    assert "VM 100" in capsys.readouterr().err


def test_waking_fails_if_a_guest_cannot_return(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(node_guests, "bring_back", lambda *_, **__: [STAYS | {"error": Failed("no").as_dict()}])
    assert run(client, "wake", "n2") == 1


def test_no_guest_returns_while_another_command_puts_the_node_to_sleep(
    client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    seen = []

    def wake_meanwhile(*_: object) -> None:
        seen.append((run(client, "wake", "n2"), bool(client.files([sleep_path("n2")])["files"])))

    monkeypatch.setattr(sleep, "_give_up_votes", wake_meanwhile)
    monkeypatch.setattr(sleep, "_wait_until_off", lambda *_: None)
    assert (run(client, "sleep", "n2", "--yes"), seen) == (0, [(6, True)])


def change_nodes(monkeypatch: pytest.MonkeyPatch, changes: dict[str, dict[str, Any]]) -> None:
    """Let the daemon report other fields for these nodes. Later changes of `changes` take effect too."""
    nodes = Client.nodes
    monkeypatch.setattr(
        Client, "nodes", lambda self: {"nodes": [one | changes.get(one["name"], {}) for one in nodes(self)["nodes"]]}
    )


def test_it_asks_before_one_copy_is_left(client: Client, capsys: Captured, monkeypatch: pytest.MonkeyPatch) -> None:
    change_nodes(monkeypatch, {"n3": {"online": False}})
    assert run(client, "sleep", "n2") == 2
    assert "Only n1 will have a current copy" in capsys.readouterr().err


@pytest.fixture
def guests(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let guest 100 exist on n1, and guest 101 on n3."""
    monkeypatch.setattr(node_guests, "_read_owners", lambda _: {100: "n1", 101: "n3"})


def protect(client: Client, vmid: int) -> None:
    client.mkdir(HA_GUESTS, parents=True)
    client.put(f"{HA_GUESTS}/{vmid}", b"patience: 10\nnode: 0\n")


@pytest.mark.usefixtures("guests")
@pytest.mark.parametrize("option", ["--yes", "--dry-run"])
def test_it_refuses_to_leave_protected_guests_too_few_votes(client: Client, capsys: Captured, option: str) -> None:
    protect(client, 100)
    protect(client, 101)
    assert run(client, "sleep", "n2", option) == 6
    printed = " ".join(capsys.readouterr().err.split())
    assert "ha remove 100" in printed and "ha remove 101" in printed
    assert not client.files([sleep_path("n2")])["files"]


@pytest.mark.usefixtures("guests")
def test_the_refusal_names_a_sleeping_node_that_must_unprotect_its_guest(
    client: Client, capsys: Captured, monkeypatch: pytest.MonkeyPatch
) -> None:
    protect(client, 101)
    change_nodes(monkeypatch, {"n3": {"online": False, "votes": 0, "mode": "sleeping"}})
    assert run(client, "sleep", "n2", "--yes") == 6
    assert "node wake n3" in capsys.readouterr().err


@pytest.mark.usefixtures("guests")
def test_a_mark_that_unprotect_cannot_remove_prevents_no_sleep(client: Client) -> None:
    """It has no guest, or is empty. Either way it protects nothing."""
    protect(client, 102)
    client.put(f"{HA_GUESTS}/101", b"")
    assert run(client, "sleep", "n2", "--dry-run") == 0


@pytest.mark.usefixtures("guests")
def test_a_node_keeps_its_vote_if_a_guest_is_protected_after_the_first_check(
    client: Client, capsys: Captured, monkeypatch: pytest.MonkeyPatch
) -> None:
    given_up = []
    monkeypatch.setattr(node_guests, "move_away", lambda *_, **__: protect(client, 100) or [])
    monkeypatch.setattr(sleep, "_give_up_votes", lambda *_: given_up.append(True))
    assert (run(client, "sleep", "n2", "--yes"), given_up) == (6, [])
    assert "node wake n2" in capsys.readouterr().err


def test_it_waits_for_another_node_to_fall_asleep_and_asks_then(
    client: Client, capsys: Captured, monkeypatch: pytest.MonkeyPatch
) -> None:
    changes: dict[str, dict[str, Any]] = {}
    looks = iter([lambda: True, lambda: changes.update(n3={"online": False})])
    change_nodes(monkeypatch, changes)
    monkeypatch.setattr(sleep, "_POWER_OFF", 10.0)
    monkeypatch.setattr(sleep, "others_under_way", lambda *_: next(looks)())
    assert run(client, "sleep", "n2") == 2
    assert "Only n1 will have a current copy" in capsys.readouterr().err


def test_a_node_that_stays_on_is_not_reported_as_asleep(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    changes: dict[str, dict[str, Any]] = {}
    change_nodes(monkeypatch, changes)
    monkeypatch.setattr(sleep, "_give_up_votes", lambda *_: changes.update(n2={"votes": 0}))
    assert run(client, "sleep", "n2", "--yes") == 5


def test_no_guest_returns_before_the_vote(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(wake, "_has_woken", lambda *_: False)
    assert run(client, "wake", "n2", "--timeout", "0.01") == 5


class InterruptedSleep:
    """The configuration after `node sleep n2` was interrupted. Its change is pending for the first `looks`."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, looks: float) -> None:
        self.looks = looks
        self.asleep = plan_change(CONFIG.encode(), 1, partial(step_to_sleep, node=2, boot="b1", macs=())).after
        self.text = self.asleep
        monkeypatch.setattr(Client, "config_text", lambda _: self.read())
        monkeypatch.setattr(sleep.config_edit, "change_config", lambda _, edit: self.change(edit))
        monkeypatch.setattr(wake.WakeFacts, "decode", lambda _: SimpleNamespace(boot="b1"))
        monkeypatch.setattr(wake, "_has_woken", HAS_WOKEN)
        monkeypatch.setattr(wake, "INTERVAL", 0.001)

    def read(self) -> dict[str, Any]:
        self.looks -= 1
        return {"text": CONFIG, "pending": True} if self.looks >= 0 else {"text": self.text.decode()}

    def change(self, edit: Edit) -> None:
        """Make a change. If it calls the sleep off, the node takes its vote back."""
        if b"sleep_boot" not in plan_change(self.text, 2, edit).after:
            self.text = CONFIG.encode()


def test_waking_calls_off_a_sleep_that_is_only_proposed(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    config = InterruptedSleep(monkeypatch, looks=10)
    assert run(client, "wake", "n2") == 0
    assert config.text != config.asleep


def test_a_node_is_not_reported_as_awake_while_a_change_is_pending(
    client: Client, capsys: Captured, monkeypatch: pytest.MonkeyPatch
) -> None:
    InterruptedSleep(monkeypatch, looks=inf)
    assert run(client, "wake", "n2", "--timeout", "0.01") == 5
    assert "n2 may still" in capsys.readouterr().err


def test_an_option_that_was_switched_off_prevents_sleep_until_all_have_restarted(
    client: Client, capsys: Captured, monkeypatch: pytest.MonkeyPatch
) -> None:
    pending = {3: NodeReport(restart=("quorum.last_man_standing: 1 -> 0",))}
    status = client.status() | {"problems": restart_problems(pending, lambda node: f"n{node}")}
    monkeypatch.setattr(Client, "status", lambda _: status)
    monkeypatch.setattr(sleep, "_check", CHECK)
    monkeypatch.setattr(wake, "SETTLING", 0.0)
    assert run(client, "sleep", "n2", "--dry-run") == 6
    assert "n3 must restart" in capsys.readouterr().err
