"""Runs clusterd-guests until it receives a signal. The guests keep running after the service exits."""

from __future__ import annotations

import asyncio
import fcntl
import os
import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import TYPE_CHECKING

from clusterd.client import ClientError
from clusterd.control.codes import STOP_RANK_KEY
from clusterd.host.systemd import Notifier
from guests.cluster import reports
from guests.qemu.paths import HostPaths
from guests.service import operations, reattach
from guests.service.console import web_relay
from guests.service.ha import planned_work
from guests.service.host import Host
from guests.service.lifecycle import cold_start
from guests.service.supervisor import Supervisor

if TYPE_CHECKING:
    from structlog.stdlib import BoundLogger

_RECONNECT = 0.1  # seconds
_THREADS = 1024  # each guest may leave one waiting for a storage that hangs; Python's default is as low as 5
_STOP_TIMEOUT = 8.0  # seconds for operations in progress to abort; the next service finishes the others


def run_service(socket: str, paths: HostPaths, log: BoundLogger) -> int:
    """Run the service and return the exit status: 0 after a signal, 1 after an internal error, 2 if it cannot run."""
    os.umask(0o077)
    try:
        for folder in (paths.run, paths.state):
            folder.mkdir(parents=True, exist_ok=True)
        lock = os.open(paths.run, os.O_RDONLY | os.O_CLOEXEC)  # stays open until the process exits
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        log.error(f"another clusterd-guests is already using {paths.run}")
        return 2
    except OSError as error:
        log.error(f"{error.filename}: {error.strerror}")
        return 2

    return asyncio.new_event_loop().run_until_complete(_serve(socket, paths, log))


async def _serve(socket: str, paths: HostPaths, log: BoundLogger) -> int:
    loop = asyncio.get_running_loop()
    stop = asyncio.Event()
    notifier = Notifier()
    loop.set_default_executor(ThreadPoolExecutor(_THREADS))
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stop.set)

    host = Host(socket, paths, log, operations.on_request)
    await reattach.adopt(host)
    running = ", ".join(map(str, sorted(host.instances)))
    log.info(f"started; guests that are running: {running or 'none'}")

    host.spawn(web_relay.serve(host, socket))
    booting = host.spawn(cold_start.start_after_boot(host))
    membership = host.spawn(_stay_in_group(host))
    supervising = host.spawn(_supervise(host))
    signalled = host.spawn(stop.wait())
    notifier.ready("managing this node's guests")
    await asyncio.wait([membership, supervising, signalled], return_when=asyncio.FIRST_COMPLETED)

    # It is the supervisor that relaxes the fencer for a planned restart, so it is cancelled only afterwards.
    notifier.stopping("stopping")
    booting.cancel()
    await planned_work.plan_restart_of_systemd(host)
    supervising.cancel()
    await _abort_operations(host)

    # Withdraw the report, so that other nodes need not wait until it expires.
    with suppress(ClientError):
        for key in (reports.KEY, STOP_RANK_KEY):
            await host.cluster.set_value(key, b"", timeout=1.0)
    return 0 if stop.is_set() else 1


async def _stay_in_group(host: Host) -> None:
    while True:
        with suppress(ClientError):
            await host.exchange.follow()
        await asyncio.sleep(_RECONNECT)
        host.on_reconnect()


async def _supervise(host: Host) -> None:
    await host.exchange.joined.wait()  # a report signals that this node accepts calls
    await Supervisor(host).run()


async def _abort_operations(host: Host) -> None:
    host.is_stopping = True
    for activity in host.activities.values():
        activity.aborted = "clusterd-guests is stopping"

    with suppress(TimeoutError):
        async with asyncio.timeout(_STOP_TIMEOUT):
            while host.activities:
                activity = next(iter(host.activities.values()))
                await activity.ended.wait()
                await asyncio.sleep(_RECONNECT)  # its caller gets the answer
