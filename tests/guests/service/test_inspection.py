"""Tests that HA settings, replication and affinity rules are checked again and again, and obeyed."""

from __future__ import annotations

import asyncio
from pathlib import Path
from types import SimpleNamespace

import pytest

from clusterd.client import Conflict, Failed
from clusterd.paths import rule_path
from guests.config.affinity import Rule
from guests.config.guest_file import guest_path
from guests.core import duties
from guests.qemu import quiescing
from guests.service import inspection
from guests.service.lifecycle import power
from guests.service.storage.disk_copy import frozen
from tests.guests.service.rack import Rack
from tests.guests.service.test_migration import move
from tests.guests.service.test_node_maintenance import STUCK, begin


def problems(rack: Rack, seconds: float = 3 * inspection.INTERVAL) -> dict[str, str]:
    """Let time pass, and return the texts of n1's problems by their codes."""
    rack.wait(seconds)
    return {one.code: one.text for one in rack.n1.host._published.troubles}


def supervise(rack: Rack) -> None:
    for node in rack.nodes:
        node.supervise()
    assert problems(rack) == {}


def add_other(rack: Rack, node: str, kind: str) -> None:
    """Add the stopped guest 101, and keep guest 100 together with it or apart from it."""
    rack.put(guest_path(node, 101), "kvm: 0\n")
    rack.put(rule_path(100), Rule(**{kind: (101,)}).text)
    rack.put(rule_path(101), Rule(**{kind: (100,)}).text)


def start_ha_guest(rack: Rack, *guests: int) -> None:
    """Run protected guests of 512 MiB on n1."""
    for vmid in guests:
        rack.add_guest(vmid=vmid)
        rack.set_mark(10, node=0, vmid=vmid)
        rack.n1.call(power.start, vmid=vmid)


def test_a_typo_in_the_file_of_a_protected_guest_is_reported_until_it_is_fixed(rack: Rack) -> None:
    rack.start_ha_guest()
    supervise(rack)
    text = rack.file().text
    rack.put(guest_path("n1", 100), f"{text}\nCores: 2")
    assert "Cores: this key is not supported" in problems(rack)["guest_file_invalid"]
    rack.put(guest_path("n1", 100), text)
    assert problems(rack) == {}


@pytest.mark.slow
def test_a_protected_guest_is_reported_once_its_last_standby_is_unable(rack: Rack) -> None:
    rack.start_ha_guest()
    supervise(rack)
    rack.n2.watchdog = "it has no watchdog"
    assert problems(rack, 2 * inspection.RECHECK) == {}
    rack.n3.memory = 100
    text = problems(rack, 30)["guest_no_standby"]
    assert "it has no watchdog" in text and "n3: only 100.0 MiB of memory are free" in text


@pytest.mark.slow
def test_standbys_need_memory_for_all_guests_of_a_node_together(rack: Rack) -> None:
    start_ha_guest(rack, 100, 101, 102)
    supervise(rack)
    rack.n2.memory = rack.n3.memory = 1000
    text = problems(rack, 30)["guest_no_standby"]
    assert "100, 101, 102" in text and "need 1.5 GiB" in text and "n2 has 1000.0 MiB" in text
    rack.n1.call(power.stop, vmid=102)
    assert problems(rack) == {}


@pytest.mark.parametrize(
    ("needs", "free", "at_risk"),
    [
        ({1: (5, "a"), 2: (5, "a")}, {"a": 10}, []),
        ({1: (5, "a"), 2: (5, "a")}, {"a": 9}, [1, 2]),
        ({1: (5, "ab"), 2: (5, "ab")}, {"a": 6, "b": 6}, []),
        ({1: (5, "ab"), 2: (5, "a")}, {"a": 6, "b": 6}, [2]),  # the first may choose a
        ({1: (5, "ab"), 2: (9, "ab")}, {"a": 10, "b": 6}, [2]),
        ({1: (5, "a"), 2: (5, "b")}, {"a": 5, "b": 5}, []),
        ({1: (5, "a"), 2: (9, "a")}, {"a": 8}, [2]),
    ],
)
def test_memory_must_suffice_in_any_order_of_restarts(needs: dict, free: dict[str, int], at_risk: list[int]) -> None:
    assert duties.find_crowded_out(needs, free) == at_risk


