"""Tests that `ha status` predicts what really happens when a node fails, and what `ha add` says beforehand."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from clusterd.paths import HA_PAUSE, hold_path, maintenance_path, rule_path
from guests.admin import evacuation, ha
from guests.admin.ha_status import read_ha_status
from guests.admin.session import Session
from guests.config.affinity import Rule
from guests.config.ha_pause import HaPause
from guests.core.timing import MARGIN
from guests.service import inspection
from guests.service.lifecycle import boot_list, power
from tests.guests.service.rack import Rack


@pytest.fixture(autouse=True)
def slower_fencers(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tests.guests.service.rack.FENCER_INTERVAL", 1.0)


def read_row(rack: Rack) -> Any:
    """Start all supervisors, wait for their reports, and return the only HA guest as n2 sees it."""
    for node in rack.nodes:
        boot_list.write_boot_list(node.paths, [])
        node.supervise()
    rack.wait(2 * inspection.INTERVAL)
    (row,) = rack.n2.run(read_ha_status(rack.n2.daemon))["guests"]
    return row


def lack_memory(rack: Rack) -> None:
    rack.n2.memory = rack.n3.memory = 100


CASES: dict[str, tuple[Callable[[Rack], object], str, list[str]]] = {
    "healthy": (lambda _: None, "automatic", ["n2", "n3"]),
    "no watchdog": (lambda rack: setattr(rack.n2, "watchdog", "none"), "automatic", ["n3"]),
    "affinity rule": (lambda rack: rack.put(rule_path(100), Rule(("n1", "n2")).text), "automatic", ["n2"]),
    "node in maintenance": (lambda rack: rack.put(maintenance_path("n2"), "on"), "automatic", ["n3"]),
    "no memory": (lack_memory, "none", []),
    "last votes": (lambda rack: rack.cut(rack.n3), "none", []),
    "stopped": (lambda rack: rack.n1.call(power.stop), "manual", ["n2", "n3"]),
    "unneeded replication job": (lambda rack: rack.add_job("n2"), "manual", ["n2", "n3"]),
    "on hold": (lambda rack: rack.put(hold_path(100), "held"), "manual", ["n2", "n3"]),
    "paused": (lambda rack: rack.put(HA_PAUSE, HaPause(600, 1000).text), "paused", ["n2", "n3"]),
}


@pytest.mark.slow
@pytest.mark.parametrize("case", CASES)
def test_the_prediction_comes_true(rack: Rack, case: str) -> None:
    change, failover, nodes = CASES[case]
    rack.start_ha_guest()
    change(rack)
    row = read_row(rack)
    assert (row["node"], row["grace_period_s"]) == ("n1", 10)
    assert (row["failover"], row["failover_nodes"]) == (failover, nodes)
    assert (row["reason"] is None) == (failover == "automatic")

    others = rack.n2.daemon.members - {1}
    rack.cluster.split({1}, others)
    rack.wait(10 + MARGIN + 10)
    restarted = [node.name for node in (rack.n2, rack.n3) if node.condition() == "running"]
    assert len(restarted) == (failover == "automatic")
    assert set(restarted) <= set(nodes)


def test_a_pending_failover_is_explained(rack: Rack) -> None:
    rack.start_ha_guest()
    for node in rack.nodes:
        node.run(node.host.publish())
    rack.cut(rack.n1)
    (row,) = rack.n2.run(read_ha_status(rack.n2.daemon))["guests"]
    assert row["failover"] == "automatic" and "n1" in row["reason"]


def test_a_replica_allows_only_a_manual_failover(rack: Rack) -> None:
    rack.add_guest(storage="local")
    rack.set_mark(10, node=1)
    for target in ("n2", "n3"):
        rack.add_job(target)
    rack.n2.keep_replica()
    for node in rack.nodes:
        node.run(node.host.publish())
    (row,) = rack.n2.run(read_ha_status(rack.n2.daemon))["guests"]
    assert (row["failover"], row["failover_nodes"], list(row["cannot_run_on"])) == ("manual", ["n2"], ["n3"])


@pytest.mark.parametrize(("storage", "has_job"), [("local", True), ("shared", True), ("shared", False)])
def test_ha_add_warns_of_a_replica_before_it_acts(rack: Rack, storage: str, has_job: bool) -> None:
    rack.add_guest(storage=storage)
    if has_job:
        rack.add_job("n2")
    report = evacuation._Steps()
    session = Session(rack.n3.daemon, report)
    session._exchange = rack.n3.host.exchange
    earlier_warnings: list[str] = []
    rack.n1.daemon.hooks["commit"] = lambda: earlier_warnings.extend(report.warnings)

    result = rack.n3.run(ha.add_to_ha(session, rack.n3.run(session.read_guest(100)), 10, dry_run=False))

    assert rack.mark() is not None
    assert result["automatic"] == (not has_job)
    assert len(earlier_warnings) == has_job
