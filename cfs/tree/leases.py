"""Manages leases: named exclusive rights, each with a queue of waiting sessions.

The lease NAME is stored as the file `priv/lease/NAME`. Its first line names the holder, and the remaining lines name
the waiting sessions, in order. A lease is therefore stored, transferred, compared and watched like any file, but only
Kind.LEASE changes it. The file is deleted when its last line is removed.

This module never reads a clock. The end of a session is reported by the session's own node, or by the other members
once that node has left (clusterd/node/leases.py).

Each holder has a fencing token: the log index at which the lease was granted. A later holder therefore always has a
greater token. A transaction with the condition (`priv/lease/NAME`, token) is refused once the holder has changed or the
lease is free.
"""

from __future__ import annotations

import re
from datetime import UTC, datetime
from enum import IntEnum
from typing import NamedTuple

from cfs.tree.chunked_bytes import Content
from cfs.tree.operations import Code, Kind, Operation
from transport.codec import Reader, Writer
from transport.errors import WireError
from transport.ids import NodeId

DIRECTORY = "priv/lease"
SESSION_BYTES = 16
MAX_LEASES = 1024
"""Maximum number of leases held at the same time."""
MAX_QUEUE = 64
"""Maximum length of one lease's queue, including the holder."""
TEXT_BYTES = 200
_LINE = re.compile(
    r"(?:holds|waits) node ([0-9]{1,5}) since ([0-9TZ:-]{20}) token ([0-9]{1,20}) session ([0-9a-f]{32}): (.*)"
)


class QueueEntry(NamedTuple):
    """An entry in a lease's queue: the holder or a waiting session.

    since:   the UTC time at which the session acquired the lease or started to wait.
    token:   the holder's fencing token; 0 = waiting.
    session: a random id, new for each request.
    text:    the purpose, as given by the requester.
    """

    node: NodeId
    since: str
    token: int
    session: bytes
    text: str


class Action(IntEnum):
    """An action on a lease. The numbers are stored in the log and must never be reused."""

    ACQUIRE = 1  # take the lease or join its queue; a session already in the queue keeps its place
    TRY = 2  # take the lease now or fail
    RELEASE = 3  # remove these sessions; the next one in the queue gets the lease


class LeaseRequest(NamedTuple):
    """A request for a lease, sent as the data of a Kind.LEASE operation.

    It is encoded as u8 action, u8 n, n session ids of 16 bytes each, and the text. Only RELEASE may have n > 1.
    """

    action: Action
    sessions: tuple[bytes, ...]
    text: str = ""

    def encode(self) -> bytes:
        writer = Writer().u8(self.action).u8(len(self.sessions))
        for session in self.sessions:
            writer.raw(session)
        return writer.raw(self.text.encode()).done()

    @classmethod
    def decode(cls, data: bytes) -> LeaseRequest:
        """Decode the data of an untrusted operation. Raises WireError."""
        reader = Reader(data)
        number, count = reader.u8(), reader.u8()
        if number not in _ACTIONS or not 0 < count <= MAX_QUEUE or (count > 1 and number != Action.RELEASE):
            raise WireError(f"lease: action {number} is unknown or invalid for {count} sessions")
        sessions = tuple(reader.raw(SESSION_BYTES) for _ in range(count))
        if reader.left > TEXT_BYTES:
            raise WireError(f"lease: text too long: {reader.left} bytes (maximum {TEXT_BYTES})")
        try:
            text = reader.rest().decode()
        except UnicodeDecodeError as error:
            raise WireError("lease: the text is not UTF-8") from error
        if text != clean_text(text):
            raise WireError("lease: the text contains control characters")
        return cls(Action(number), sessions, text)


_ACTIONS = frozenset(Action)


def lease_path(name: str) -> str:
    """Return the path of the file that stores the lease `name`."""
    return f"{DIRECTORY}/{name}"


def lease_name(path: str) -> str:
    """Return the name of the lease that is stored at `path`, or an empty string for any other path."""
    name = path[len(DIRECTORY) + 1 :] if path.startswith("priv/lease/") else ""
    return "" if "/" in name else name


def is_lease_path(path: str) -> bool:
    """Return True for the lease directory and everything below it, which only Kind.LEASE may change."""
    return path.startswith(DIRECTORY) and (len(path) == len(DIRECTORY) or path[len(DIRECTORY)] == "/")


def clean_text(text: str) -> str:
    """Convert `text` to a single line without control characters, truncated to TEXT_BYTES bytes."""
    plain = "".join(" " if ord(letter) < 32 or 127 <= ord(letter) < 160 else letter for letter in text)
    return plain.encode(errors="replace")[:TEXT_BYTES].decode(errors="ignore")


def lease_operation(name: str, request: LeaseRequest) -> Operation:
    """Return the operation for a lease request. The caller must set its id, writer and time."""
    return Operation(b"", Kind.LEASE, lease_path(name), request.encode())


def parse_queue(data: Content) -> list[QueueEntry]:
    """Parse a lease's file. Return the holder, followed by the waiting sessions.

    The result is empty if the content is not a valid queue. Such a file may have been written before leases existed.
    """
    queue = []
    for line in bytes(data).decode(errors="replace").split("\n")[:MAX_QUEUE]:
        found = _LINE.fullmatch(line)
        if found is None:
            break
        queue.append(QueueEntry(int(found[1]), found[2], int(found[3]), bytes.fromhex(found[4]), found[5]))
    return queue if queue and queue[0].token else []


def format_queue(queue: list[QueueEntry]) -> bytes:
    """Return the content of the file that stores this queue."""
    return "".join(
        f"{'holds' if token else 'waits'} node {node} since {since} token {token} session {session.hex()}: {text}\n"
        for node, since, token, session, text in queue
    ).encode()


def parse_time(since: str) -> float:
    """Return the Unix time of a queue entry's `since`; 0 if it is not a valid time."""
    try:
        return datetime.fromisoformat(since).timestamp()
    except ValueError:
        return 0.0


def apply_request(
    queue: list[QueueEntry], request: LeaseRequest, by: Operation, index: int
) -> tuple[list[QueueEntry], Code, int]:
    """Apply a lease request that was logged at `index`. Return the new queue, and the code and detail of the Result.

    The detail depends on the action:

        ACQUIRE, TRY          the fencing token, or 0 if the session must wait
        TRY, lease is taken   the node that holds the lease
        ACQUIRE, queue full   the maximum queue length
        RELEASE               the number of sessions removed
    """
    now = f"{datetime.fromtimestamp(by.time // 1_000_000_000, UTC):%Y-%m-%dT%H:%M:%SZ}"
    if request.action is Action.RELEASE:
        left = [queued for queued in queue if queued.session not in request.sessions]
        if left and not left[0].token:
            left[0] = left[0]._replace(token=index, since=now)
        return left, Code.OK, len(queue) - len(left)
    session = request.sessions[0]
    for queued in queue:
        if queued.session == session:
            return queue, Code.OK, queued.token
    if queue and request.action is Action.TRY:
        return queue, Code.EXISTS, queue[0].node
    if len(queue) >= MAX_QUEUE:
        return queue, Code.NO_SPACE, MAX_QUEUE
    token = 0 if queue else index
    return [*queue, QueueEntry(by.writer, now, token, session, request.text)], Code.OK, token
