"""A daemon's IPC server and clusterd-compat in one event loop, with a service for tests."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

from clusterd.compat.ipc import messages
from clusterd.compat.ipc.server import IpcServer
from clusterd.compat.listener.daemon_link import DaemonLink
from clusterd.compat.listener.handshake import Acceptor
from clusterd.compat.listener.shared_files import SharedFiles
from clusterd.compat.programs import CompatServices
from clusterd.compat.service import Client, Credentials
from tests.clusterd.compat.services import create_services
from tests.transport.security.world import ListLog

ECHO, EVENTS, IGNORE, POSTPONE, FAIL, DISCONNECT = range(6)
"""Requests to the service: return the body; send as many events as the body has bytes; ..."""


class EchoSession:
    def __init__(self, client: Client) -> None:
        self.client = client
        self.received: list[bytes] = []
        self.postpone = True
        self.closed = 0

    def receive(self, message: bytes) -> bool:
        ident, body = messages.request_id(message), message[messages.REQUEST_HEADER :]
        if ident == POSTPONE and self.postpone:
            return False
        self.received.append(message)
        if ident == FAIL:
            raise ZeroDivisionError
        if ident == DISCONNECT:
            self.client.disconnect("it wanted to")
        if ident == EVENTS:
            for _ in body:
                self.client.send_event(messages.response(7, body=body))
        if ident in (ECHO, EVENTS, POSTPONE):
            self.client.respond(messages.response(ident, body=body))
        return True

    def close(self) -> None:
        self.closed += 1


class EchoService:
    """Its name contains the process id, because other tests may run in the same network namespace."""

    name = f"echo-{os.getpid()}"
    max_message = 65536

    def __init__(self, _: object = None) -> None:
        self.error = 0
        self.sessions: list[EchoSession] = []

    def check_access(self, credentials: Credentials) -> int:
        return self.error

    def connect(self, client: Client) -> EchoSession:
        self.sessions.append(EchoSession(client))
        return self.sessions[-1]


@dataclass
class Site:
    """The running parts. Programs connect to `service.name`."""

    service: EchoService
    services: CompatServices
    server: IpcServer
    link: DaemonLink
    log: ListLog

    @property
    def session(self) -> EchoSession:
        return self.service.sessions[-1]


@asynccontextmanager
async def site(place: Path) -> AsyncIterator[Site]:
    """Run the server and the listener. place: a directory for the private socket."""
    loop, log = asyncio.get_running_loop(), ListLog()
    services = create_services(None, None, log)
    service = EchoService()
    services.services[service.name] = service
    server = IpcServer(loop, str(place / "clusterd.sock"), services, loop.call_soon, log)
    server.start()
    with SharedFiles(service.name) as files:
        link = DaemonLink(loop, "none", str(place / "clusterd.sock"), files.remove, log)
        acceptor = Acceptor(loop, link, files, log)
        acceptor.listen([service.name])
        following = loop.create_task(link.follow())
        yield Site(service, services, server, link, log)
        acceptor.close()
        following.cancel()
        link.close()
        server.close()
