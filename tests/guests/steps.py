"""Holds a migration from node 1 to node 2 at one of its steps."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager

from tests.guests.site import Command, Site
from tests.harness.waiting import wait_until

SOURCE, TARGET = 1, 2
HELD_ON = {"switch": SOURCE, "commit": TARGET, "committed": TARGET}


@contextmanager
def migrating(site: Site, vmid: int, step: str) -> Iterator[Command]:
    """Yield a migration that has reached a step, and stays there during the block.

    disks, memory: they are being copied slowly.
    switch:        the guest is paused, and the target lacks the last part.
    commit:        the target has everything.
    committed:     it has also moved the file, but the guest is still paused.
    """
    if step in HELD_ON:
        with site.holding(HELD_ON[step], step) as reached:
            moving = site.begin("migrate", vmid, "n2", "--online")
            reached()
            yield moving
        return
    moving = site.begin("migrate", vmid, "n2", "--online", "--bwlimit", 256, "--max-pause", 0.1)
    wait_until(lambda: site.report(SOURCE).guests[vmid].detail.startswith(step), f"copying the {step}")
    yield moving


def start_for(site: Site, step: str) -> int:
    if step == "memory":
        return site.start_guest(shared=True, dirty=128)
    return site.start_guest(more=os.urandom(4 << 20) if step == "disks" else b"")


def check_target_is_clean(site: Site, vmid: int) -> None:
    record = site.paths(TARGET).record(vmid, "arrival")
    wait_until(lambda: not (site.qemu(vmid, TARGET) or site.volumes(vmid, TARGET) or record.exists()), "no leftovers")
