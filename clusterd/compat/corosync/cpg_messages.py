"""Defines the messages between libcpg and its service.

Offsets in the comments are from the start of the message. The library copies each list of members into an array of
MAX_MEMBERS entries without checking its length. Source: corosync's ipc_cpg.h.
"""

from __future__ import annotations

import struct
from collections.abc import Sequence
from enum import IntEnum
from typing import NamedTuple

from clusterd.compat.ipc.messages import CsError, response
from transport.groups import GroupChange, GroupMessage, Member
from transport.ids import NodeId, RingId

MAX_MEMBERS = 128
MAX_PAYLOAD = (1 << 20) - 1024
"""The largest payload of an event, as in corosync. The library can never read an event of more than 1 MiB, nor those
after it."""


class Request(IntEnum):
    """The ids of requests."""

    JOIN = 0
    LEAVE = 1
    MULTICAST = 2
    MEMBERSHIP = 3
    LOCAL_GET = 4
    ITERATION_START = 5
    ITERATION_NEXT = 6
    ITERATION_END = 7
    FINALIZE = 8
    BUFFER_ALLOC = 9
    BUFFER_FREE = 10
    BUFFER_MULTICAST = 11
    FRAGMENT = 12


class Response(IntEnum):
    """The response ids. Newer versions of corosync answer all zero-copy requests with BUFFER."""

    JOIN = 0
    LEAVE = 1
    MEMBERSHIP = 3
    LOCAL_GET = 7
    ITERATION_START = 9
    ITERATION_NEXT = 10
    ITERATION_END = 11
    FINALIZE = 12
    BUFFER = 14
    FRAGMENT = 18


class Event(IntEnum):
    """The ids of events."""

    CHANGE = 4
    MESSAGE = 5
    RING = 13
    FRAGMENT = 17


class Part(IntEnum):
    """The position of a fragment in its message."""

    FIRST = 1
    CONTINUED = 2
    LAST = 3


class Listed(IntEnum):
    """The scope of an iteration: group names, the members of one group, or the members of all groups."""

    NAMES = 1
    ONE_GROUP = 2
    ALL = 3


# -- requests ------------------------------------------------------------------------------------------------

_NAME = struct.Struct("=16xI4x128s")  # length @16, group @24
_NAME_PID_FLAGS = struct.Struct("=16xI4x128sI4xI4x")  # pid @152, flags @160
_NAME_NUMBER = struct.Struct("=16xI4x128sI4x")  # pid or type @152
_HANDLE = struct.Struct("=16xQ")
_MULTICAST = struct.Struct("=32xI4x")  # size @32, payload @40
_FRAGMENT = struct.Struct("=32xI4xI4xI4x")  # size of the whole message @32, of the part @40, its place @48, data @56

SIZES: dict[int, int] = {
    Request.JOIN: _NAME_PID_FLAGS.size,
    Request.LEAVE: _NAME_NUMBER.size,
    Request.MULTICAST: _MULTICAST.size,
    Request.MEMBERSHIP: _NAME.size,
    Request.LOCAL_GET: 16,
    Request.ITERATION_START: _NAME_NUMBER.size,
    Request.ITERATION_NEXT: _HANDLE.size,
    Request.ITERATION_END: _HANDLE.size,
    Request.FINALIZE: 16,
    Request.BUFFER_ALLOC: 16,
    Request.BUFFER_FREE: 16,
    Request.BUFFER_MULTICAST: 16,
    Request.FRAGMENT: _FRAGMENT.size,
}
"""The minimum size of each request in bytes. The following functions require it."""


class JoinRequest(NamedTuple):
    """A request to join a group.

    length: the length of the group name according to the program. It may exceed `len(group)`.
    """

    length: int
    group: bytes
    pid: int
    flags: int


class Fragment(NamedTuple):
    """A part of a message of `total` bytes."""

    total: int
    part: int
    data: bytes


def read_join(message: bytes) -> JoinRequest:
    length, name, pid, flags = _NAME_PID_FLAGS.unpack_from(message)
    return JoinRequest(length, name[:length], pid, flags)


def read_group(message: bytes) -> bytes:
    length, name = _NAME.unpack_from(message)
    group: bytes = name[:length]
    return group


def read_iteration(message: bytes) -> tuple[bytes, int]:
    """Return an iteration request's group name and type. The name is meaningful only if the type is ONE_GROUP."""
    length, name, kind = _NAME_NUMBER.unpack_from(message)
    return name[:length], kind


def read_handle(message: bytes) -> int:
    handle: int = _HANDLE.unpack_from(message)[0]
    return handle


def read_multicast(message: bytes) -> memoryview | None:
    """Return the payload, or None if it is not complete."""
    (size,) = _MULTICAST.unpack_from(message)
    payload = memoryview(message)[_MULTICAST.size : _MULTICAST.size + size]
    return payload if len(payload) == size else None


