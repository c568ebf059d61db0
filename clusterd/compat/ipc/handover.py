"""Defines the messages between clusterd-compat and the daemon.

See docs/internals/wire-protocol.md, "Programs of corosync and pmxcfs".

clusterd-compat accepts programs, because they insist on a server that runs as root. It passes each connection to the
daemon, through a private Unix socket beside the daemon's local socket:

    clusterd-compat                          daemon
    START program                     ->              once
    CHECK number, program's process   ->
                                      <-     RESULT number, error, largest message
    SERVE number, program's process   ->              with the socket and the files of the rings
                                      <-     CLOSED number

When either side ends, the other closes all programs' connections.
"""

from __future__ import annotations

import os
import struct
from dataclasses import dataclass
from enum import IntEnum

from clusterd.compat.service import Credentials
from transport.errors import WireError

VERSION = 1
"""Raised with each change. After an upgrade, clusterd-compat restarts as soon as it receives another version."""
FILES = 7
"""The descriptors that come with SERVE: the socket, then header and data of the rings for requests, responses and
events."""
_REQUEST = struct.Struct("=BBxxIIII32s32s")  # version, kind, number, pid, uid, gid, service, name
_ANSWER = struct.Struct("=BBxxIiI")  # version, kind, number, error, largest message
MAX_SIZE = _REQUEST.size
_NOBODY = Credentials(0, 0, 0)


class Kind(IntEnum):
    START = 1
    CHECK = 2
    SERVE = 3
    RESULT = 4
    CLOSED = 5


def private_socket(path: str) -> str:
    """Return the path of the private socket that belongs to a local socket."""
    return f"{os.path.splitext(path)[0]}-compat.sock"  # noqa: PTH122  the listener does not load pathlib


@dataclass(frozen=True, slots=True)
class Request:
    """A message from clusterd-compat.

    number:      identifies the connection.
    credentials: those of the program's process.
    service:     the service to which it connects; in START, the program in the table of services.
    name:        the name of the program's process.
    """

    kind: Kind
    number: int = 0
    credentials: Credentials = _NOBODY
    service: str = ""
    name: str = ""

    def encode(self) -> bytes:
        process = self.credentials
        names = (self.service.encode()[:32], self.name.encode()[:32])
        return _REQUEST.pack(VERSION, self.kind, self.number, process.pid, process.uid, process.gid, *names)

    @classmethod
    def decode(cls, data: bytes) -> Request:
        """Raises WireError."""
        if len(data) != _REQUEST.size or data[0] != VERSION or data[1] not in (Kind.START, Kind.CHECK, Kind.SERVE):
            raise WireError(f"message of {len(data)} bytes, version {data[:1].hex()}, kind {data[1:2].hex()}")
        _, kind, number, pid, uid, gid, service, name = _REQUEST.unpack(data)
        return cls(Kind(kind), number, Credentials(pid, uid, gid), _text(service), _text(name))


@dataclass(frozen=True, slots=True)
class Answer:
    """A message from the daemon.

    error:       the errno with which to refuse the program, or 0.
    max_message: the size of the largest message, from which the client calculates the size of the rings.
    """

    kind: Kind
    number: int
    error: int = 0
    max_message: int = 0

    def encode(self) -> bytes:
        return _ANSWER.pack(VERSION, self.kind, self.number, self.error, self.max_message)

    @classmethod
    def decode(cls, data: bytes) -> Answer:
        """Raises WireError."""
        if len(data) != _ANSWER.size or data[0] != VERSION or data[1] not in (Kind.RESULT, Kind.CLOSED):
            raise WireError(f"message of {len(data)} bytes, version {data[:1].hex()}, kind {data[1:2].hex()}")
        _, kind, number, error, max_message = _ANSWER.unpack(data)
        return cls(Kind(kind), number, error, max_message)


def _text(field: bytes) -> str:
    return field.rstrip(b"\0").decode(errors="replace")