@pytest.mark.slow
@pytest.mark.parametrize(("memory", "owners"), [(1000, ["n2", "n3"]), (100, ["n1", "n2"])])
def test_restarts_do_not_share_the_same_free_memory(rack: Rack, memory: int, owners: list[str]) -> None:
    """The host counts a guest's memory only once the guest uses it."""
    start_ha_guest(rack, 100, 102)
    supervise(rack)
    rack.n2.memory, rack.n3.memory = 1000, memory
    rack.cut(rack.n1)
    rack.wait(90)
    assert sorted(map(rack.owner, (100, 102))) == owners


def test_a_node_whose_service_is_not_running_is_no_standby(rack: Rack) -> None:
    rack.start_ha_guest()
    rack.n1.supervise()
    assert "n2: clusterd-guests is not running" in problems(rack)["guest_no_standby"]


@pytest.mark.slow
def test_a_failed_thaw_is_repeated_while_the_copy_goes_on(rack: Rack, monkeypatch: pytest.MonkeyPatch) -> None:
    async def copy() -> None:
        async with rack.n1.host.occupy(100, "it is being backed up") as activity:
            async with frozen(activity, instance):
                mark.touch()
                await asyncio.sleep(60)
                assert thaws == []
            await asyncio.sleep(60)
            assert not mark.exists()

    def thaw(*_: object) -> None:
        thaws.append(None)
        if len(thaws) == 1:
            raise TimeoutError

    rack.start_ha_guest()
    supervise(rack)
    instance, thaws = rack.n1.host.instances[100], []
    mark = instance.folder / quiescing.FROZEN
    monkeypatch.setattr(quiescing, "ask_agent", thaw)
    rack.loop.run_until_complete(rack.n1.spawn(copy()))


def test_a_protected_guest_that_gets_a_local_disk_is_reported(rack: Rack) -> None:
    rack.start_ha_guest()
    supervise(rack)
    rack.put(guest_path("n1", 100), f"{rack.file().text}\nscsi1: local:100/vm-100-disk-1.raw")
    assert "scsi1 is neither" in problems(rack)["guest_no_standby"]


def test_a_guest_that_only_proxmox_would_restart_is_reported(rack: Rack) -> None:
    rack.add_guest()
    supervise(rack)
    rack.put("ha/resources.cfg", "vm: 100\n\tstate started\n")
    assert "VM 100" in problems(rack)["guest_ha_ignored"]


def test_a_guest_neither_starts_nor_arrives_without_enough_memory(rack: Rack) -> None:
    rack.add_guest()
    rack.n1.memory = rack.n2.memory = 511
    with pytest.raises(Failed, match=r"needs 512 MiB .* 511 MiB"):
        rack.n1.call(power.start)
    rack.n1.memory = 512
    rack.n1.call(power.start)
    with pytest.raises(Failed, match=r"n2 .* 100: .*needs 512 MiB"):
        move(rack)


def test_a_restriction_prevents_a_start_and_a_move(rack: Rack) -> None:
    rack.add_guest()
    supervise(rack)
    rack.put(rule_path(100), Rule(nodes=("n3",)).text)
    for attempt in (lambda: rack.n1.call(power.start), lambda: move(rack)):
        with pytest.raises(Conflict, match=r"affinity rule .* 100"):
            attempt()
    assert "affinity rule" in problems(rack)["guest_rule_broken"]


@pytest.mark.parametrize(("nodes", "owner"), [(("n1", "n2"), "n2"), (("n1", "n3"), "n3"), (("n1",), "n1")])
def test_a_restart_obeys_a_restriction(rack: Rack, nodes: tuple[str, ...], owner: str) -> None:
    rack.start_ha_guest()
    supervise(rack)
    rack.put(rule_path(100), Rule(nodes=nodes).text)
    rack.cut(rack.n1)
    rack.wait(90)
    assert rack.owner() == owner


