"""Provides closed process groups: named groups whose messages and membership changes are totally ordered.

It is modeled on corosync's closed process group service (cpg_overview(8)) and uses the same reason codes. A process
joins a group by name. Only the members of a group receive its messages. Messages and membership changes are delivered
in a single total order.

The membership table changes only when a join, a leave or a synchronization barrier is delivered. Nodes that stay in the
same ring therefore have identical tables. A member is a (node, pid) pair. A process may join many groups, but each
group only once.

When a node returns from another ring or after a restart, its processes count as new members, even if their pids are
unchanged. They are reported as leaving and then joining again, because this node missed the messages that they sent in
the meantime.
"""

from __future__ import annotations

import struct
from collections import Counter, deque
from dataclasses import dataclass
from enum import IntEnum
from typing import NamedTuple

from transport.codec import Reader, Writer
from transport.core import Log
from transport.errors import BadArgument, QueueFull, TooLarge, WireError
from transport.events import ConfigurationChange
from transport.ids import NodeId
from transport.service import Multicast, Service

MAX_NAME = 128  # bytes, CPG_MAX_NAME_LENGTH
MAX_MESSAGE = 1 << 20
MAX_LOCAL_MEMBERS = 4096
_LEAST_VIEW = 16384  # bytes above which a view is cheaper than a copy
_VERSION = 1
_JOIN, _LEAVE, _MESSAGE, _FRAGMENT = 1, 2, 3, 4
_HEAD = struct.Struct("!BBII")  # version, kind, pid, length of the group name that follows


class Reason(IntEnum):
    """The reason why a member is listed in a GroupChange (cpg_confchg_reason_t)."""

    JOIN = 1
    LEAVE = 2
    NODEDOWN = 3
    NODEUP = 4
    PROCDOWN = 5


class Member(NamedTuple):
    """A process in a group."""

    node: NodeId
    pid: int


@dataclass(frozen=True, slots=True)
class GroupChange:
    """A group's new membership. It is reported only if a local process is a member or has just left."""

    group: bytes
    members: tuple[Member, ...]
    joined: tuple[tuple[Member, Reason], ...] = ()
    left: tuple[tuple[Member, Reason], ...] = ()


@dataclass(slots=True)
class GroupMessage:
    """A message to a group that has a local member.

    payload:  the content. A large payload is a memoryview of the ring message, to avoid a copy.
    fragment: True if the payload is one part of a libcpg message that is larger than MAX_MESSAGE.
    """

    group: bytes
    sender: Member
    payload: bytes | memoryview
    fragment: bool = False


