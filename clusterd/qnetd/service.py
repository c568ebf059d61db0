"""Runs the arbiter until the process receives a signal."""

from __future__ import annotations

import asyncio
import errno
import os
import signal
import socket
import warnings
from pathlib import Path
from typing import Any

from clusterd.control.client_errors import Failed
from clusterd.host.sockets import listen
from clusterd.host.systemd import Notifier
from clusterd.qnetd.identity import load_identity
from clusterd.qnetd.limits import AddressLog
from clusterd.qnetd.local_socket import LocalSocket
from clusterd.qnetd.registry import Registry
from clusterd.qnetd.server import ArbiterServer
from clusterd.qnetd.state import StateDirectory
from quorum.device.arbiter import Arbiter
from transport.core import Log
from transport.errors import Refused
from transport.io.alarm import clock

_BACKLOG = 128


def serve(address: str, port: int, state: Path, path: str, log: Log) -> int:
    """Serve until the process receives a signal. Return the exit code."""
    warnings.simplefilter("ignore", UserWarning)  # cryptography would print one for each odd field that a client sends
    try:
        listening = listen(address, port)
    except OSError as error:
        text = f"cannot listen on {address or 'all addresses'}, port {port}: {os.strerror(error.errno or 0)}"
        if error.errno == errno.EADDRINUSE:
            text += f"; to find the program that uses it, run as root: ss -ltnp 'sport = :{port}'"
        log.error(text)
        return 1
    try:
        return asyncio.run(_serve(listening, state, path, log))
    except Failed as error:
        log.error(f"{error.message}: {error.hint}")
    except (OSError, Refused) as error:
        log.error(f"cannot start: {error}")
    return 1


async def _serve(listening: socket.socket, state: Path, path: str, log: Log) -> int:
    """Run the arbiter and return the exit code. Raises Failed, Refused or OSError if it cannot start."""
    log = AddressLog(log, clock)
    loop, stop, notify = asyncio.get_running_loop(), asyncio.Event(), Notifier()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stop.set)
    errors = InternalErrors(stop, log)
    loop.set_exception_handler(errors.handle)
    files = StateDirectory(state, log)
    registry = Registry(load_identity(files), files, log)
    server = ArbiterServer(Arbiter(files.read_records(), clock(), log), registry, files, log)
    port = listening.getsockname()[1]
    local = await LocalSocket(server, port).start(path)
    network = await loop.create_server(server.new_connection, sock=listening, backlog=_BACKLOG)
    notify.ready("listening")
    log.info(f"listening on port {port}; {len(registry.clusters)} enrolled clusters")
    await stop.wait()
    notify.stopping("stopping")
    network.close()
    local.close()
    server.close()
    files.close()
    return 1 if errors.found else 0


class InternalErrors:
    """Stops the service after an unhandled exception, because the arbiter must not vote with an inconsistent state.

    found: True once such an exception has occurred.
    """

    def __init__(self, stop: asyncio.Event, log: Log) -> None:
        self.found = False
        self._stop = stop
        self._log = log

    def handle(self, _: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        """Log an unhandled exception from the event loop, and stop the service unless it is an OSError."""
        error = context.get("exception") or context["message"]
        if isinstance(error, OSError):  # of the network, for example too many open files
            self._log.warning(f"{context['message']}: {error.strerror or error}")
            return
        reason = type(error).__name__ if isinstance(error, BaseException) else error
        self._log.error(f"internal error, exiting so that the service restarts: {reason}", exc_info=error)
        self.found = True
        self._stop.set()
