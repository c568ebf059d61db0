"""Tests what the fencer does with the HA guests of its node."""

from __future__ import annotations

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import pytest

from clusterd.client import NoDaemon
from guests.fencing import fencer
from guests.service.lifecycle import power
from tests.guests.service.rack import Rack, raising


def lower_quorum(rack: Rack) -> None:
    rack.cut(rack.n1)
    rack.n1.daemon.expected = 1


def add_votes(rack: Rack, votes: int) -> None:
    """Configure an arbiter that does not vote."""
    read_status = rack.n1.daemon.read_status
    rack.n1.daemon.read_status = lambda: read_status() | {"qdevice": {"votes": votes}}


@pytest.mark.parametrize(
    "lose_majority",
    [
        pytest.param(lambda rack: rack.cut(rack.n1), id="cut off"),
        pytest.param(lower_quorum, id="quorate with one of three votes"),
        pytest.param(lambda rack: rack.n1.daemon.flags.append("Forced"), id="local mode"),
        pytest.param(lambda rack: setattr(rack.n1.daemon, "expected", 6), id="all votes but no quorum"),
        pytest.param(lambda rack: setattr(rack.n1.daemon, "read_quorum", raising(NoDaemon(""))), id="no daemon"),
    ],
)
def test_a_guest_runs_on_without_a_majority_and_is_killed_after_its_patience(
    rack: Rack, lose_majority: Callable[[Rack], None]
) -> None:
    rack.start_ha_guest(grace_period=3)
    rack.wait(5)
    lose_majority(rack)
    seen = [rack.n1.condition()]
    for seconds in (0.5, 2, 1):
        rack.wait(seconds)
        seen.append(rack.n1.condition())
    assert seen == ["running", "running", "running", "killed"]


def test_a_guest_continues_if_the_majority_returns_in_time(rack: Rack) -> None:
    rack.start_ha_guest(grace_period=3)
    rack.cut(rack.n1)
    rack.wait(2)
    rack.cut(rack.n3)
    rack.wait(5)
    assert rack.n1.condition() == "running"


def test_a_kill_is_logged_once(rack: Rack) -> None:
    rack.start_ha_guest(grace_period=2)
    rack.n1.qemus["100"].hangs = True
    rack.logged.clear()
    for change, seconds in ((lambda: rack.cut(rack.n1), 1), (rack.heal, 1), (lambda: rack.cut(rack.n1), 3)):
        change()
        rack.wait(seconds)
    assert [line.split(": ")[1] for line in rack.logged] == ["fenced (killed)"]


def test_each_guest_has_its_own_patience_and_others_are_left_alone(rack: Rack) -> None:
    rack.start_ha_guest(grace_period=1)
    rack.set_mark(10, node=0, vmid=101)
    for vmid in (101, 102):
        rack.add_guest(vmid=vmid)
        rack.n1.call(power.start, vmid=vmid)
    rack.cut(rack.n1)
    rack.wait(2)
    assert [rack.n1.condition(vmid) for vmid in (100, 101, 102)] == ["killed", "running", "running"]
    rack.wait(10)
    assert [rack.n1.condition(vmid) for vmid in (101, 102)] == ["killed", "running"]


def test_the_time_for_which_an_answer_is_delayed_counts_as_silence(rack: Rack) -> None:
    """The majority that it reports may be as old as the question."""
    rack.start_ha_guest(grace_period=3)

    def delay() -> None:
        rack.clock.now += 2

    rack.n1.daemon.hooks["quorum"] = delay
    rack.wait(0.5)
    rack.cut(rack.n1)
    rack.wait(1.5)
    assert rack.n1.condition() == "killed"


@pytest.mark.parametrize(("new_ring", "seconds"), [(True, 0.5), (False, 6)])
def test_the_guard_notices_that_more_votes_are_configured(rack: Rack, new_ring: bool, seconds: float) -> None:
    rack.start_ha_guest(grace_period=1)
    add_votes(rack, 3)
    if new_ring:
        rack.heal()
    rack.wait(seconds + 1)
    assert rack.n1.condition() == "killed"


