"""Each process of a migration is killed at each step. Afterwards exactly one instance runs, and no count is missing."""

from __future__ import annotations

from functools import partial

import pytest

from tests.guests.site import Site, needs_qemu
from tests.guests.steps import SOURCE, TARGET, check_target_is_clean, migrating, start_for

pytestmark = [pytest.mark.full, needs_qemu]
FAULTS = [
    *(("qemu", TARGET, step, SOURCE) for step in ("disks", "memory", "switch", "commit")),
    *(("node", TARGET, step, SOURCE) for step in ("memory", "commit")),
    *(("service", TARGET, step, SOURCE) for step in ("disks", "switch", "commit")),
    ("service", TARGET, "committed", TARGET),
    ("qemu", SOURCE, "commit", TARGET),
    ("node", SOURCE, "commit", TARGET),
    *(("service", SOURCE, step, SOURCE) for step in ("disks", "memory", "switch")),
    ("service", SOURCE, "commit", TARGET),
]
"""The part that is killed, its node, the step, and the node on which the guest runs afterwards."""


@pytest.mark.parametrize(("part", "node", "step", "winner"), FAULTS)
def test_a_kill_loses_no_count(site: Site, part: str, node: int, step: str, winner: int) -> None:
    vmid = start_for(site, step)
    with migrating(site, vmid, step) as moving:
        {"qemu": partial(site.kill_qemu, vmid), "service": site.stop_service, "node": site.kill_node}[part](node)
    status, answer = moving.wait()
    if node == TARGET or part == "qemu":  # otherwise, the command has lost its service
        assert status == (0 if winner == TARGET else 1), answer
    if part == "node":
        site.check_runs_only_on(vmid, winner)
    site.repair()
    site.check_runs_only_on(vmid, winner)
    if winner == SOURCE:
        check_target_is_clean(site, vmid)
    site.run("migrate", vmid, "n3", "--online")  # nothing is left in its QEMU
    site.check_runs_only_on(vmid, 3)
