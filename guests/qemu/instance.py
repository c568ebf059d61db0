"""Controls one running QEMU process. The process outlives clusterd-guests, which reconnects to it after a restart."""

from __future__ import annotations

import asyncio
import fcntl
import os
import signal
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

from clusterd.client import Failed
from clusterd.host import kernel
from clusterd.host.process_stat import read_stat
from clusterd.host.waiting import Deadline
from guests.config.devices import TPM_DISK
from guests.qemu.monitor import Monitor, QemuGone, QemuRefused
from guests.qemu.paths import Process, read_record, write_record
from guests.qemu.quiescing import FROZEN

POLL = 0.1
"""Seconds between two checks of an operation's progress, unless an event comes earlier."""
_QUIT_TIMEOUT = 20.0  # seconds
_KILL_TIMEOUT = 10.0  # seconds
_OUTPUT_TIMEOUT = 2.0  # seconds
_STATE_EVENTS = {"STOP": "paused", "RESUME": "running", "SUSPEND": "suspended", "WAKEUP": "running"}
"""A QMP event -> the run state after it."""


class Instance:
    """A QEMU process.

    text:        the VM's configuration file at the time QEMU started, with its password (guests/config/password.py).
    since:       Unix time at which QEMU started.
    sizes:       disk key -> size in bytes.
    level:       the level of the VM's hardware (guests/config/machine.py).
    taps:        the key of each network interface -> the name of its tap device.
    is_incoming: True if the VM did not boot in this process.
    addresses:   the IP addresses that the guest agent has last reported.
    key_file:    the file that holds the TLS key during a transfer. Inside its sandbox, QEMU can reach the file's
                 directory only as `key_folder_inside`.
    status:      QEMU's last known run state: prelaunch, running, paused, postmigrate ...
    stopped_at:  the event loop's time at which the VM was last paused.
    holding:     locked while the VM is frozen or paused for copying its disks, and while that is being undone.
    powered_off: True if the VM has switched itself off, or clusterd-guests has stopped it.
    ended:       set once the process has exited.
    on_change:   called when `status` has changed or the process has exited.
    """

    def __init__(self, folder: Path, process: Process, on_change: Callable[[], None]) -> None:
        self.folder = folder
        self.process = process

        launch = read_record(folder / "launch")
        self.text: str = launch["text"]
        self.since: int = launch["since"]
        self.sizes: dict[str, int] = launch["sizes"]
        self.level: int = launch.get("level", 0)  # a QEMU that only copies disks has none
        self.taps: dict[str, str] = launch["taps"]
        self.is_incoming: bool = launch.get("incoming", False)
        self.key_file = folder / "keys/keys.psk"
        self.key_folder_inside = f"/proc/self/fd/{launch['keys']}"

        self.addresses: list[str] = []
        self.status = "prelaunch"
        self.stopped_at = 0.0
        self.powered_off = False
        self.holding = asyncio.Lock()
        self.ended = asyncio.Event()

        self._on_change = on_change
        self._changed = asyncio.Event()
        self._monitor = Monitor(folder / "monitor", self._on_event)
        self.execute = self._monitor.execute
        self._watching = asyncio.create_task(self._watch())
        self._watching.add_done_callback(_raise_failure)

    @property
    def grace_period(self) -> int:
        """The seconds without a majority after which this VM is killed; 0 if it is not an HA guest."""
        return int(read_record(self.folder / "patience") or 0)

    def set_grace_period(self, seconds: int) -> None:
        if seconds:
            write_record(self.folder / "patience", seconds)
        else:
            for record in ("patience", "relaxed"):
                (self.folder / record).unlink(missing_ok=True)

    @property
    def relaxed_until(self) -> float:
        """The boot time until which the fencer lets this VM run without a majority; 0 if it never did."""
        return float(read_record(self.folder / "relaxed") or 0)

    def set_relaxed(self, until: float) -> None:
        write_record(self.folder / "relaxed", until)

    def has_lost_tpm(self) -> bool:
        """Return True if swtpm has exited. Its parent (tpm.py) then exits too, and QEMU never reaps that child."""
        if TPM_DISK not in self.sizes:
            return False

        pid = self.process.pid
        with suppress(OSError):
            children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
            return any(read_stat(child).ended for child in children)
        return False

    def amend(self, text: str, sizes: dict[str, int] | None = None) -> None:
        """Record a change that was applied to the running VM: its new configuration, and new sizes of disks."""
        self.text = text
        self.sizes = self.sizes | (sizes or {})

        path = self.folder / "launch"
        launch = read_record(path)
        write_record(path, launch | {"text": text, "sizes": self.sizes})

    async def read_status(self) -> str:
        """Ask QEMU for its run state. Raises QemuGone."""
        answer = await self.execute("query-status")
        self.status = answer["status"]
        return self.status

    async def attempt(self, command: str, arguments: dict[str, Any] | None = None) -> None:
        """Run a QMP command. Ignore an error reply, which means that there was nothing to do. Raises QemuGone."""
        with suppress(QemuRefused):
            await self.execute(command, arguments)

    async def resume(self, *, announce: bool = False) -> None:
        """Resume the VM. Raises Failed.

        announce: broadcast packets so that network switches learn the VM's new location.
        """
        await self.execute("cont")
        self.status = "running"
        if announce:
            await self.attempt("announce-self", {"initial": 50, "max": 550, "rounds": 5, "step": 100})

    async def wait_change(self, seconds: float = POLL) -> None:
        """Wait up to `seconds` for QEMU to send an event or exit.

        Return immediately if either has happened since the last call.
        """
        with suppress(TimeoutError):
            await asyncio.wait_for(self._changed.wait(), seconds)
        self._changed.clear()

    async def wait_for_output(self) -> None:
        """After QEMU has exited, wait until its remaining output has been written to its files (output.py)."""
        deadline = Deadline(_OUTPUT_TIMEOUT)
        with suppress(FileNotFoundError), (self.folder / "output").open("rb") as lock:
            while deadline.left:
                with suppress(BlockingIOError):
                    fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
                    return
                await deadline.sleep_async(POLL / 10)

    async def quit(self) -> None:
        """Ask QEMU to flush its caches and exit, and kill it if it hangs. Raises Failed if it cannot be killed."""
        self.powered_off = True
        if not self.process.is_paused():
            with suppress(TimeoutError):
                async with asyncio.timeout(_QUIT_TIMEOUT):
                    with suppress(QemuGone):
                        await self.execute("quit")
                    await self.ended.wait()
        await self.kill()

    async def kill(self) -> None:
        """Kill QEMU, so that it writes nothing more. Raises Failed if it does not exit."""
        self.powered_off = True
        self.process.send(signal.SIGKILL)
        try:
            await asyncio.wait_for(self.ended.wait(), _KILL_TIMEOUT)
        except TimeoutError:
            raise Failed(f"QEMU (pid {self.process.pid}) cannot be killed", "check whether its storage hangs") from None

    def _on_event(self, name: str) -> None:
        if name == "SHUTDOWN":
            self.powered_off = True
        elif name == "RESET":  # after a reboot, no file system is frozen
            (self.folder / FROZEN).unlink(missing_ok=True)
        elif name == "STOP":
            self.stopped_at = asyncio.get_running_loop().time()

        if name in _STATE_EVENTS:
            self.status = _STATE_EVENTS[name]
            self._on_change()
        if name in ("MIGRATION", "JOB_STATUS_CHANGE", *_STATE_EVENTS):
            self._changed.set()

    async def _watch(self) -> None:
        """Wait until QEMU has exited, clean up after it, and report the exit."""
        await self._wait_for_exit()

        with suppress(ChildProcessError):  # systemd or an earlier service has started it
            os.waitpid(self.process.pid, os.WNOHANG)
        await self._monitor.close()
        self.key_file.unlink(missing_ok=True)
        if TPM_DISK in self.sizes:  # the TPM's last change may be on the way to the volume
            await self.wait_for_output()

        self.ended.set()
        self._changed.set()
        self._on_change()

    async def _wait_for_exit(self) -> None:
        loop = asyncio.get_running_loop()
        exited = asyncio.Event()
        with suppress(ProcessLookupError):
            handle = kernel.open_process(self.process.pid)
            loop.add_reader(handle, exited.set)
            try:
                # The handle could belong to a later process with the same ID.
                if self.process.exists():
                    await exited.wait()
            finally:
                loop.remove_reader(handle)
                os.close(handle)


def _raise_failure(task: asyncio.Task[None]) -> None:
    """Raise the exception of a finished task, if it has one, so that the event loop logs it."""
    if not task.cancelled():
        task.result()
