"""Tests how the service stops its guests while the cluster shuts down. The tests play the daemon's part."""

from __future__ import annotations

from clusterd.control.codes import MAX_STOP_RANK, STOP_RANK_KEY
from guests.config.ha_settings import HaSettings
from guests.service.lifecycle import cold_start, power
from tests.guests.service.rack import Rack
from tests.guests.service.test_migration import begin, outcome, start_guest


def start(rack: Rack, vmid: int, *lines: str, takes: float | None = 1.0) -> None:
    rack.add_guest(*lines, vmid=vmid)
    rack.n1.call(power.start, vmid=vmid)
    rack.n1.qemus[str(vmid)].shutdown_takes = takes


def supervise(rack: Rack) -> None:
    rack.n1.supervise()
    rack.wait(1)


def report(rack: Rack, turn: int, seconds: float = 2.0, late: bool = False) -> None:
    rack.n1.daemon.has_ended_writes = True
    rack.n1.daemon.push("shutdown", {"stage": "guests", "turn": turn, "late": late})
    rack.wait(seconds)


def rank(rack: Rack) -> int:
    return int.from_bytes(rack.cluster.values[STOP_RANK_KEY, "n1"]["data"], "big")


def test_each_guest_stops_in_its_turn(rack: Rack) -> None:
    start(rack, 100, "startup: order=1")
    start(rack, 101)
    supervise(rack)
    report(rack, MAX_STOP_RANK + 1)
    assert (rank(rack), rack.n1.condition(101)) == (MAX_STOP_RANK, "running")
    report(rack, MAX_STOP_RANK)
    assert (rank(rack), rack.n1.condition(101), rack.n1.condition(100)) == (2, "powered off", "running")
    report(rack, 2)
    assert (rank(rack), rack.n1.condition(100), rack.n1.host.troubles) == (0, "powered off", {})


def test_a_guest_that_ignores_the_button_is_switched_off_after_its_own_time(rack: Rack) -> None:
    start(rack, 100, "startup: down=5", takes=None)
    supervise(rack)
    report(rack, 0, seconds=4.9)
    assert rack.n1.condition() == "running"
    rack.wait(0.3)
    assert rack.n1.condition() == "quit"


def test_a_guest_is_switched_off_when_the_deadline_is_near(rack: Rack) -> None:
    start(rack, 100, takes=None)
    supervise(rack)
    report(rack, 0)
    report(rack, 0, seconds=0.5, late=True)
    assert (rack.n1.condition(), rank(rack)) == ("quit", 0)


def test_a_protected_guest_stays_off_and_marked_as_running(rack: Rack) -> None:
    """So it starts after the next boot."""
    rack.start_ha_guest()
    rack.n1.run(cold_start.start_after_boot(rack.n1.host))
    rack.n1.qemus["100"].shutdown_takes = 1.0
    supervise(rack)
    report(rack, 0, seconds=5)
    assert (rack.n1.condition(), rack.mark(), rack.n1.host.troubles) == ("powered off", HaSettings(10, 1), {})


def test_a_migration_is_aborted_before_the_turn_of_its_guest(rack: Rack) -> None:
    start_guest(rack)
    supervise(rack)
    rack.n2.hooks["launch"] = lambda: rack.n1.daemon.push(
        "shutdown", {"stage": "guests", "turn": MAX_STOP_RANK + 1, "late": False}
    )
    moving = begin(rack)
    rack.wait(2)
    assert (outcome(rack), "shutting down" in str(moving.exception())) == (("n1", "running", "killed"), True)
