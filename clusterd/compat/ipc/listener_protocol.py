"""Defines the messages between clusterd-compat and the daemon.

See docs/internals/wire-protocol.md, "Programs of corosync and pmxcfs".

Programs written for corosync or pmxcfs require a server that runs as root, so clusterd-compat accepts their
connections. It passes each connection to the daemon through a private Unix socket next to the daemon's local socket.

clusterd-compat sends:

    START    once, with the set of services to load: corosync or pve2
    CHECK    to ask whether a process may connect
    SERVE    to pass a connection, with its socket and its ring buffer files

The daemon sends:

    RESULT   to answer CHECK, with an error code and the maximum message size
    CLOSED   to report that a connection has been closed

Every message except START has a number that identifies the connection. CHECK and SERVE also identify the process.
When either side exits, the other closes the connections of all programs.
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
    """Return the path of the private socket for clusterd-compat, given the path of the daemon's local socket."""
    return f"{os.path.splitext(path)[0]}-compat.sock"  # noqa: PTH122  the listener does not load pathlib


@dataclass(frozen=True, slots=True)
class Request:
    """A message from clusterd-compat to the daemon.

    number:      identifies the connection.
    credentials: the pid, uid and gid of the connecting process.
    service:     the service that the process connects to. In START, the set of services to load: corosync or pve2.
    name:        the name of the connecting process.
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
        """Decode a request. Raises WireError."""
        if len(data) != _REQUEST.size or data[0] != VERSION or data[1] not in (Kind.START, Kind.CHECK, Kind.SERVE):
            raise WireError(f"message of {len(data)} bytes, version {data[:1].hex()}, kind {data[1:2].hex()}")
        _, kind, number, pid, uid, gid, service, name = _REQUEST.unpack(data)
        return cls(Kind(kind), number, Credentials(pid, uid, gid), _text(service), _text(name))


@dataclass(frozen=True, slots=True)
class Answer:
    """A message from the daemon to clusterd-compat.

    error:       the errno with which to refuse the connecting program, or 0.
    max_message: the maximum message size, from which the program calculates the size of the ring buffers.
    """

    kind: Kind
    number: int
    error: int = 0
    max_message: int = 0

    def encode(self) -> bytes:
        return _ANSWER.pack(VERSION, self.kind, self.number, self.error, self.max_message)

    @classmethod
    def decode(cls, data: bytes) -> Answer:
        """Decode an answer. Raises WireError."""
        if len(data) != _ANSWER.size or data[0] != VERSION or data[1] not in (Kind.RESULT, Kind.CLOSED):
            raise WireError(f"message of {len(data)} bytes, version {data[:1].hex()}, kind {data[1:2].hex()}")
        _, kind, number, error, max_message = _ANSWER.unpack(data)
        return cls(Kind(kind), number, error, max_message)


def _text(field: bytes) -> str:
    return field.rstrip(b"\0").decode(errors="replace")
