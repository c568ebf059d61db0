"""Tests how the services relax their fencers for planned restarts and HA pauses, and arm them again."""

from __future__ import annotations

import asyncio
from contextlib import nullcontext
from typing import Any

import pytest

from clusterd.client import Conflict, Failed, NoDaemon, NoQuorum, OutcomeUnknown
from clusterd.paths import HA_PAUSE
from guests.admin import evacuation, ha_pause, planned_restart
from guests.admin.planned_restart import check_other_guests
from guests.admin.session import Session
from guests.config.guest_file import read_keys
from guests.config.ha_pause import HaPause
from guests.config.ha_settings import HaSettings, ha_settings_path, parse_ha_settings
from guests.core.planned_work import RESTART, SETTLE
from guests.core.timing import MARGIN
from guests.fencing.fencer import boot_time
from guests.service import reattach
from guests.service.ha import add_remove, failover, planned_work
from guests.service.lifecycle import boot_list, power
from tests.guests.service.rack import Node, Rack, raising

USUAL = 10 + MARGIN


@pytest.fixture(autouse=True)
def slower_guards(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tests.guests.service.rack.FENCER_INTERVAL", 1.0)


def supervise(*nodes: Node) -> None:
    for node in nodes:
        boot_list.write_boot_list(node.paths, [])
        node.supervise()


def update_fencer(node: Node, restart: bool = False) -> Any:
    return node.run(planned_work.update_fencer(node.host, node.user, restart))


def plan_restart(rack: Rack) -> None:
    """Plan a restart of n1 without a supervisor, so that a test can disturb the mark's write."""
    rack.n1.host.set_planned(rack.n1.host.planned.with_restart(1, boot_time()))
    rack.n1.run(planned_work.change_mark(rack.n1.host, 100))


def begin_pause(rack: Rack, seconds: int) -> None:
    rack.put(HA_PAUSE, HaPause(seconds, 0).text)
    assert update_fencer(rack.n1) == {"pending": []}


def command(rack: Rack, workflow: Any, *arguments: int) -> Any:
    """Run `ha pause` or `ha resume` on n3."""
    session = Session(rack.n3.daemon, evacuation._Steps())
    session._exchange = rack.n3.host.exchange
    return rack.n3.run(workflow(session, *arguments))


def keep_busy(rack: Rack) -> None:
    async def work() -> None:
        async with rack.n1.host.occupy(100, "it is moving"):
            await asyncio.Event().wait()

    rack.n1.spawn(work())


def condition_when_cut_off(rack: Rack, seconds: float = 10 + 2) -> str:
    """By default, wait until an armed guard has killed a guest with the usual patience."""
    rack.cut(rack.n1)
    rack.wait(seconds)
    return rack.n1.condition()


def test_a_guest_runs_without_its_daemon_for_a_fixed_time(rack: Rack) -> None:
    rack.start_ha_guest()
    plan_restart(rack)
    rack.n1.daemon.read_quorum = raising(NoDaemon(""))
    seen = []
    for seconds in (RESTART - 2, 4, 10):
        rack.wait(seconds)
        seen.append(rack.n1.condition())
    assert seen == ["running", "running", "killed"]


def test_the_previous_version_reads_a_mark_as_a_longer_patience(rack: Rack) -> None:
    """Its pending takeovers fail, because the guest's file has a new revision."""
    rack.start_ha_guest()
    before = rack.file().revision
    plan_restart(rack)
    assert int(read_keys(rack.cluster.tree[ha_settings_path(100)].text)["patience"]) > 10 + RESTART
    assert rack.mark().grace_period == 10 and rack.file().revision != before


@pytest.mark.parametrize("text", ["patience: 9\nnode: 1\nrelaxed: 9", "patience: 9\nnode: 1\nrelaxed: -1"])
def test_an_invalid_mark_allows_no_restart(text: str) -> None:
    assert parse_ha_settings(text) is None


@pytest.mark.parametrize(("step", "error"), [("commit", NoQuorum("")), ("committed", OutcomeUnknown(""))])
def test_the_guard_relaxes_only_after_the_mark_was_acknowledged(rack: Rack, step: str, error: Exception) -> None:
    rack.start_ha_guest()
    rack.n1.daemon.hooks[step] = raising(error)
    with pytest.raises(type(error)):
        plan_restart(rack)
    assert condition_when_cut_off(rack) == "killed"


def test_a_mark_that_only_a_minority_has_relaxes_no_guard(rack: Rack) -> None:
    rack.start_ha_guest()
    rack.n1.daemon.expected = 1
    rack.n1.daemon.hooks["commit"] = lambda: rack.cut(rack.n1)
    with pytest.raises(NoQuorum):
        plan_restart(rack)
    rack.wait(10 + 2)
    assert rack.n1.condition() == "killed"


def test_the_guard_is_armed_again_soon_after_the_new_daemon_has_a_majority(rack: Rack) -> None:
    rack.start_ha_guest()
    plan_restart(rack)
    rack.n1.daemon.pid += 1
    rack.n1.restart_service()
    rack.n1.run(reattach.adopt(rack.n1.host))
    supervise(rack.n1)
    rack.wait(SETTLE - 1)
    assert rack.mark().relaxed
    rack.wait(2)
    assert rack.mark() == HaSettings(10, 1) and condition_when_cut_off(rack) == "killed"


def test_a_takeover_waits_for_the_mark_and_names_a_way_out(rack: Rack) -> None:
    rack.start_ha_guest()
    plan_restart(rack)
    assert condition_when_cut_off(rack, USUAL + 1) == "running"
    rack.n2.run(failover.fail_over(rack.n2.host, 100))
    with pytest.raises(Conflict, match="n1 may still be running") as refusal:
        rack.n2.call(failover.recover, "n1", None)
    assert rack.owner() == "n1" and f"fs rm {ha_settings_path(100)}" in refusal.value.hint
    del rack.cluster.tree[ha_settings_path(100)]
    assert not rack.n2.call(failover.recover, "n1", None)["fenced"]


def test_a_takeover_does_not_rely_on_a_read_from_before_the_absence(rack: Rack) -> None:
    rack.start_ha_guest()

    def stall() -> None:
        rack.cut(rack.n1)
        rack.n2.host.absences.on_verdict(boot_time(), rack.n2.daemon.ring, [2, 3], True)
        rack.clock.now += USUAL + 1

    rack.n2.daemon.hooks["status"] = stall
    rack.n2.run(failover.fail_over(rack.n2.host, 100))
    assert rack.owner() == "n1"


def test_a_takeover_sees_a_mark_that_its_node_has_not_received_yet(rack: Rack) -> None:
    rack.start_ha_guest()
    unmarked = dict(rack.cluster.tree)
    plan_restart(rack)
    assert condition_when_cut_off(rack, USUAL + 1) == "running"
    rack.n2.daemon.own_tree = unmarked
    with pytest.raises(Conflict, match="n1 may still be running"):
        rack.n2.call(failover.recover, "n1", None)


def test_a_new_patience_removes_the_mark_only_with_an_armed_guard(rack: Rack) -> None:
    rack.start_ha_guest()
    plan_restart(rack)
    rack.n1.call(add_remove.add_to_ha, 20, False)
    assert rack.mark() == HaSettings(20, 1) and condition_when_cut_off(rack, 20 + 2) == "killed"


def test_a_mark_that_was_removed_by_hand_arms_the_guard_until_it_is_back(rack: Rack) -> None:
    rack.start_ha_guest()
    plan_restart(rack)
    rack.set_mark(10, node=1)
    rack.n1.daemon.hooks["commit"] = raising(NoQuorum(""))
    with pytest.raises(NoQuorum):
        rack.n1.run(planned_work.change_mark(rack.n1.host, 100))
    assert condition_when_cut_off(rack) == "killed"


def test_a_command_waits_for_the_write_of_a_mark(rack: Rack) -> None:
    rack.start_ha_guest()
    resets = []
    rack.n1.daemon.hooks["catch up"] = lambda: resets.append(
        rack.n1.spawn(power.reset(rack.n1.host, rack.n1.user, 100))
    )
    plan_restart(rack)
    rack.wait(0.1)
    assert resets[0].result() == {"changed": True}


def test_a_busy_guest_is_reported(rack: Rack) -> None:
    rack.start_ha_guest()
    supervise(rack.n1)

    async def update_meanwhile() -> Any:
        async with rack.n1.host.occupy(100, "it is moving"):
            return await planned_work.update_fencer(rack.n1.host, rack.n1.user, True)

    assert rack.n1.run(update_meanwhile()) == {"pending": [100]}


def test_the_daemon_is_not_restarted_while_a_guest_lacks_its_mark(rack: Rack, monkeypatch: pytest.MonkeyPatch) -> None:
    rack.start_ha_guest()
    keep_busy(rack)
    monkeypatch.setattr(planned_restart, "AsyncClient", lambda *_, **__: nullcontext(rack.n1.daemon))
    monkeypatch.setattr(planned_restart, "open_exchange", lambda _: nullcontext(rack.n1.host.exchange))
    with pytest.raises(Conflict, match="busy with VM 100"):
        rack.n1.run(planned_restart._relax_fencer(""))


def test_maintenance_on_and_off_return_when_the_guard_has_followed(rack: Rack) -> None:
    rack.start_ha_guest()
    supervise(rack.n1)
    command(rack, ha_pause.pause_ha, 600)
    assert rack.n1.host.running(100).relaxed_until > boot_time()
    command(rack, ha_pause.resume_ha)
    assert rack.mark() == HaSettings(10, 1)


def test_maintenance_fails_if_a_guest_would_still_be_fenced(rack: Rack) -> None:
    rack.start_ha_guest()
    keep_busy(rack)
    with pytest.raises(Failed, match=r"n1: .*busy with VM 100"):
        command(rack, ha_pause.pause_ha, 600)


def test_no_restart_is_confirmed_if_the_guard_may_be_an_old_one(rack: Rack) -> None:
    rack.start_ha_guest()
    rack.n1.hooks["replace guard"] = raising(Failed("no majority"))
    with pytest.raises(Failed, match="no majority"):
        update_fencer(rack.n1, restart=True)


@pytest.mark.parametrize(("job", "condition"), [("restart", "running"), ("stop", "killed")])
def test_a_restart_by_systemd_is_planned_but_a_stop_is_not(rack: Rack, job: str, condition: str) -> None:
    rack.start_ha_guest()
    supervise(rack.n1)
    rack.n1.jobs = f"12 clusterd.service {job} waiting\n"
    rack.n1.run(planned_work.plan_restart_of_systemd(rack.n1.host))
    assert condition_when_cut_off(rack) == condition


def test_a_window_ends_by_itself_although_the_service_restarts(rack: Rack) -> None:
    rack.start_ha_guest()
    supervise(rack.n1)
    begin_pause(rack, 20)
    rack.wait(10)
    rack.n1.restart_service()
    rack.n1.run(reattach.adopt(rack.n1.host))
    supervise(rack.n1)
    rack.wait(9)
    assert rack.mark().relaxed and HA_PAUSE in rack.cluster.tree
    rack.wait(2)
    assert rack.mark() == HaSettings(10, 1) and HA_PAUSE not in rack.cluster.tree


def test_a_window_counts_from_before_it_was_read(rack: Rack) -> None:
    rack.put(HA_PAUSE, HaPause(20, 0).text)
    rack.n1.daemon.hooks["status"] = lambda: setattr(rack.clock, "now", rack.clock.now + 21)
    rack.n1.run(planned_work.read_plans(rack.n1.host))
    assert rack.n1.host.planned.is_overdue(boot_time())


def test_a_shorter_window_replaces_a_longer_one(rack: Rack) -> None:
    rack.start_ha_guest()
    supervise(rack.n1)
    begin_pause(rack, 600)
    begin_pause(rack, 5)
    assert condition_when_cut_off(rack, 5 + 10 + 2) == "killed"


def test_a_guest_that_crashes_during_maintenance_is_restarted_afterwards(rack: Rack) -> None:
    rack.start_ha_guest()
    supervise(rack.n1)
    begin_pause(rack, 10)
    rack.n1.qemus["100"].send(9)
    rack.wait(8)
    assert rack.launches == [100]
    rack.wait(4)
    assert rack.launches == [100, 100]


def check_while_n3_sleeps(rack: Rack, node: Node, may_fail: list[int]) -> None:
    status = node.daemon.read_status() | {"may_fail": {"nodes": may_fail}}
    status["nodes"][2] |= {"online": False, "votes": 0, "mode": "sleeping"}
    node.run(check_other_guests(node.daemon, status))


def test_no_restart_takes_the_majority_from_another_nodes_guest_while_a_node_sleeps(rack: Rack) -> None:
    rack.start_ha_guest()
    with pytest.raises(Conflict, match="VM 100") as refusal:
        check_while_n3_sleeps(rack, rack.n2, may_fail=[])
    assert "node wake n3" in refusal.value.hint


@pytest.mark.parametrize("reason", ["own guest", "may fail", "maintenance"])
def test_a_sleeping_node_prevents_no_harmless_restart(rack: Rack, reason: str) -> None:
    rack.start_ha_guest()
    if reason == "maintenance":
        supervise(rack.n1)
        begin_pause(rack, 60)
    check_while_n3_sleeps(rack, rack.n1 if reason == "own guest" else rack.n2, [1, 2] * (reason == "may fail"))


def test_a_protected_guest_that_is_off_because_its_host_shuts_down_is_no_problem(rack: Rack) -> None:
    rack.start_ha_guest()
    supervise(rack.n1)
    rack.n1.jobs = "7 clusterd-guests.service stop waiting"
    rack.n1.hooks["launch"] = raising(Failed("systemctl start failed"))
    rack.n1.run(rack.n1.host.instances[100].quit())
    rack.wait(0.5)
    assert not [line for line in rack.logged if "start failed" in line]
