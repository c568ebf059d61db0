"""Stands in for a QEMU: its process, its monitor, and what a migration does to both sides."""

from __future__ import annotations

import asyncio
import os
import signal
from collections.abc import Callable
from pathlib import Path
from typing import Any

from guests.qemu.monitor import QemuGone
from tests.guests.service.fake_cluster import Hooks


class FakeQemu:
    """One QEMU.

    state:  the letter of its process: S, T while a signal has stopped it, or "" after its end.
    status: its run state.
    end:    `quit`, `killed` or `powered off` after its end.
    hangs:  it does not end, as if it waited for its storage.
    stalls: the command that it never answers, as if its guest had taken it over.
    hooks:  for the commands of its monitor.
    others: all QEMUs that were started for the same guest.

    shutdown_takes: seconds from the power button until the guest is off; None if it ignores the button.
    """

    def __init__(self, disks: list[Path], incoming: bool, hooks: Hooks, others: list[FakeQemu]) -> None:
        self.state, self.status, self.end = "S", "inmigrate" if incoming else "prelaunch", ""
        self.migration, self.stalls = "none", ""
        self.hangs = self.has_run = self.was_second = False
        self.shutdown_takes: float | None = None
        self.jobs: list[dict[str, Any]] = []
        self.exit_handle = os.eventfd(0)
        self.on_event: Callable[[str], None] = lambda _: None
        self._disks, self._hooks, self._others = disks, hooks, others

    @property
    def condition(self) -> str:
        """Its end, or `frozen` while a signal has stopped it, or its run state."""
        return self.end or ("frozen" if self.state == "T" else self.status)

    def send(self, number: int) -> None:
        if number == signal.SIGKILL:
            self._exit("killed")
        elif self.state:
            self.state = "T" if number == signal.SIGSTOP else "S"

    def _exit(self, how: str) -> None:
        if self.state and not self.hangs:
            self.state, self.end = "", how
            os.eventfd_write(self.exit_handle, 1)

    async def close(self) -> None: ...

    async def execute(self, command: str, arguments: Any = None, **_: object) -> Any:
        self._hooks.fire(command)
        while command == self.stalls and self.state:
            await asyncio.sleep(0.5)
        if self.state != "S":
            raise QemuGone("QEMU does not answer")
        match command:
            case "query-status":
                return {"status": self.status}
            case "query-migrate":
                return {} if self.migration == "none" else {"status": self.migration}
            case "query-jobs":
                return list(self.jobs)
            case "query-named-block-nodes":
                return [{"node-name": "scsi0", "image": {"virtual-size": 512}}] if self._disks else []
            case "query-blockstats":
                return [{"node-name": "scsi0", "stats": {"rd_bytes": 512, "wr_bytes": 512}}]
            case "qom-get":
                return "pc-machine"
            case "quit":
                self._exit("quit")
            case "system_powerdown" if self.shutdown_takes is not None:
                asyncio.get_running_loop().call_later(self.shutdown_takes, self._power_off)
            case "cont":
                self._run()
            case "migrate":
                self.status, self.migration = "finish-migrate", "pre-switchover"
            case "migrate_cancel":
                self.migration = "cancelled"
                self._run()
            case "migrate-continue":
                self.status, self.migration = "postmigrate", "completed"
                self._target().status = "paused"
            case "blockdev-mirror":
                self.jobs = [{"id": "scsi0", "status": "ready", "current-progress": 1, "total-progress": 1}]
            case "block-job-cancel":
                self._target()._disks[0].write_bytes(self._disks[0].read_bytes())
                self.jobs[0]["status"] = "concluded"
            case "job-dismiss" | "job-cancel":
                self.jobs = []
        return []

    def _power_off(self) -> None:
        self.on_event("SHUTDOWN")
        self._exit("powered off")

    def _run(self) -> None:
        self.was_second |= any(one is not self and one.state and one.status == "running" for one in self._others)
        self.status, self.has_run = "running", True
        self.on_event("RESUME")

    def _target(self) -> FakeQemu:
        return next(one for one in reversed(self._others) if one is not self)
