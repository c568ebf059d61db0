"""Defines the local paths of clusterd-guests, and identifies the processes whose ids are stored there.

    RUN/NAME/           one QEMU process. NAME is the guest's number, or `NUMBER-disks` if it only copies disks.
                        The helpers of images.py use `NUMBER-merge` and `import-PID`, and keep their `log` here.
        process         the process id and start time
        launch          the launch time, and the guest's configuration and disk sizes at that time
        patience        exists if the guest is protected; see guests/config/ha_settings.py
        relaxed         the boot time until which the guest needs no majority; see guests/core/planned_work.py
        frozen, held    exist while the guest may be held for a copy; see quiescing.py
        booted          exists once the guest has found a system to boot
        output          locked until all of QEMU's output has been written to the console file and the log
        monitor, power  two QMP sockets: one for the service, and one for use during host shutdown
        serialN, agent  the sockets of the serial ports and of the guest agent
        keys/keys.psk   the TLS key of a transfer
    RUN/NUMBER.console  the output of the guest's first serial port since its last start on this node
    RUN/boot            the guests that have yet to be started after this boot
    RUN/planned         the planned work that this node knows of
    STATE/NUMBER.log    events, and QEMU's messages
    STATE/NUMBER.KIND   records that must survive a power failure. KIND: arrival, copy, draft, unchanged.

Only the service's user can access these directories.
"""

from __future__ import annotations

import json
import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

from clusterd.host import kernel
from clusterd.host.process_stat import read_stat

ALLOWED = Path("/etc/clusterd-storages")


class Process(NamedTuple):
    """A process. Its start time distinguishes it from later ones with the same id."""

    pid: int
    start: int

    def state(self) -> str:
        """Return the process's state letter (proc(5)), or "" if it has exited."""
        with suppress(OSError):
            stat = read_stat(self.pid)
            # The main thread of a killed process ends first. Others may still be writing to a disk.
            if stat.start == self.start and not (stat.ended and stat.threads < 2):
                return stat.state
        return ""

    def exists(self) -> bool:
        return bool(self.state())

    def resident(self) -> int:
        """Return the bytes of memory that the process uses, or 0 if it has ended."""
        with suppress(OSError):
            return int(Path(f"/proc/{self.pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")
        return 0

    def is_paused(self) -> bool:
        return self.state() == "T"

    def send(self, number: int) -> None:
        """Send a signal, unless the process has ended."""
        with suppress(ProcessLookupError):
            handle = kernel.open_process(self.pid)
            try:
                if self.exists():
                    kernel.send_signal(handle, number)
            finally:
                os.close(handle)


class HostPaths(NamedTuple):
    """The directories of clusterd-guests.

    lab: the node's directory in a lab, or None on a real host. A lab node also keeps its local storages there.
    """

    lab: Path | None = None

    @property
    def in_lab(self) -> bool:
        return self.lab is not None

    @property
    def run(self) -> Path:
        return self.lab / "guests/run" if self.lab else Path("/run/clusterd-guests")

    @property
    def state(self) -> Path:
        return self.lab / "guests/state" if self.lab else Path("/var/lib/clusterd-guests")

    @property
    def allowed(self) -> Path | None:
        """The path of the storage allow list (allow_list.py), or None in a lab, where all storages are allowed."""
        return None if self.lab else ALLOWED

    def log(self, vmid: int) -> Path:
        return self.state / f"{vmid}.log"

    def console(self, vmid: int) -> Path:
        return self.run / f"{vmid}.console"

    def record(self, vmid: int, kind: str) -> Path:
        return self.state / f"{vmid}.{kind}"

    def recorded(self, kind: str) -> list[int]:
        """Return the numbers of the guests that have a state file named `NUMBER.KIND` for this `kind`."""
        return sorted(int(path.stem) for path in self.state.glob(f"*.{kind}") if path.stem.isdecimal())

    def process(self, name: str) -> Process | None:
        """Return the Process of the named QEMU instance, or None if it has exited."""
        found = read_record(self.run / name / "process")
        return Process(*found) if found and Process(*found).exists() else None

    def list_ha_guests(self) -> Iterator[tuple[str, Process, int, float]]:
        """Yield (name, process, patience, end of planned work) for each running protected guest.

        The patience is the number of seconds without a majority after which the guest is killed.
        """
        for path in self.run.glob("*/patience"):
            if (grace_period := read_record(path)) and (process := self.process(path.parent.name)):
                yield path.parent.name, process, grace_period, read_record(path.with_name("relaxed")) or 0.0


def write_record(path: Path, value: object, *, durable: bool = False) -> None:
    """Replace a small JSON file atomically. Raises OSError.

    durable: True to wait until the file has been flushed to disk.
    """
    fresh = path.with_name(f".{path.name}~")
    fresh.write_text(json.dumps(value))
    if durable:
        sync_path(fresh)
    fresh.replace(path)
    if durable:
        sync_path(path.parent)


def read_record(path: Path) -> Any:
    """Return the value in a JSON file, or None if the file is missing or invalid."""
    with suppress(FileNotFoundError, NotADirectoryError, ValueError):
        return json.loads(path.read_text())
    return None


def remove_record(path: Path) -> None:
    """Delete a record file if it exists, and flush the deletion to disk. Raises OSError."""
    with suppress(FileNotFoundError):
        path.unlink()
        sync_path(path.parent)


def sync_path(path: Path) -> None:
    """Wait until a file or a directory is on disk. Raises OSError."""
    descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
