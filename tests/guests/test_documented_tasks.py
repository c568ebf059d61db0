"""Runs the examples of the documentation for guests on a lab. Only the names of nodes and guests are replaced."""

from __future__ import annotations

import re

import pytest

from tests.guests.site import Site, needs_qemu
from tests.guests.test_standby import lose
from tests.harness.examples import command_lines, example
from tests.harness.waiting import wait_until

pytestmark = [pytest.mark.full, needs_qemu]


def follow(site: Site, code: str, vmid: int) -> None:
    for line in command_lines(re.sub(r"\b100\b", str(vmid), code).replace("hp", "n")):
        words = line.removeprefix("clusterctl guest ").split()
        site.run(*words, *(["--yes"] if words[0] in ("take", "release") else []))


def test_moving_and_replicating(site: Site) -> None:
    vmid = site.start_guest()
    follow(site, example("docs/how-to/move-a-guest.md", "guest drain"), vmid)
    assert site.qemus(vmid) in ([1], [3])
    follow(site, example("docs/how-to/replicate-a-guest.md", "replicate"), vmid)
    assert site.volumes(vmid, 2)


def test_protecting(site: Site) -> None:
    vmid = site.start_guest(shared=True, direct=True)
    follow(site, example("docs/how-to/protect-a-guest.md", "protect"), vmid)
    assert site.read(f"ha/guests/{vmid}")


def test_taking_from_a_dead_node(site: Site) -> None:
    vmid = site.start_guest(shared=True, direct=True)
    lose(site)
    follow(site, example("docs/failures/a-guest-is-down.md", "take"), vmid)
    assert site.qemus(vmid) == [3]


def test_releasing(site: Site) -> None:
    vmid = site.add_guest()
    site.put(f"ha/held/{vmid}", "")
    follow(site, example("docs/failures/a-guest-is-down.md", "release"), vmid)
    wait_until(lambda: site.qemus(vmid) == [1])
