"""Tests that a fault is counted only if it had an effect itself, whatever else happens at the same time."""

from __future__ import annotations

from dataclasses import replace
from random import Random

import pytest

from quorum.options import QuorumOptions
from tests.sim.clock import Clock
from tests.sim.disk import SimDisk
from tests.sim.effects import KEY
from tests.sim.fault_plan import DEVICE, Fault
from tests.sim.host import SimulatedHost
from tests.sim.inbox import Inbox
from tests.sim.network import Conditions, Network, PathChange, address_of
from tests.sim.plan import Plan, draw
from tests.sim.run import run_plan
from tests.sim.storage import Storage

SPOILT = (
    Fault("delay", 2.5, 3.5, (1,), amount=0.005, number=0),
    Fault("slow-node", 3.5, 4.5, (2,), amount=10.0, number=1),
    Fault("clock-jump", 4.5, 5.0, (3,), amount=-1.0, number=2),
    Fault("address-gone", 5.0, 5.5, (1,), (0,), number=3),
    Fault("slow-disk", 5.5, 6.5, (2,), amount=50.0, number=4),
    Fault("disk-hung", 6.5, 7.5, (3,), number=5),
    Fault("noise", 7.5, 8.5, (1,), amount=0.1, number=6),
    Fault("mtu-hole", 8.5, 9.5, (2,), amount=600.0, number=7),
    Fault("too-big", 9.5, 10.5, (3,), amount=600.0, number=8),
    Fault("clog", 10.5, 11.0, (1,), number=9),
    Fault("packet-filter", 11.0, 11.6, (1,), amount=1000.0, number=10),
    Fault("clocks-jump", 11.7, 11.8, (1, 2, 3), (2,), amount=3600.0, number=11),
)


OF_THE_ARBITER = (
    Fault("partition", 2.5, 5.0, (1,), (2,), number=0),  # the record must change
    Fault("device-disk", 2.5, 5.0, number=1),
    Fault("device-cut", 6.0, 7.0, (1,), number=2),
    Fault("device-one-way", 7.5, 8.5, (2,), amount=1.0, number=3),
    Fault("device-slow", 9.0, 10.0, (1, 2), amount=0.05, number=4),
    Fault("device-pause", 10.5, 11.0, number=5),
    Fault("device-lost", 11.5, 11.6, number=6),
    Fault("device-down", 12.0, 12.2, number=7),
    Fault("device-power", 12.5, 12.8, number=8),
)


def plan(faults: tuple[Fault, ...]) -> Plan:
    """Return a plan with three nodes, two links, a lossless network, and only these faults."""
    drawn = replace(draw(0x1003, 3)[0], faults=faults, faults_end=12.0, links=(0, 1), lengths=(1.0, 1.0))
    conditions = replace(drawn.conditions, loss=0.0, mtu=1500)
    return replace(drawn, actions=(), drills=(), memory_rot=False, conditions=conditions, value_bytes=1000)


def effective_faults(faults: tuple[Fault, ...]) -> set[str]:
    report = run_plan(plan(faults))
    assert report.failure is None, report.failure
    return {fault.kind for fault in faults if report.counts.get(KEY + fault.kind)}


@pytest.mark.full
def test_each_fault_is_counted() -> None:
    """Each fault that is active alone for a while has its specific effect, which is counted."""
    assert effective_faults(SPOILT) == {fault.kind for fault in SPOILT}


@pytest.mark.full
def test_each_fault_of_the_arbiter_is_counted() -> None:
    votes = {1: 1, 2: 1}
    drawn = replace(plan(OF_THE_ARBITER), nodes=(1, 2), votes=votes, faults_end=13.5, mounts=())
    quorum = QuorumOptions(votes=votes, device=True, device_votes=1)
    report = run_plan(replace(drawn, settings=replace(drawn.settings, quorum=quorum)))
    assert report.failure is None, report.failure
    assert {kind for kind in DEVICE if not report.counts.get(KEY + kind)} == set()


@pytest.mark.full
def test_a_fault_that_is_not_carried_out_is_not_counted(monkeypatch: pytest.MonkeyPatch) -> None:
    """If the same faults are planned but not carried out, none is counted, although packets and disk requests
    continue."""
    monkeypatch.setattr(Network, "change", lambda self, key, **values: PathChange(values))
    monkeypatch.setattr(Network, "clog", lambda self, key: None)
    monkeypatch.setattr(Inbox, "cost_factor", property(lambda self: 1.0, lambda self, factor: None))
    monkeypatch.setattr(SimulatedHost, "set_clock_offset", lambda self, seconds: None)
    monkeypatch.setattr(SimulatedHost, "set_address", lambda self, link, gone: None)
    monkeypatch.setattr(Storage, "slow", property(lambda self: 1.0, lambda self, factor: None), raising=False)
    monkeypatch.setattr(SimDisk, "hung", property(lambda self: False, lambda self, hung: None), raising=False)
    assert effective_faults(SPOILT) == set()


@pytest.mark.full
def test_a_partition_is_not_counted_as_an_mtu_hole_or_vice_versa() -> None:
    """Packets dropped by a partition were not too big, and packets that were too big were not cut off."""
    whole = Fault("mtu-hole", 4.0, 6.0, (1,), amount=9000.0, number=0)  # larger than any packet
    assert effective_faults((whole, Fault("partition", 4.0, 6.0, (1,), (2, 3), number=1))) == {"partition"}
    nobody = Fault("one-way", 4.0, 6.0, (1,), (1,), number=1)
    assert effective_faults((replace(whole, amount=600.0), nobody)) == {"mtu-hole"}


@pytest.mark.parametrize("name, value", [("loss", 1.0), ("duplicate", 1.0), ("delay", 0.01), ("mtu", 100)])
def test_overlapping_changes_are_counted_separately(name: str, value: float) -> None:
    """Packets from 1 to 2 do not count for a change of the path from 1 to 3."""
    clock = Clock()
    network = Network(clock, Random(1), lambda *packet: True, lambda *packet: None)
    network.add([1, 2, 3], [0], lambda key: Conditions())
    there, elsewhere = network.change((1, 2, 0), **{name: value}), network.change((1, 3, 0), **{name: value})
    later = network.change((1, 2, 0), jitter=0.001)
    network.send(1, 0, address_of(2, 0), bytes(200))
    assert (there.did, elsewhere.did, later.did) == (1, 0, 0)
