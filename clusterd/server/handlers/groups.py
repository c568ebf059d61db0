"""Connects local processes to closed process groups. The ring orders the messages of each group.

For clients of the local socket, all messages that the ring delivers in one wake-up are combined into one event.
Programs that use libcpg (clusterd/compat/corosync/cpg.py) receive each event separately. Outgoing messages are handled
in group_senders.py.

Invariant: between joining and leaving, a member receives every event of its group exactly once and in order.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Protocol

from clusterd.control.reserved_names import is_reserved_group
from clusterd.control.responses.status import GroupChange as ChangeShape
from clusterd.control.responses.status import GroupEvent
from clusterd.server.handlers.context import HandlerContext
from clusterd.server.handlers.group_senders import MESSAGE_COST
from transport.errors import BadArgument, QueueFull
from transport.groups import MAX_LOCAL_MEMBERS, GroupChange, GroupMessage, Reason

Leave = Callable[[Reason], None]
"""Ends a process's membership, with LEAVE or PROCDOWN as the reason. May be called repeatedly, even inside `push`."""

MAX_ORDINARY = MAX_LOCAL_MEMBERS - 256
"""Local members beyond this number can join only reserved groups, so that services always find room."""
EVENT_BYTES = 1 << 20
"""Size in bytes at which an event is complete. Larger batches are split into several events."""


class DirectMember(Protocol):
    """A local process that receives its group's events one at a time, until it has left the group."""

    pid: int

    def on_change(self, change: GroupChange) -> None: ...
    def on_message(self, message: GroupMessage) -> None: ...


@dataclass(slots=True, eq=False)
class _Member:
    """A client of the local socket, from its request to join a group until it leaves."""

    pid: int
    push: Callable[[GroupEvent], None]
    left: bool = False


@dataclass(slots=True, eq=False)
class _Group:
    """A process group that has members on this node.

    messages: the messages that the ring has delivered, but that have not yet been passed to socket clients.
    """

    inside: list[_Member] = field(default_factory=list)
    direct: tuple[DirectMember, ...] = ()
    joining: deque[_Member | DirectMember] = field(default_factory=deque)
    """Processes whose joins the ring has not yet ordered, in order of their requests. Some may have left already."""
    messages: list[tuple[int, int, bytes]] = field(default_factory=list)
    size: int = 0

    def push_messages(self) -> None:
        if self.messages:
            self.push_event(None)

    def push_event(self, change: ChangeShape | None) -> None:
        event: GroupEvent = {"messages": self.messages, "change": change}
        self.messages, self.size = [], 0
        for member in tuple(self.inside):  # a member that does not read may leave during the push
            member.push(event)


class ProcessGroups:
    """Manages the local members of all groups. The daemon passes events to `on_message` and `on_change`."""

    def __init__(self, context: HandlerContext) -> None:
        self._context = context
        self._node = context.node
        self._driver = context.driver
        self._groups: dict[bytes, _Group] = {}
        self._joining = 0  # pending joins in all groups

    # -- members ---------------------------------------------------------------------------------------------

    def join_group(self, group: bytes, pid: int, push: Callable[[GroupEvent], None]) -> Leave:
        """Add the process `pid` to `group`. Return a function that removes the process from the group again.

        group: the group's name, 1 to 128 arbitrary bytes.
        push:  receives the group's events. The first event is the membership change that lists this process in
               `joined`. `push` may be called before this method returns, but never after the process has been removed.
               It must not modify the event, block or raise.

        Raises NoQuorum if this node is leaving the cluster.
        Raises BadArgument if the process is already in the group or `pid` is 0.
        Raises QueueFull if this node has too many group members or pending joins.
        """
        if not pid:
            raise BadArgument("this process is not visible in the daemon's pid namespace, so its id is unknown")
        member = _Member(pid, push)
        self._join(group, member)
        return lambda reason: self._leave(group, member, reason)

    def join_directly(self, group: bytes, member: DirectMember) -> None:
        """Add a member that receives events one at a time, not in batches. Raises the same errors as `join_group`."""
        self._join(group, member)

    def leave_directly(self, group: bytes, member: DirectMember, reason: Reason) -> None:
        """Remove a member added by `join_directly`. The last event that it receives reports its own departure."""
        self._node.groups.leave(group, member.pid, reason)
        self._driver.call_core(self._node.pump)

    def _join(self, group: bytes, member: _Member | DirectMember) -> None:
        self._context.require_staying()
        if self._joining >= MAX_LOCAL_MEMBERS:  # a process that joins and leaves in a loop must not fill the queue
            raise QueueFull(f"{self._joining} joins from this node are already pending")
        count = sum(len(one.inside) + len(one.direct) + len(one.joining) for one in self._groups.values())
        if count >= MAX_ORDINARY and not is_reserved_group(group.decode(errors="replace")):
            raise QueueFull(f"this node already has {count} group members, and the rest is reserved for services")
        self._node.groups.join(group, member.pid)
        self._groups.setdefault(group, _Group()).joining.append(member)
        self._joining += 1
        self._driver.call_core(self._node.pump)

    def _leave(self, group: bytes, member: _Member, reason: Reason) -> None:
        if member.left:
            return
        member.left = True
        found = self._groups[group]
        if member in found.inside:
            found.inside.remove(member)
        self._drop_if_empty(group, found)
        self._node.groups.leave(group, member.pid, reason)
        self._driver.call_core(self._node.pump)

    def _drop_if_empty(self, group: bytes, found: _Group) -> None:
        if not found.inside and not found.direct and not found.joining:
            self._groups.pop(group, None)

    # -- events of the node ----------------------------------------------------------------------------------

    def on_message(self, event: GroupMessage) -> None:
        found = self._groups.get(event.group)
        if found is None:
            return
        for member in found.direct:
            member.on_message(event)
        if not found.inside or event.fragment:
            return
        payload, is_first = bytes(event.payload), not found.messages
        found.messages.append((*event.sender, payload))
        found.size += len(payload) + MESSAGE_COST
        if found.size >= EVENT_BYTES:
            found.push_event(None)
        elif is_first:
            self._driver.after_events(found.push_messages)

    def on_change(self, event: GroupChange) -> None:
        found = self._groups.get(event.group)
        if found is None:
            return
        change: ChangeShape = {
            "members": [*event.members],
            "joined": [(*member, reason.name.lower()) for member, reason in event.joined],
            "left": [(*member, reason.name.lower()) for member, reason in event.left],
        }
        found.push_event(change)
        for direct in found.direct:
            direct.on_change(event)
        for (node, pid), _ in event.left:
            if node == self._node.me:
                found.direct = tuple(direct for direct in found.direct if direct.pid != pid)
        for (node, _), reason in event.joined:
            if node == self._node.me and reason is Reason.JOIN:  # joins of this node arrive in order
                self._joining -= 1
                member = found.joining.popleft()
                if not isinstance(member, _Member):
                    found.direct += (member,)
                    member.on_change(event)
                elif not member.left:
                    found.inside.append(member)
                    member.push({"messages": [], "change": change})
        self._drop_if_empty(event.group, found)