def test_the_guard_notices_at_once_that_a_node_has_given_up_its_vote(rack: Rack) -> None:
    """The ring stays the same until that node powers off."""
    rack.start_ha_guest(grace_period=1)
    daemon = rack.n1.daemon
    status, verdict = daemon.read_status(), daemon.read_quorum() | {"votes": {"total": 1}}
    daemon.read_status, daemon.read_quorum = lambda: status | {"nodes": status["nodes"][:1]}, lambda: verdict
    rack.wait(2)
    assert rack.n1.condition() == "running"


def test_a_guard_is_not_replaced_without_a_majority(rack: Rack, monkeypatch: pytest.MonkeyPatch) -> None:
    """The new one would count the patience from its own start."""
    rack.start_ha_guest()
    old = rack.n1.host.running(100).process
    rack.cut(rack.n1)
    notifier = SimpleNamespace(become_main=raising(AssertionError("it was replaced")))
    monkeypatch.setattr(fencer, "Client", lambda *_, **__: rack.n1.blocking_client())
    monkeypatch.setattr(fencer, "Notifier", lambda: notifier)
    monkeypatch.setattr(fencer, "read_stat", lambda _: old)
    monkeypatch.setattr("time.sleep", lambda seconds: setattr(rack.clock, "now", rack.clock.now + seconds))
    with pytest.raises(SystemExit, match="not replaced"):
        fencer.run_fencer("socket", SimpleNamespace(in_lab=True), rack.log, replaces=old.pid)


def test_the_guard_does_not_ask_for_the_whole_status_each_time(rack: Rack) -> None:
    """A busy daemon might not answer in time, which would use up the guests' patience."""
    rack.start_ha_guest()
    rack.n1.daemon.hooks["status"] = lambda: None
    rack.wait(1)
    assert "status" in rack.n1.daemon.hooks


def test_systemd_gets_no_sign_of_life_while_a_killed_guest_has_not_ended(
    rack: Rack, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It then starts the fence unit, which reboots the host if necessary."""
    rack.start_ha_guest(grace_period=1)
    qemu, calls, rounds = rack.n1.qemus["100"], [], []
    qemu.hangs = True
    rack.cut(rack.n1)

    def sleep(_: float) -> None:
        rounds.append(" ".join(calls))
        calls.clear()
        rack.clock.now += 1
        if len(rounds) == 3:
            qemu.state = ""
        elif len(rounds) == 4:
            raise SystemExit

    def note(name: str) -> Any:
        return lambda *_: calls.append(name)

    monkeypatch.setattr(fencer, "Client", lambda *_, **__: rack.n1.blocking_client())
    monkeypatch.setattr(fencer, "Notifier", lambda: SimpleNamespace(ready=note("ready"), alive=note("alive")))
    monkeypatch.setattr(
        fencer, "realtime", SimpleNamespace(schedule_realtime=note("realtime"), lock_memory=note("lock"))
    )
    monkeypatch.setattr("time.sleep", sleep)
    with pytest.raises(SystemExit):
        fencer.run_fencer("socket", rack.n1.paths, rack.log)
    assert rounds == ["realtime lock ready alive", "", "", "alive"]


@pytest.mark.parametrize("state", ["S", "T"], ids=["continues", "stops"])
def test_a_qemu_that_signals_itself_neither_escapes_nor_fills_the_log(rack: Rack, state: str) -> None:
    rack.start_ha_guest(grace_period=2)
    qemu = rack.n1.qemus["100"]
    rack.logged.clear()
    rack.cut(rack.n1)
    for _ in range(10):
        qemu.state = qemu.state and state
        rack.wait(0.3)
    assert (qemu.condition, len(rack.logged)) == ("killed", 1)
