"""Runs clusterd-guests for a test, with shorter waits and with points at which a test can hold a migration.

While the file `hold-POINT` exists in the node's directory, the service waits at that point, and creates `at-POINT`.
Each console file is also linked into the directory `consoles` of the lab, named by its guest and the time of its start.
"""

from __future__ import annotations

import asyncio
import sys
import time
from functools import partial, wraps
from pathlib import Path
from typing import Any

from guests.__main__ import main
from guests.core import duties, timing
from guests.qemu.launcher import Launcher
from guests.service import activity, inspection
from guests.service.backup import backups
from guests.service.lifecycle import cold_start
from guests.service.migration import incoming, memory_transfer, outgoing
from guests.service.replication.replica_store import ReplicaStore
from guests.service.storage import blocking_io
from guests.service.transfer import connections, throttling
from guests.service.transfer.disk_transfer import Sender

NODE = Path(sys.argv[-1])


async def wait_at(point: str) -> None:
    while (NODE / f"hold-{point}").exists():
        (NODE / f"at-{point}").touch()
        await asyncio.sleep(0.01)


def hold(owner: Any, name: str, before: str = "", after: str = "") -> None:
    original = getattr(owner, name)

    @wraps(original)
    async def held(*arguments: Any, **named: Any) -> Any:
        await wait_at(before)
        result = await original(*arguments, **named)
        await wait_at(after)
        return result

    setattr(owner, name, held)


def keep_consoles() -> None:
    launch = Launcher.launch_guest

    async def launch_and_link(self: Launcher, machine: Any, *arguments: Any, **named: Any) -> Any:
        instance = await launch(self, machine, *arguments, **named)
        if machine.serials:
            kept = NODE.parent / "consoles" / f"{machine.vmid}.{time.time_ns()}"
            kept.hardlink_to(NODE / f"guests/run/{machine.vmid}.console")
        return instance

    Launcher.launch_guest = launch_and_link


def hold_finish() -> None:
    finish = ReplicaStore.finish

    def held(self: ReplicaStore, vmid: int, storages: Any) -> None:
        if (replica := self.get(vmid)) and replica.step:
            asyncio.run(wait_at("merge"))
        finish(self, vmid, storages)

    ReplicaStore.finish = held


def hold_opened() -> None:
    """Wait after a source of a copy has been checked and opened, and before QEMU reads its header."""
    launch = Launcher.launch_disks

    def open_and_wait(open_image: Any) -> Any:
        image = open_image()
        asyncio.run(wait_at("opened"))
        return image

    async def held(self: Launcher, vmid: int, images: Any) -> Any:
        return await launch(self, vmid, {key: partial(open_and_wait, opener) for key, opener in images.items()})

    Launcher.launch_disks = held


def limit_speed() -> None:
    """Copy only 4 MiB per second while the file `hold-speed` exists."""
    create = Sender.__init__

    def limited(self: Sender, *arguments: Any) -> None:
        create(self, *arguments)
        self._limit = 4096 if (NODE / "hold-speed").exists() else self._limit

    Sender.__init__ = limited


def hold_back_filter() -> None:
    """Let all packets reach the ports of a transfer while the file `hold-filter` exists."""
    accept_only = connections.accept_only
    connections.accept_only = lambda *given: None if (NODE / "hold-filter").exists() else accept_only(*given)


if __name__ == "__main__":
    hold(Sender, "attach", before="attach")
    hold(Sender, "mirror", after="mirrored")
    hold(Sender, "finish_mirrors", before="finish")
    hold(outgoing._OutgoingMigration, "_release_memory", before="switch")
    hold(incoming, "commit", before="commit", after="committed")
    hold_finish()
    hold_opened()
    hold_back_filter()
    keep_consoles()
    limit_speed()
    timing.MARGIN, duties.TURN, duties.MISSING_FILE_TIMEOUT = 1.5, 1.0, 1.5
    activity._PROGRESS_INTERVAL = 0.1
    memory_transfer.STEP, cold_start.LATE_STORAGE = 0.3, 3.0
    backups.INTERVAL, inspection.INTERVAL, inspection.BOOT_TIME = 1.0, 1.0, 5.0
    blocking_io.BRIEF, blocking_io.LONG, throttling.PERIOD = 5.0, 15.0, 0.5
    sys.exit(main())