RELATIONS = [("together", "n2", "n2"), ("together", "n3", "n3"), ("apart", "n2", "n3"), ("apart", "n3", "n2")]


@pytest.mark.slow
@pytest.mark.parametrize(("kind", "other", "owner"), RELATIONS)
def test_a_restart_prefers_the_node_that_breaks_no_rule(rack: Rack, kind: str, other: str, owner: str) -> None:
    rack.start_ha_guest()
    supervise(rack)
    add_other(rack, other, kind)
    rack.cut(rack.n1)
    rack.wait(90)
    assert rack.owner() == owner


@pytest.mark.slow
def test_apart_never_prevents_a_restart(rack: Rack) -> None:
    rack.start_ha_guest()
    supervise(rack)
    add_other(rack, "n2", "apart")
    rack.n3.memory = 1
    rack.cut(rack.n1)
    rack.wait(90)
    assert (rack.owner(), rack.n2.condition()) == ("n2", "running")


@pytest.mark.parametrize(("kind", "other", "owner"), RELATIONS)
def test_maintenance_obeys_together_and_apart(rack: Rack, kind: str, other: str, owner: str) -> None:
    rack.add_guest()
    add_other(rack, other, kind)
    assert begin(rack, "n1") == [("moved", owner, False)]


def test_guests_that_belong_together_leave_for_the_node_that_has_room_for_both(rack: Rack) -> None:
    for vmid in (100, 101):
        rack.add_guest(vmid=vmid)
        rack.n1.call(power.start, vmid=vmid)
    rack.put(rule_path(100), Rule(together=(101,)).text)
    rack.put(rule_path(101), Rule(together=(100,)).text)
    rack.n2.memory, rack.n3.memory = 1000, 1100
    assert begin(rack, "n1") == [("moved", "n3", False)] * 2


@pytest.mark.slow
@pytest.mark.parametrize("allowed", ["n2", "n3"])
@pytest.mark.parametrize("fails", [False, True])
def test_guests_that_belong_together_go_where_both_are_allowed(rack: Rack, allowed: str, fails: bool) -> None:
    start_ha_guest(rack, 100, 101)
    rack.put(rule_path(100), Rule(together=(101,)).text)
    rack.put(rule_path(101), Rule(nodes=("n1", allowed), together=(100,)).text)
    supervise(rack)
    if fails:
        rack.cut(rack.n1)
        rack.wait(90)
    else:
        begin(rack, "n1")
    assert (rack.owner(100), rack.owner(101)) == (allowed, allowed)


def test_a_guest_stays_with_one_that_cannot_move(rack: Rack) -> None:
    rack.add_guest()
    add_other(rack, "n1", "together")
    rack.put(guest_path("n1", 101), f"kvm: 0\n{STUCK}\n")
    assert begin(rack, "n1") == [("stays", "n1", True)] * 2


def test_a_broken_rule_is_reported_unless_the_other_guest_does_not_confirm_it(rack: Rack) -> None:
    rack.add_guest()
    supervise(rack)
    add_other(rack, "n1", "apart")
    ((code, text),) = problems(rack).items()
    assert code == "guest_rule_broken" and all(fact in text for fact in ("100", "not share", "101", "n1"))
    del rack.cluster.tree[rule_path(101)]
    assert problems(rack) == {}


@pytest.mark.parametrize(("unavailable", "can_migrate"), [({}, True), ({"n2": "it is in maintenance"}, False)])
def test_an_outdated_qemu_is_fixed_by_maintenance_only_if_another_node_can_receive_guests(
    unavailable: dict[str, str], can_migrate: bool
) -> None:
    candidates = SimpleNamespace(reports={"n1": None, "n2": None}, unavailable=unavailable)
    facts = SimpleNamespace(this_node={"name": "n1"}, candidates=candidates)
    replaced = dict.fromkeys(range(100, 400), Path("/usr/lib/libz.so.1"))

    (trouble,) = inspection._check_updates(facts, replaced)
    assert "VMs 100, 101" in trouble.text and "`qm reboot 100`" in trouble.fix
    assert ("node maintenance n1 on" in trouble.fix) == can_migrate