def read_fragment(message: bytes) -> Fragment | None:
    """Return the fragment, or None if it is not complete."""
    total, size, part = _FRAGMENT.unpack_from(message)
    data = message[_FRAGMENT.size : _FRAGMENT.size + size]
    return Fragment(total, part, data) if len(data) == size else None


# -- responses -----------------------------------------------------------------------------------------------

_MEMBER = struct.Struct("=I4xI4xI4x")  # node, pid, reason
_COUNT = struct.Struct("=I4x")
_MEMBERSHIP_ENTRIES = 384
_ITERATION = struct.Struct("=I4x128sII")  # group @24, node @160, pid @164


def membership(error: CsError, members: Sequence[Member]) -> bytes:
    listed = b"".join([_MEMBER.pack(node, pid, 0) for node, pid in members])
    body = _COUNT.pack(len(members)) + listed.ljust(_MEMBERSHIP_ENTRIES * _MEMBER.size, b"\0")
    return response(Response.MEMBERSHIP, error, body)


def local_node(node: NodeId) -> bytes:
    return response(Response.LOCAL_GET, CsError.OK, _COUNT.pack(node))


def iteration_started(error: CsError, handle: int) -> bytes:
    return response(Response.ITERATION_START, error, struct.pack("=Q", handle))


def iteration_entry(error: CsError, group: bytes = b"", member: Member = Member(0, 0)) -> bytes:  # noqa: B008
    return response(Response.ITERATION_NEXT, error, _ITERATION.pack(len(group), group, *member))


# -- events --------------------------------------------------------------------------------------------------

# id, size, error, length of the group's name, the name, and three numbers @160, @168 and @176
_GROUP_EVENT = struct.Struct("=i4xi4xi4xI4x128sI4xI4xI4x")
_FRAGMENT_EVENT = struct.Struct("=i4xi4xi4xI4x128sI4xI4xI4xI4xI4x")
_RING = struct.Struct("=I4xQ")
_FRAGMENT_HEAD = struct.Struct("!IB")  # in the group message: size of the whole message, place of the part


def change_event(change: GroupChange) -> bytes:
    """Encode the event for a group membership change.

    The counts are in the order members, joined, left. The lists that follow are in the order members, left, joined.
    """
    rows = [
        *(_MEMBER.pack(node, pid, 0) for node, pid in change.members),
        *(_MEMBER.pack(node, pid, reason) for (node, pid), reason in change.left),
        *(_MEMBER.pack(node, pid, reason) for (node, pid), reason in change.joined),
    ]
    size = _GROUP_EVENT.size + _MEMBER.size * len(rows)
    counts = len(change.members), len(change.joined), len(change.left)
    head = _GROUP_EVENT.pack(Event.CHANGE, size, CsError.OK, len(change.group), change.group, *counts)
    return b"".join((head, *rows))


def message_head(message: GroupMessage) -> bytes:
    """Return the header of the event that delivers a message. The payload is not included."""
    group, size = message.group, len(message.payload)
    # the numbers instead of the enums' members save a tenth of the time
    return _GROUP_EVENT.pack(5, _GROUP_EVENT.size + size, 1, len(group), group, size, *message.sender)


def message_events(message: GroupMessage) -> list[bytes]:
    """Split a message that is larger than MAX_PAYLOAD into two fragments, and return an event for each."""
    payload = bytes(message.payload)
    halves = (Part.FIRST, payload[:MAX_PAYLOAD]), (Part.LAST, payload[MAX_PAYLOAD:])
    return [fragment_event(message.group, message.sender, Fragment(len(payload), *half)) for half in halves]


def ring_event(ring: RingId, members: Sequence[NodeId]) -> bytes:
    """Encode the event for a new ring.

    The member list overlaps the trailing padding of the C struct, so the event ends with 4 unused bytes.
    """
    nodes = struct.pack(f"={len(members) + 1}I", *members, 0)
    return response(Event.RING, CsError.OK, _RING.pack(ring.rep, ring.seq) + struct.pack("=I", len(members)) + nodes)


def encode_fragment(fragment: Fragment) -> bytes:
    """Return the payload of the group message for a fragment."""
    return _FRAGMENT_HEAD.pack(fragment.total, fragment.part) + fragment.data


def decode_fragment(payload: bytes) -> Fragment | None:
    """Return the fragment in a group message, or None if it is invalid."""
    if len(payload) < _FRAGMENT_HEAD.size:
        return None
    total, part = _FRAGMENT_HEAD.unpack_from(payload)
    return Fragment(total, part, payload[_FRAGMENT_HEAD.size :])


def fragment_event(group: bytes, sender: Member, fragment: Fragment) -> bytes:
    total, part, data = fragment
    size = _FRAGMENT_EVENT.size + len(data)
    numbers = total, len(data), *sender, part
    return _FRAGMENT_EVENT.pack(Event.FRAGMENT, size, CsError.OK, len(group), group, *numbers) + data
