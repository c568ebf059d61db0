"""Defines the local paths of clusterd-guests, and identifies the processes whose IDs are stored there.

    RUN/NAME/           one QEMU process. NAME is the VM's ID, or `VMID-disks` if the process only copies disks.
                        The helpers of images.py use `VMID-merge` and `import-PID`, and keep their `log` here.
        process         the process ID and start time
        launch          the launch time, and the VM's configuration and disk sizes at that time
        patience        the grace period, only for an HA guest; see guests/config/ha_settings.py
        relaxed         the boot time until which the VM needs no majority; see guests/core/planned_work.py
        frozen, held    exist while the VM may be frozen or paused for copying its disks; see quiescing.py
        booted          exists once the VM has found a system to boot
        output          locked until all of QEMU's output has been written to the console file and the log
        monitor, power  two QMP sockets: one for the service, and one for use during host shutdown
        serialN, agent  the sockets of the serial ports and of the guest agent
        keys/keys.psk   the TLS key of a transfer
    RUN/VMID.console    the output of the VM's first serial port since its last start on this node
    RUN/boot            the guests that have yet to be started after this boot
    RUN/planned         the planned work that this node knows of
    STATE/VMID.log      events, and QEMU's messages
    STATE/VMID.KIND     records that must survive a power failure. KIND is one of:
        arrival         an incoming migration; see guests/service/migration/incoming.py
        copy            a replica; see guests/service/replication/replica_store.py
        draft           a volume transaction; see guests/service/storage/volume_transaction.py
        unchanged       the stamps of raw disks; see guests/service/transfer/raw_disk_stamps.py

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
    """A process. Its start time distinguishes it from later ones with the same ID."""

    pid: int
    start: int

    def state(self) -> str:
        """Return the process's state letter (proc(5)), or "" if it has exited."""
        with suppress(OSError):
            stat = read_stat(self.pid)
            # The main thread of a killed process exits first. Others may still be writing to a disk.
            has_exited = stat.ended and stat.threads < 2
            if stat.start == self.start and not has_exited:
                return stat.state
        return ""

    def exists(self) -> bool:
        return bool(self.state())

    def resident(self) -> int:
        """Return the bytes of memory that the process uses, or 0 if it has exited."""
        with suppress(OSError):
            fields = Path(f"/proc/{self.pid}/statm").read_text().split()
            resident_pages = int(fields[1])
            return resident_pages * os.sysconf("SC_PAGE_SIZE")
        return 0

    def is_paused(self) -> bool:
        return self.state() == "T"

    def send(self, number: int) -> None:
        """Send a signal, unless the process has exited."""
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
        """Return the IDs of the guests that have a state file named `VMID.KIND` for this `kind`."""
        return sorted(int(path.stem) for path in self.state.glob(f"*.{kind}") if path.stem.isdecimal())

    def process(self, name: str) -> Process | None:
        """Return the Process of the named QEMU instance, or None if it has exited."""
        record = read_record(self.run / name / "process")
        if not record:
            return None
        process = Process(*record)
        return process if process.exists() else None

    def list_ha_guests(self) -> Iterator[tuple[str, Process, int, float]]:
        """Yield (name, process, grace period, end of planned work) for each running HA guest.

        The grace period is the number of seconds without a majority after which the guest is killed. The end of planned
        work is the boot time until which the guest needs no majority, or 0.
        """
        for path in self.run.glob("*/patience"):
            grace_period = read_record(path)
            if not grace_period:
                continue

            name = path.parent.name
            process = self.process(name)
            if not process:
                continue

            relaxed_until = read_record(path.with_name("relaxed")) or 0.0
            yield name, process, grace_period, relaxed_until


def write_record(path: Path, value: object, *, durable: bool = False) -> None:
    """Replace a small JSON file atomically. Raises OSError.

    durable: True to wait until the file has been flushed to disk.
    """
    temporary = path.with_name(f".{path.name}~")
    temporary.write_text(json.dumps(value))
    if durable:
        sync_path(temporary)

    temporary.replace(path)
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
