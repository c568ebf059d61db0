"""Ensures that the fencer (guests/fencing/fencer.py) is running before an HA guest starts."""

from __future__ import annotations

import asyncio
import os
import socket
import subprocess
import sys
import threading

from clusterd.client import Conflict, Failed, NoQuorum
from clusterd.host.process_stat import read_stat
from guests.core.majority import find_quorum_obstacles
from guests.fencing import fencer, watchdog
from guests.qemu.paths import HostPaths, Process, read_record, write_record
from guests.qemu.programs import run_program
from guests.service.host import Host

_START_TIMEOUT = 30.0  # seconds for the fencer of a lab
_starting = threading.Lock()


async def check_fencing(host: Host) -> None:
    """Raise Failed if this host cannot guarantee to kill its HA guests in time. The check is skipped in labs."""
    if host.paths.in_lab:
        return

    if host.launcher.uses_systemd:
        obstacle = await asyncio.to_thread(watchdog.find_obstacle)
    else:
        obstacle = "it has no systemd"
    if obstacle:
        node_name = (await host.cluster.connect()).node_name
        raise Failed(f"{node_name} cannot run HA guests: {obstacle}")


async def start_fencer(host: Host) -> None:
    """Start the fencer unless it is running. Raises ClientError if this node may not run HA guests."""
    status = await host.cluster.status()
    if not status["quorum"]["quorate"]:
        raise NoQuorum(f"an HA guest needs quorum: {status['quorum']['reason']}")
    if obstacles := find_quorum_obstacles(status):
        hint = "to start it anyway, first turn its HA off with `clusterctl ha remove`"
        raise Conflict(f"an HA guest cannot start: {'; '.join(obstacles)}", hint)

    await check_fencing(host)
    await keep_fencer(host)


async def keep_fencer(host: Host) -> None:
    """Restart the fencer in case it exited while a QEMU process was starting.

    When the fencer exits, all HA guests are killed. A QEMU process that did not exist yet would be missed, and would
    then run without fencing.
    """
    if host.paths.in_lab:
        await asyncio.to_thread(_keep_lab_fencer, host.paths, host.cluster.path)
    else:
        await asyncio.to_thread(run_program, "systemctl", "start", fencer.UNIT)


async def renew_fencer(host: Host) -> None:
    """Replace a running fencer, once in this service's life, so that both have the same version. Raises Failed."""
    async with host.renewing_fencer:
        if host.has_new_fencer:
            return
        if host.paths.in_lab:
            await asyncio.to_thread(_keep_lab_fencer, host.paths, host.cluster.path, renew=True)
        elif host.launcher.uses_systemd:
            state = await asyncio.to_thread(run_program, "systemctl", "show", "-P", "ActiveState", fencer.UNIT)
            if state.strip() == "active":
                await asyncio.to_thread(run_program, "systemctl", "reload", fencer.UNIT)
        host.has_new_fencer = True


def _keep_lab_fencer(paths: HostPaths, daemon: str, renew: bool = False) -> None:
    """Start a lab node's fencer unless it is running. Like systemd, wait until it reports that it is ready.

    daemon: the path of the node's daemon socket.
    renew:  replace a running process instead, and start none otherwise.
    """
    record = paths.run / "guard"
    with _starting, socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notifications:
        old = read_record(record)
        is_running = bool(old and Process(*old).exists())
        if is_running != renew:
            return

        notifications.bind("")  # the kernel chooses an abstract name
        notifications.settimeout(_START_TIMEOUT)
        abstract_name = notifications.getsockname()[1:].decode()
        environment = {**os.environ, "NOTIFY_SOCKET": f"@{abstract_name}"}
        if renew:
            environment["MAINPID"] = str(Process(*old).pid)
        role = "new-guard" if renew else "guard"
        command = [sys.executable, "-m", "guests", role, "--socket", daemon, "--lab", str(paths.lab)]

        child = subprocess.Popen(command, stdin=subprocess.DEVNULL, env=environment)
        try:
            notifications.recv(1)
        except TimeoutError:
            child.kill()
            child.wait()
            raise Failed("the fencer did not start", f"see {paths.lab}/services.log") from None
        child.returncode = 0  # prevents a warning: it outlives this process
        write_record(record, Process(child.pid, read_stat(child.pid).start))
