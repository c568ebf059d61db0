"""Replaces the system's resolver with a name server that can fail or hang."""

from __future__ import annotations

import socket
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from clusterd.daemon import address_book
from clusterd.daemon.address_book import AddressBook
from transport.checksum import append_checksum
from transport.core import SilentLog


class NameServer:
    """names: host name -> IP addresses. asked: the names of all lookups."""

    def __init__(self) -> None:
        self.names: dict[str, list[str]] = {}
        self.asked: list[str] = []
        self.answers = threading.Event()
        self.answers.set()

    def fail(self, hangs: bool) -> None:
        self.names = {}
        if hangs:
            self.answers.clear()

    def getaddrinfo(self, name: str, *_: object, **__: object) -> list[tuple[Any, ...]]:
        self.asked.append(name)
        self.answers.wait()
        if name not in self.names:
            raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")
        return [(socket.AF_INET6 if ":" in ip else socket.AF_INET, 0, 0, "", (ip, 0)) for ip in self.names[name]]


@pytest.fixture
def name_server(monkeypatch: pytest.MonkeyPatch) -> Iterator[NameServer]:
    server = NameServer()
    monkeypatch.setattr(socket, "getaddrinfo", server.getaddrinfo)
    monkeypatch.setattr(address_book, "REFRESH_TIMEOUT", 0.01)
    yield server
    server.answers.set()


def open_book(state: Path) -> AddressBook:
    """Return the address book of a daemon that has just started."""
    book = AddressBook(state, SilentLog())

    def save(name: str, data: bytes) -> None:
        (state / name).write_bytes(append_checksum(data))

    book.start_saving(save)
    return book