class Groups(Service):
    """Tracks all process groups as seen by one node.

    After the synchronization barrier of a ring configuration, all group members are on nodes in that configuration.
    """

    name = "groups"

    def __init__(self, me: NodeId, log: Log) -> None:
        self._me = me
        self._log = log
        self._groups: dict[bytes, set[Member]] = {}
        self._groups_here: set[bytes] = set()  # groups with a member on this node
        self._local: dict[bytes, set[int]] = {}  # memberships requested by local processes, including pending ones
        self._members: tuple[NodeId, ...] = ()  # members of the ring
        self._stayed: set[NodeId] | None = None  # nodes in all configurations since the last barrier; None at first
        self.events: deque[GroupChange | GroupMessage | Multicast] = deque()
        self._memberships: Counter[NodeId] = Counter()  # number of group memberships on each node
        self.malformed = 0

    # ---- local processes

    def join(self, group: bytes, pid: int) -> None:
        """Request membership in `group` for the local process `pid`.

        The request is confirmed by a GroupChange that lists the process in `joined`.

        Raises BadArgument if the name is invalid or the process has already joined.
        Raises QueueFull if this node already has MAX_LOCAL_MEMBERS memberships.
        """
        _check_name(group)
        if pid in self._local.get(group, ()):
            raise BadArgument(f"process {pid} is already in this group")
        if sum(len(p) for p in self._local.values()) >= MAX_LOCAL_MEMBERS:
            raise QueueFull(f"this node already has the maximum of {MAX_LOCAL_MEMBERS} group members")
        self._local.setdefault(group, set()).add(pid)
        self._queue_message(_JOIN, group, pid, bytes([Reason.JOIN]))

    def leave(self, group: bytes, pid: int, reason: Reason = Reason.LEAVE) -> None:
        """Remove a local process from `group`. Raises BadArgument if the process is not a member.

        reason: PROCDOWN if the process exited without leaving the group.
        """
        self.check_member(group, pid)
        self._local[group].discard(pid)
        if not self._local[group]:
            del self._local[group]
        self._queue_message(_LEAVE, group, pid, bytes([reason]))

    def multicast(self, group: bytes, pid: int, payload: bytes | memoryview, fragment: bool = False) -> None:
        """Send a message to all members of `group`, including the sender.

        Raises BadArgument if the sender is not a member, and TooLarge if the payload exceeds MAX_MESSAGE bytes.
        """
        self.check_member(group, pid)
        if len(payload) > MAX_MESSAGE:
            raise TooLarge(f"group message too large: {len(payload)} bytes (maximum {MAX_MESSAGE})")
        self._queue_message(_FRAGMENT if fragment else _MESSAGE, group, pid, payload)

    def check_member(self, group: bytes, pid: int) -> None:
        """Raise BadArgument if the local process `pid` has not asked to join `group`, or has since left it."""
        if pid not in self._local.get(group, ()):
            raise BadArgument(f"process {pid} is not in this group")

    # ---- views

    def names(self) -> list[bytes]:
        """Return the names of all groups in the ring."""
        return sorted(self._groups)

    def members(self, group: bytes) -> list[Member]:
        """Return the members of `group` on all nodes."""
        return sorted(self._groups.get(group, ()))

    # ---- ordered events

    def on_configuration(self, change: ConfigurationChange, now: float) -> None:
        """Record the new ring's members, and which of them have moved to it together with this node.

        A node that has restarted or been in another ring in between does not count as having moved along.
        """
        self._members = change.members
        came = {self._me, *change.transitional_members}
        self._stayed = came if self._stayed is None else self._stayed & came

    def receive(self, sender: NodeId, payload: bytes, now: float) -> None:
        """Handle a message that the ring has delivered on the process group channel."""
        self.receive_from(sender, payload, 0)

    def receive_from(self, sender: NodeId, data: bytes, offset: int, tail: bytes | memoryview = b"") -> None:
        """Handle a message like `receive`, but read it from `data` at `offset` to avoid a copy.

        tail: the message body, if it is separate from the header in `data`. This happens only for messages that this
              node sent (see `Delivery`).
        """
        if self._stayed is not None and sender not in self._stayed:
            return  # the sender is new here, and none of its processes are members until the barrier passes
        try:
            kind, group, pid, body = _decode(data, offset)
        except WireError:
            self.malformed += 1
            return
        member = Member(sender, pid)
        present = self._groups.get(group, ())
        if kind >= _MESSAGE:
            if group in self._groups_here and member in present:
                self.events.append(GroupMessage(group, member, tail or body, kind == _FRAGMENT))
        elif kind == _JOIN:
            if member in present:
                return
            if self._memberships[sender] >= MAX_LOCAL_MEMBERS:
                self.malformed += 1  # a correct node never exceeds the limit; all nodes ignore the same joins
                return
            self._memberships[sender] += 1
            self._apply_change(group, joined={member: Reason.JOIN})
        elif member in present:
            self._memberships[sender] -= 1
            reason = Reason.PROCDOWN if body == bytes([Reason.PROCDOWN]) else Reason.LEAVE
            self._apply_change(group, left={member: reason})

    def sync_state(self) -> bytes:
        """Return this node's group memberships, excluding joins that have not been delivered yet."""
        mine = [(g, m.pid) for g in sorted(self._groups) for m in sorted(self._groups[g]) if m.node == self._me]
        writer = Writer().u8(_VERSION).u32(len(mine))
        for group, pid in mine:
            writer.blob(group).u32(pid)
        return writer.done()

    def sync_activate(self, states: dict[NodeId, bytes], now: float) -> None:
        """Replace the table of groups with the memberships reported by all nodes of the ring."""
        members, new = self._members, dict[bytes, set[Member]]()
        for node in sorted(members):
            try:
                for group, pid in _decode_state(states.get(node, b"")):
                    new.setdefault(group, set()).add(Member(node, pid))
            except WireError:
                self.malformed += 1
        stayed = set(members) if self._stayed is None else self._stayed & set(members)
        for group in sorted({*new, *self._groups}):
            before, after = self._groups.get(group, set()), new.get(group, set())
            same = {member for member in before & after if member.node in stayed}
            joined = dict.fromkeys(after - same, Reason.NODEUP)
            left = dict.fromkeys(before - same, Reason.NODEDOWN)
            if joined.keys() & left.keys():
                self._apply_change(group, left=left)
                left = {}
            if joined or left:
                self._apply_change(group, joined, left)
        self._stayed = set(members)
        self._memberships = Counter(member.node for group in self._groups.values() for member in group)

    def next_event(self) -> GroupChange | GroupMessage | Multicast | None:
        return self.events.popleft() if self.events else None

    # ---- helpers

    def _apply_change(
        self, group: bytes, joined: dict[Member, Reason] | None = None, left: dict[Member, Reason] | None = None
    ) -> None:
        joined, left = joined or {}, left or {}
        concerned = group in self._groups_here
        members = self._groups.setdefault(group, set())
        members.update(joined)
        members.difference_update(left)
        if any(member.node == self._me for member in members):
            self._groups_here.add(group)
            concerned = True
        else:
            self._groups_here.discard(group)
        after = tuple(sorted(members))
        if not members:
            del self._groups[group]
        if concerned:
            self.events.append(GroupChange(group, after, tuple(sorted(joined.items())), tuple(sorted(left.items()))))

    def _queue_message(self, kind: int, group: bytes, pid: int, body: bytes | memoryview) -> None:
        self.events.append(Multicast(_HEAD.pack(_VERSION, kind, pid, len(group)) + group, tail=body))


