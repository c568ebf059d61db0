"""Tests that a QEMU that its guest has compromised cannot save itself by keeping an operation waiting."""

from __future__ import annotations

import pytest

from guests.config.ha_settings import HaSettings
from guests.service import reattach
from guests.service.lifecycle import power
from guests.service.migration.incoming import Arrival
from guests.service.migration.outgoing import MigrationOptions, migrate
from tests.guests.service.fake_qemu import FakeQemu
from tests.guests.service.rack import Rack


def stall_cleanup(rack: Rack) -> FakeQemu:
    qemu = rack.n1.qemus["100"]
    qemu.stalls = "query-jobs"
    rack.n1.spawn(reattach.finish_interrupted(rack.n1.host, 100))
    rack.wait(0.1)
    return qemu


@pytest.mark.parametrize("command", ["query-jobs", "query-migrate"])
def test_a_source_that_has_sent_everything_and_denies_it_is_killed(rack: Rack, command: str) -> None:
    def send_everything() -> None:
        rack.n2.qemus["100"].status, rack.n1.qemus["100"].stalls = "paused", command

    rack.start_ha_guest()
    rack.n1.supervise()
    rack.n1.hooks["migrate"] = send_everything
    rack.n1.spawn(
        migrate(rack.n1.host, rack.n1.user, 100, "n2", MigrationOptions(online=True, max_pause=1.0, dry_run=False))
    )
    rack.wait(1)
    assert (rack.owner(), rack.n1.condition(), rack.n2.condition()) == ("n2", "killed", "running")


@pytest.mark.parametrize(
    ("arrival", "afterwards"), [("none", "killed"), ("outdated", "killed"), ("undecided", "running")]
)
def test_a_busy_qemu_is_killed_if_its_guest_is_elsewhere_and_not_arriving(
    rack: Rack, arrival: str, afterwards: str
) -> None:
    rack.add_guest()
    rack.n1.call(power.start)
    qemu = stall_cleanup(rack)
    rack.move_file("n2")
    if arrival != "none":
        Arrival("n2", rack.file().revision - (arrival == "outdated"), []).save(rack.n1.host, 100)
    rack.n1.supervise()
    rack.wait(1)
    assert qemu.condition == afterwards


def test_a_stop_kills_a_qemu_that_keeps_another_operation_waiting(rack: Rack) -> None:
    rack.start_ha_guest()
    qemu = stall_cleanup(rack)
    assert rack.n1.call(power.stop)["changed"]
    assert (qemu.condition, rack.mark()) == ("killed", HaSettings(10, 0))
