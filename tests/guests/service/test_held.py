"""Tests that a restored guest stays untouched until an operator starts or releases it."""

from __future__ import annotations

import pytest

from clusterd.client import Conflict
from clusterd.paths import hold_path
from guests.service.lifecycle import create_destroy, power
from guests.service.lifecycle.cold_start import start_after_boot
from tests.guests.service.rack import Rack

HOLD = hold_path(100)


def boot(rack: Rack) -> None:
    rack.n1.spawn(start_after_boot(rack.n1.host))
    rack.n1.supervise()
    rack.wait(30)


def codes(rack: Rack) -> list[str]:
    return [trouble.code for trouble in rack.n1.host.troubles.values()]


@pytest.mark.parametrize("reason", ["onboot", "protected", "replicated"])
def test_nothing_starts_or_copies_a_held_guest(rack: Rack, reason: str) -> None:
    """This stays so after a reboot, and the node reports why."""
    rack.add_guest("onboot: 1", storage="local" if reason == "replicated" else "shared")
    rack.put(HOLD, "held")
    if reason == "protected":
        rack.set_mark(10, 1)
    if reason == "replicated":
        rack.add_job("n2")
        rack.n2.supervise()
    boot(rack)
    rack.n1.reboot()
    boot(rack)
    assert (rack.launches, rack.n2.host.replicas.times(), codes(rack)) == ([], {}, ["guests_held"])


def test_a_held_guest_cannot_be_destroyed(rack: Rack) -> None:
    """Cleaning up after a drill must not delete the original's disks."""
    rack.add_guest()
    rack.put(HOLD, "held")
    with pytest.raises(Conflict, match="restored from a backup"):
        rack.n1.call(create_destroy.destroy, rack.file().revision)


def test_a_start_releases_only_its_own_guest(rack: Rack) -> None:
    for vmid in (100, 101):
        rack.add_guest("onboot: 1", vmid=vmid)
        rack.put(hold_path(vmid), "held")
    rack.n1.call(power.start)
    rack.n1.reboot()
    boot(rack)
    assert (rack.launches, codes(rack)) == ([100, 100], ["guests_held"])