def _check_name(group: bytes) -> None:
    if not 0 < len(group) <= MAX_NAME:
        raise BadArgument(f"a group name must be 1 to {MAX_NAME} bytes long; this one has {len(group)}")


def _decode(data: bytes, offset: int) -> tuple[int, bytes, int, bytes | memoryview]:
    """Decode the group message at `offset` into (kind, group, pid, body). Raises WireError if it is malformed.

    For speed, the header is unpacked with a single struct.
    """
    name = offset + _HEAD.size
    if len(data) < name:
        raise WireError(f"group message too short: {len(data) - offset} bytes (minimum {_HEAD.size})")
    version, kind, pid, length = _HEAD.unpack_from(data, offset)
    if version != _VERSION or not _JOIN <= kind <= _FRAGMENT:
        raise WireError(f"unsupported group message: version {version}, kind {kind}")
    start = name + length
    if length > MAX_NAME or start > len(data):
        raise WireError(f"invalid group name length {length} in a message of {len(data) - offset} bytes")
    return kind, data[name:start], pid, memoryview(data)[start:] if len(data) > _LEAST_VIEW else data[start:]


def _decode_state(blob: bytes) -> list[tuple[bytes, int]]:
    reader = Reader(blob)
    version, count = reader.u8(), reader.u32()
    if version != _VERSION or count > MAX_LOCAL_MEMBERS:
        raise WireError(f"unsupported group state: version {version}, {count} members")
    return [(reader.blob(MAX_NAME), reader.u32()) for _ in range(count)]
