"""Nodes in memory, and programs that are connected to their services for corosync."""

from __future__ import annotations

import asyncio
import struct
from types import SimpleNamespace
from unittest.mock import patch

from clusterd.compat.ipc.messages import RESPONSE_HEADER, CsError
from clusterd.compat.service import IpcService, Session
from clusterd.control.compat_services import SERVICES
from tests.clusterd.compat.fake_client import FakeClient
from tests.clusterd.compat.services import create_services
from tests.clusterd.memory import MemoryCluster
from tests.clusterd.server.handlers.views import views_of
from transport.core import SilentLog

PADDED = b"\xaa\xbb\xcc\xdd"  # clients send garbage as padding


class Program:
    """A program that is connected to a service."""

    def __init__(self, service: IpcService) -> None:
        self.client = FakeClient()
        self.session: Session = service.connect(self.client)

    def send(self, ident: int, body: bytes = b"") -> None:
        """Send a request. The response may follow later."""
        header = struct.pack("=i4si4s", ident, PADDED, 16 + len(body), PADDED)
        assert self.session.receive(header + body)

    def ask(self, ident: int, body: bytes = b"") -> tuple[int, bytes]:
        """Send a request. Return the error and the body of the response."""
        self.send(ident, body)
        return self.answer()

    def answer(self) -> tuple[int, bytes]:
        """Return the error and the body of the only new response."""
        (message,) = self.client.responses
        self.client.responses.clear()
        _, size, error = struct.unpack_from("=i4xi4xi4x", message)
        assert size == len(message)
        return error, message[RESPONSE_HEADER:]

    def expect(self, ident: int, body: bytes = b"") -> bytes:
        """Send a request that succeeds. Return the body of the response."""
        error, answer = self.ask(ident, body)
        assert error == CsError.OK
        return answer

    def events(self) -> list[tuple[int, bytes]]:
        """Return the ids and bodies of the new events."""
        events = [(struct.unpack_from("=i", event)[0], event[RESPONSE_HEADER:]) for event in self.client.events]
        assert all(struct.unpack_from("=i", event, 8)[0] == len(event) for event in self.client.events)
        self.client.events.clear()
        return events


class CompatNode:
    """A node in memory with the services of corosync, whose events it receives as in the daemon.

    admin: the handlers for changes of the cluster. Tests replace its methods.
    """

    def __init__(self, memory: MemoryCluster, number: int) -> None:
        self.memory, self.number = memory, number
        self.node = memory.hosts[number].node
        self.admin = SimpleNamespace()
        self.logged: list[str] = []
        handlers = SimpleNamespace(views=views_of(memory, self.node), admin=self.admin)
        self.programs = create_services(
            self.node, handlers, SilentLog(), record=lambda caller, topic, text: self.logged.append(text)
        )
        self._reported = 0
        self.pass_events()
        created = {name: SERVICES["corosync"][name] for name in ("quorum", "votequorum", "cfg")}
        with patch.dict(SERVICES, corosync=created):
            self.programs.create("corosync")

    def pass_events(self) -> None:
        """Pass the node's new events to the services."""
        events = self.memory.hosts[self.number].events
        for event in events[self._reported :]:
            self.programs.on_event(event)
        self._reported = len(events)

    def run(self, seconds: float) -> None:
        self.memory.run(seconds)
        self.pass_events()

    def connect(self, service: str) -> Program:
        return Program(self.programs.services[service])


async def settle(program: Program) -> tuple[int, bytes]:
    """Wait for the response to a request that takes longer, and return it."""
    while not program.client.responses:
        await asyncio.sleep(0)
    return program.answer()
