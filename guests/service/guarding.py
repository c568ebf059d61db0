"""Ensures that the guard is running before a protected guest starts (guests/fencing/guard.py)."""

from __future__ import annotations

import asyncio
import os
import socket
import subprocess
import sys
import threading
from collections.abc import Mapping

from clusterd.client import Conflict, Failed, NoQuorum
from clusterd.host.process_stat import read_stat
from guests.config.machine import Machine
from guests.config.storage import Volume
from guests.fencing import guard, watchdog
from guests.fencing.timing import find_quorum_obstacles
from guests.qemu.paths import HostPaths, Process, read_record, write_record
from guests.qemu.programs import run_program
from guests.service.host import Host

_START_TIMEOUT = 30.0  # seconds for the guard of a lab
_starting = threading.Lock()


def find_cached_disks(machine: Machine, volumes: Mapping[str, Volume]) -> list[str]:
    """Return a sentence for each shared disk to which the host's cache could write after the guest was killed."""
    writable = (disk for disk in machine.disks if disk.volume and not disk.read_only)
    return [f"{disk.key} needs cache=none" for disk in writable if volumes[disk.key].storage.shared and not disk.direct]


async def check_fencing(host: Host) -> None:
    """Raise Failed if this host cannot guarantee that its protected guests are killed in time. Labs skip this."""
    if host.paths.in_lab:
        return
    obstacle = await asyncio.to_thread(watchdog.find_obstacle) if host.launcher.uses_systemd else "it has no systemd"
    if obstacle:
        raise Failed(f"{(await host.cluster.connect()).node_name} cannot run protected guests: {obstacle}")


async def start_guard(host: Host) -> None:
    """Start the guard, unless it is running. Raises ClientError if this node may not run protected guests."""
    hint = "to run it anyway, first use `clusterctl guest unprotect`"
    status = await host.cluster.status()
    if not status["quorum"]["quorate"]:
        raise NoQuorum(f"a protected guest needs quorum: {status['quorum']['reason']}")
    if obstacles := find_quorum_obstacles(status):
        raise Conflict(f"a protected guest cannot start: {'; '.join(obstacles)}", hint)
    await check_fencing(host)
    await keep_guard(host)


async def keep_guard(host: Host) -> None:
    """Restart the guard if it exited while a QEMU was starting. The fence unit had nothing to kill at that time."""
    if host.paths.in_lab:
        await asyncio.to_thread(_keep_lab_guard, host.paths, host.cluster.path)
    else:
        await asyncio.to_thread(run_program, "systemctl", "start", guard.UNIT)


def _keep_lab_guard(paths: HostPaths, daemon: str) -> None:
    """Start the guard unless it is running, and wait until it is ready, as systemd does. daemon: the node's socket."""
    record = paths.run / "guard"
    with _starting, socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notifications:
        if (known := read_record(record)) and Process(*known).exists():
            return
        notifications.bind("")  # the kernel chooses an abstract name
        notifications.settimeout(_START_TIMEOUT)
        command = [sys.executable, "-m", "guests", "guard", "--socket", daemon, "--lab", str(paths.lab)]
        environment = {**os.environ, "NOTIFY_SOCKET": f"@{notifications.getsockname()[1:].decode()}"}
        child = subprocess.Popen(command, stdin=subprocess.DEVNULL, env=environment)
        try:
            notifications.recv(1)
        except TimeoutError:
            child.kill()
            child.wait()
            raise Failed("the guard of protected guests did not start", f"see {paths.lab}/services.log") from None
        child.returncode = 0  # prevents a warning: it outlives this process
        write_record(record, Process(child.pid, read_stat(child.pid).start))
