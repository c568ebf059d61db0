"""Stops and starts the programs of the old cluster stack, and the resource managers.

systemd is used if it is running. Otherwise, the programs are found by their names in /proc and started directly.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import subprocess
from pathlib import Path
from typing import NamedTuple

from clusterd.admin.processes import detached, replaced_units, service
from clusterd.client import Failed
from clusterd.control.compat_services import SERVICES
from clusterd.host.children import start_detached
from clusterd.host.process_stat import start_time
from clusterd.host.program import module_command
from clusterd.host.waiting import wait_until
from clusterd.state.node_paths import NodePaths

_STOP_TIMEOUT = 180.0
"""Seconds within which a program must exit. Proxmox VE's resource manager first reports to the other nodes."""
_UNIT_FOLDERS = ("/lib", "/usr/lib", "/usr/local/lib")
_NAME_BYTES = 15  # of a process's name in the kernel


class Program(NamedTuple):
    """A program of this host.

    unit:    its systemd unit.
    process: the name of its process.
    command: starts it on a host without systemd.
    """

    unit: str
    process: str
    command: tuple[str, ...]


PACEMAKER = Program("pacemaker", "pacemakerd", ("pacemakerd",))
LOCAL_MANAGER = Program("pve-ha-lrm", "pve-ha-lrm", ("pve-ha-lrm", "start"))
CLUSTER_MANAGER = Program("pve-ha-crm", "pve-ha-crm", ("pve-ha-crm", "start"))
COROSYNC = Program("corosync", "corosync", ("corosync",))
PMXCFS = Program("pve-cluster", "pmxcfs", ("pmxcfs",))
QDEVICE = Program("corosync-qdevice", "corosync-qdevice", ("corosync-qdevice",))


class CommandFailed(Failed):
    """Raised when a command of the old cluster stack exits with an error.

    output: the text that the command printed.
    """

    def __init__(self, command: str, output: str) -> None:
        super().__init__(f"{command}: {output}")
        self.output = output


def find_processes(name: str) -> list[int]:
    """Return the ids of all processes with this name, excluding processes in containers."""
    here, found = _namespace("self"), []
    for entry in Path("/proc").iterdir():
        with contextlib.suppress(OSError):
            is_named = entry.name.isdigit() and (entry / "comm").read_text().rstrip("\n") == name[:_NAME_BYTES]
            if is_named and _namespace(entry.name) == here and start_time(int(entry.name)) is not None:
                found.append(int(entry.name))
    return found


def _namespace(pid: str) -> Path:
    return Path("/proc", pid, "ns/pid").readlink()


def is_running(program: Program) -> bool:
    return bool(find_processes(program.process))


def is_installed(program: Program) -> bool:
    """Return True if the program is on the PATH. On a host with systemd, its package's unit must exist too."""
    units = (Path(folder, "systemd/system", f"{program.unit}.service") for folder in _UNIT_FOLDERS)
    return shutil.which(program.command[0]) is not None and (not service.has_systemd() or any(map(Path.exists, units)))


def stop(program: Program) -> bool:
    """Stop the program, and wait until it has exited. Return False if it was not running. Raises Failed."""
    if not is_running(program):
        return False
    if service.has_systemd():
        done = service.systemctl("stop", f"{program.unit}.service")
        if done.returncode:
            raise Failed(f"systemd could not stop {program.unit}: {done.stderr.strip()}")
    else:
        for pid in find_processes(program.process):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGTERM)
    if not wait_until(lambda: not is_running(program), _STOP_TIMEOUT):
        raise Failed(f"{program.process} is still running after {_STOP_TIMEOUT:.0f} s", "see its log")
    return True


def start(program: Program) -> None:
    """Start the program unless it is running. Raises Failed if systemd cannot start it."""
    if is_running(program):
        return
    if service.has_systemd():
        done = service.systemctl("start", f"{program.unit}.service")
        if done.returncode:
            text = f"systemd could not start {program.unit}: {done.stderr.strip()}"
            raise Failed(text, f"run journalctl -u {program.unit}")
        return
    try:
        start_detached(program.command)
    except OSError as error:
        raise Failed(f"cannot start {program.command[0]}: {error.strerror}") from None


def start_sockets(paths: NodePaths) -> None:
    """Start clusterd-compat's sockets for programs written for corosync and pmxcfs, unless systemd manages them."""
    for name in SERVICES if not service.uses_systemd(paths) else ():
        if not detached.is_running(paths, f"{replaced_units.PROGRAM}-{name}"):
            command = [*module_command("clusterd.compat.listener"), name, "--socket", paths.socket]
            detached.start_process(paths, f"{replaced_units.PROGRAM}-{name}", command, (0, 0))


def stop_sockets(paths: NodePaths) -> None:
    """Stop the clusterd-compat processes that `start_sockets` started."""
    for name in SERVICES:
        detached.stop_process(paths, f"{replaced_units.PROGRAM}-{name}")


def forbid_start(*stopped: Program) -> None:
    """Mask these programs' units, so that systemd starts them neither at boot nor as dependencies. Raises Failed."""
    if service.has_systemd():
        done = service.systemctl("mask", *(f"{program.unit}.service" for program in stopped))
        if done.returncode:
            raise Failed(f"systemd could not mask {stopped[0].unit}: {done.stderr.strip()}")


def allow_start(*stopped: Program) -> None:
    """Unmask the units that `forbid_start` masked. Raises Failed."""
    if service.has_systemd():
        done = service.systemctl("unmask", *(f"{program.unit}.service" for program in stopped))
        if done.returncode:
            raise Failed(f"systemd could not unmask {stopped[0].unit}: {done.stderr.strip()}")


def run(*command: str) -> str:
    """Run a command of the old stack and return its output. Raises Failed."""
    done = _run(*command)
    if done.returncode:
        raise CommandFailed(" ".join(command), (done.stderr or done.stdout).strip())
    return done.stdout


def read_output(*command: str) -> str:
    """Return a command's output, whatever its exit status is. Raises Failed if it cannot run."""
    return _run(*command).stdout


def _run(*command: str) -> subprocess.CompletedProcess[str]:
    try:
        return subprocess.run(
            command, input="", capture_output=True, text=True, errors="replace", check=False, timeout=_STOP_TIMEOUT
        )
    except FileNotFoundError:
        raise Failed(f"{command[0]} is not installed on this host") from None
    except subprocess.TimeoutExpired:
        raise Failed(f"{' '.join(command)} did not exit within {_STOP_TIMEOUT:.0f} s") from None
