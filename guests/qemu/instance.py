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
_QUIT_TIMEOUT, _KILL_TIMEOUT, _OUTPUT_TIMEOUT = 20.0, 10.0, 2.0
_STATE_EVENTS = {"STOP": "paused", "RESUME": "running", "SUSPEND": "suspended", "WAKEUP": "running"}


class Instance:
    """A QEMU process.

    text:        the guest's configuration file at the time QEMU started.
    since:       Unix time at which QEMU started.
    sizes:       disk key -> size in bytes.
    level:       the level of its hardware (guests/config/machine.py).
    taps:        the key of each network card -> the name of its tap device.
    is_incoming: True if the guest did not boot in this process.
    addresses:   those that the guest's agent has last reported.
    key_file:    the file that holds the TLS key during a transfer. Inside its sandbox, QEMU can reach the file's
                 directory only as `key_folder_inside`.
    status:      QEMU's last known run state: prelaunch, running, paused, postmigrate ...
    stopped_at:  the event loop's time at which the guest was last paused.
    holding:     locked while a copy freezes or pauses the guest, and while that is being undone.
    powered_off: True if the guest has switched itself off, or clusterd-guests has stopped it.
    on_change:   called when `status` has changed or the process has exited.
    """

    def __init__(self, folder: Path, process: Process, on_change: Callable[[], None]) -> None:
        self.folder, self.process = folder, process
        launch = read_record(folder / "launch")
        self.text: str = launch["text"]
        self.since: int = launch["since"]
        self.sizes: dict[str, int] = launch["sizes"]
        self.level: int = launch.get("level", 0)  # a QEMU that only copies disks has none
        self.taps: dict[str, str] = launch["taps"]
        self.is_incoming: bool = launch.get("incoming", False)
        self.addresses: list[str] = []
        self.key_file = folder / "keys/keys.psk"
        self.key_folder_inside = f"/proc/self/fd/{launch['keys']}"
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
        self._watching.add_done_callback(lambda task: task.cancelled() or task.result())  # the loop logs a failure

    @property
    def grace_period(self) -> int:
        """The seconds without a majority after which this guest is killed; 0 if it is not protected."""
        return int(read_record(self.folder / "patience") or 0)

    def set_grace_period(self, seconds: int) -> None:
        if seconds:
            write_record(self.folder / "patience", seconds)
        else:
            for record in ("patience", "relaxed"):
                (self.folder / record).unlink(missing_ok=True)

    @property
    def relaxed_until(self) -> float:
        """The boot time until which the guard lets this guest run without a majority; 0 if it never did."""
        return float(read_record(self.folder / "relaxed") or 0)

    def set_relaxed(self, until: float) -> None:
        write_record(self.folder / "relaxed", until)

    def has_lost_tpm(self) -> bool:
        """Return True if swtpm has ended. Its parent (tpm.py) then ends too, and QEMU never collects that child."""
        with suppress(OSError):
            children = Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children")
            return TPM_DISK in self.sizes and any(read_stat(pid).ended for pid in children.read_text().split())
        return False

    def amend(self, text: str, sizes: dict[str, int] | None = None) -> None:
        """Record a change that was applied to the running guest: its new configuration, and new sizes of disks."""
        self.text = text
        self.sizes = self.sizes | (sizes or {})
        changes = {"text": text, "sizes": self.sizes}
        write_record(self.folder / "launch", read_record(self.folder / "launch") | changes)

    async def read_status(self) -> str:
        """Ask QEMU for its run state. Raises QemuGone."""
        self.status = (await self.execute("query-status"))["status"]
        return self.status

    async def attempt(self, command: str, arguments: dict[str, Any] | None = None) -> None:
        """Run a QMP command. Ignore an error reply, which means that there was nothing to do. Raises QemuGone."""
        with suppress(QemuRefused):
            await self.execute(command, arguments)

    async def resume(self, *, announce: bool = False) -> None:
        """Resume the guest. Raises Failed.

        announce: broadcast packets so that network switches learn the guest's new location.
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
        self.powered_off |= name == "SHUTDOWN"
        if name == "RESET":
            (self.folder / FROZEN).unlink(missing_ok=True)
        if name == "STOP":
            self.stopped_at = asyncio.get_running_loop().time()
        if name in _STATE_EVENTS:
            self.status = _STATE_EVENTS[name]
            self._on_change()
        if name in ("MIGRATION", "JOB_STATUS_CHANGE", *_STATE_EVENTS):
            self._changed.set()

    async def _watch(self) -> None:
        loop, exited = asyncio.get_running_loop(), asyncio.Event()
        with suppress(ProcessLookupError):
            handle = kernel.open_process(self.process.pid)
            loop.add_reader(handle, exited.set)
            try:
                if self.process.exists():
                    await exited.wait()
            finally:
                loop.remove_reader(handle)
                os.close(handle)
        with suppress(ChildProcessError):  # systemd or an earlier service has started it
            os.waitpid(self.process.pid, os.WNOHANG)
        await self._monitor.close()
        self.key_file.unlink(missing_ok=True)
        if TPM_DISK in self.sizes:  # its last change may be on the way to the volume
            await self.wait_for_output()
        self.ended.set()
        self._changed.set()
        self._on_change()
