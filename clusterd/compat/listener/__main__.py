"""clusterd-compat: accepts connections from programs written for corosync or pmxcfs, and passes them to clusterd.

It listens on libqb's socket names, which exist once per network namespace. clusterd does all further work (see
clusterd/compat/ipc/listener_protocol.py).

It must run as root for two reasons. Pacemaker accepts only a server that runs as root, and each program must be made
the owner of its shared files in /dev/shm. The only capability that it needs is CAP_CHOWN.

It writes to /dev/shm, which its mount namespace must share with the programs. When it serves the host's own daemon, it
also writes to /etc/corosync (for corosync), or to /run/pve-cluster and /var/lib/rrdcached (for pmxcfs).

Exit codes: 0 after a signal, 2 for an invalid command line or if another process serves the same programs, 1 for any
other failure.
"""

from __future__ import annotations

import asyncio
import os
import signal
import sys
import time
from collections.abc import Callable, Coroutine
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

import click

from clusterd.compat.listener import config_copy, restart_flag
from clusterd.compat.listener.daemon_link import DaemonLink
from clusterd.compat.listener.handshake import Acceptor
from clusterd.compat.listener.rrd_files import RrdFiles, installed_layout
from clusterd.compat.listener.shared_files import SharedFiles
from clusterd.control.codes import DEFAULT_SOCKET
from clusterd.control.compat_services import SERVICES
from clusterd.host.log import configure_logging
from clusterd.host.service_command import HELP_OPTIONS, invoke, level_option, socket_option, version_option
from clusterd.host.socket_names import NameTaken
from clusterd.host.systemd import Notifier
from transport.core import Log

REPLACED = -1
"""The result of `serve` if clusterd belongs to another version. The process must then run the installed one."""
_PAUSE = 1.0
"""Seconds before that. The installed version may still be another one."""
_REPEAT = 60.0
"""Seconds after which a job that has failed runs again."""


async def repeat(job: Callable[[], Coroutine[Any, Any, None]], log: Log) -> None:
    """Run a job forever, restarting it after unexpected errors. A failed job must not disconnect the programs."""
    while True:
        try:
            await job()
        except Exception as error:
            log.error("internal error", exc_info=error)
        await asyncio.sleep(_REPEAT)


async def serve(program: str, path: str, log: Log) -> int:
    """Accept programs until the process receives a signal, and return the exit code.

    Return REPLACED if the daemon has a different protocol version, in which case the caller re-executes this program.
    """
    loop, stop, notify = asyncio.get_running_loop(), asyncio.Event(), Notifier()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stop.set)
    # A program can make the removal of its files block (clusterd/compat/ipc/mapped_file.py), so a thread removes them.
    with SharedFiles(program) as files, ThreadPoolExecutor(1) as remover:
        daemon = DaemonLink(loop, program, path, lambda number: remover.submit(files.remove, number), log)
        acceptor = Acceptor(loop, daemon, files, log)
        try:
            acceptor.listen(SERVICES[program])
        except NameTaken as error:
            log.error(str(error))
            return 2
        notify.store(sock.fileno() for sock in acceptor.listening)
        helpers = [loop.create_task(daemon.follow())]
        owns_host = path == DEFAULT_SOCKET  # otherwise, the daemon is one of several, in a lab or a benchmark
        if owns_host and program == "pve2":
            restart_flag.remove()
            files_of_metrics = RrdFiles(installed_layout())
            helpers.append(loop.create_task(repeat(lambda: files_of_metrics.follow(path, log), log)))
        elif owns_host:
            helpers.append(loop.create_task(repeat(lambda: config_copy.follow(path, log), log)))
        log.info(f"accepting programs written for {program}")
        notify.ready(f"accepting programs written for {program}")
        stopping = loop.create_task(stop.wait())
        await asyncio.wait((*helpers, stopping), return_when=asyncio.FIRST_COMPLETED)
        if stop.is_set():
            notify.stopping("disconnecting programs")
        if owns_host and program == "pve2":
            restart_flag.create()
        if not stop.is_set():  # the next version inherits the names
            for sock in acceptor.listening:
                os.set_inheritable(os.dup(sock.fileno()), True)
        acceptor.close()
        daemon.close()
        for helper in helpers:
            if helper.done():
                helper.result()  # raises an unexpected error
                return REPLACED
            helper.cancel()
    return 0


@click.command("clusterd-compat", context_settings=HELP_OPTIONS)
@click.argument("program", type=click.Choice(list(SERVICES)), metavar="PROGRAM")
@socket_option
@level_option
@version_option()
def command(program: str, socket_path: str, log_level: str) -> int:
    """Let programs that were written for corosync or pmxcfs use clusterd. The process runs in the foreground; on
    SIGTERM, it disconnects the programs and exits.

    PROGRAM is the program to replace: corosync, or pve2 for pmxcfs.
    """
    status = asyncio.run(serve(program, socket_path, configure_logging(log_level)))
    if status == REPLACED:
        # If systemd restarted the service, it would also restart Pacemaker, which requires it.
        time.sleep(_PAUSE)
        os.execv(sys.executable, [sys.executable, *sys.orig_argv[1:]])
    return status


main = partial(invoke, command)

if __name__ == "__main__":
    sys.exit(main())
