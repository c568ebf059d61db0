"""Serves libcpg: closed process groups for programs that were written for corosync.

Programs that use libcpg share their groups with clients of the local socket (transport/groups.py). A connection can be
in one group at a time. Deliberate differences from corosync:

- A multicast waits while the ring has no room or its members are synchronizing, whereas corosync loses or refuses it.
  libcpg reports CS_ERR_TRY_AGAIN only when its 1 MiB buffer is full.
- A connection that has left its group may join again, even before its leave is complete.
- Zero-copy multicasts (cpg_zcb_*) are refused, as in newer versions of corosync. They use shared files, and this
  process must not map files that programs can truncate.
- libcpg copies member lists into arrays of MAX_MEMBERS entries without checking their length. Programs therefore
  cannot join a group that already has that many members. If a group grows larger anyway, its libcpg programs are
  disconnected.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from itertools import count

from clusterd.compat.corosync import cpg_messages as wire
from clusterd.compat.corosync.cpg_messages import MAX_MEMBERS, MAX_PAYLOAD, Listed, Part, Request, Response
from clusterd.compat.ipc.messages import REQUEST_HEADER, CsError, request_id, response
from clusterd.compat.programs import CompatServices
from clusterd.compat.service import Client, Credentials
from quorum.events import Verdict
from transport.errors import BadArgument, Refused
from transport.events import ConfigurationChange
from transport.groups import MAX_NAME, GroupChange, GroupMessage, Member, Reason

MAX_ITERATIONS = 16
"""Maximum number of open iterations of a connection. Programs may forget to end them."""
WANTS_RING = 1
"""Flag of a join: the program also wants to know the current ring."""


class Cpg:
    """The service that libcpg connects to."""

    name = "cpg"
    max_message = 1 << 20

    def __init__(self, services: CompatServices) -> None:
        self.node = services.node
        self.processes = services.handlers.processes
        self.senders = services.handlers.group_senders
        self.fencing = services.fencing
        self.check_access: Callable[[Credentials], int] = services.check_access
        self.may_join = services.may_join
        self.sessions: dict[CpgSession, None] = {}
        self.ring: ConfigurationChange | None = None
        """The active ring."""

    def connect(self, client: Client) -> CpgSession:
        session = CpgSession(self, client)
        self.sessions[session] = None
        return session

    def on_ring_active(self, change: ConfigurationChange, verdict: Verdict) -> None:
        """Report a new ring to all programs, whether they are in a group or not."""
        self.ring = change
        for session in self.sessions:
            session.send_ring()


class CpgSession:
    """A connected program."""

    def __init__(self, service: Cpg, client: Client) -> None:
        self.client = client
        self.service = service
        self.changes = 0
        """The number of membership changes that the program has received."""
        self.finished = False
        """True if the program wants no more events, or cannot receive them."""
        self._node = service.node
        self._processes = service.processes
        self._membership: Membership | None = None
        self._result: CsError | None = None  # of the message in the current request, if it had to wait
        self._waiting: asyncio.Future[None] | None = None  # done when the ring has accepted this message
        self._message_changes = 0  # `changes` at the first fragment of the current message
        self._missing = 0  # bytes that have not yet arrived of the current message
        self._handles = count(1)
        self._iterations: dict[int, Iterator[tuple[bytes, Member]]] = {}
        self._requests: dict[int, Callable[[bytes], None]] = {
            Request.JOIN: self._join,
            Request.LEAVE: self._leave,
            Request.MEMBERSHIP: self._get_members,
            Request.LOCAL_GET: lambda message: client.respond(wire.local_node(self._node.me)),
            Request.ITERATION_START: self._start_iteration,
            Request.ITERATION_NEXT: self._continue_iteration,
            Request.ITERATION_END: self._end_iteration,
            Request.FINALIZE: self._finalize,
            Request.BUFFER_ALLOC: self._refuse_buffer,
            Request.BUFFER_FREE: self._refuse_buffer,
            Request.BUFFER_MULTICAST: self._refuse_buffer,
        }

    @property
    def group(self) -> bytes:
        return b"" if self._membership is None else self._membership.group

    def receive(self, message: bytes) -> bool:
        """Handle a request. See `Session.receive`."""
        ident = request_id(message)
        if len(message) < wire.SIZES.get(ident, REQUEST_HEADER):
            self.client.disconnect(f"cpg: request {ident} is too short: {len(message)} bytes")
        elif ident == Request.MULTICAST:
            return self._take_result(self._multicast, message) is not None
        elif ident == Request.FRAGMENT:
            error = self._take_result(self._multicast_fragment, message)
            if error is None:
                return False
            self.client.respond(response(Response.FRAGMENT, error))
        elif request := self._requests.get(ident):
            request(message)
        else:
            self.client.report_invalid(message)
            self.client.respond(response(0, CsError.INVALID_PARAM))
        return True

    def close(self) -> None:
        """Close the session (see `Session.close`). The program leaves its group as if it had died."""
        self.finished = True
        self.service.sessions.pop(self, None)
        self._iterations.clear()
        if self._waiting is not None:
            self._waiting.cancel()
        self._end_membership(Reason.PROCDOWN)

    def send_ring(self) -> None:
        """Send the program an event with the id and members of the active ring."""
        ring = self.service.ring
        if ring is None or self.finished:
            return
        if len(ring.members) > MAX_MEMBERS:
            self.disconnect(f"the ring has {len(ring.members)} members")
            return
        self.client.send_event(wire.ring_event(ring.ring_id, ring.members))

    def disconnect(self, reason: str) -> None:
        """Disconnect the program, because there are more members than its library supports."""
        self.finished = True
        self.client.disconnect(f"cpg: {reason}, and libcpg supports at most {MAX_MEMBERS}")

    # -- membership ------------------------------------------------------------------------------------------

    def _join(self, message: bytes) -> None:
        self.client.respond(response(Response.JOIN, self._try_join(wire.read_join(message))))

    def _try_join(self, request: wire.JoinRequest) -> CsError:
        if self._membership is not None:
            return CsError.EXIST
        if request.length > MAX_NAME:
            return CsError.NAME_TOO_LONG
        if not request.group:
            return CsError.INVALID_PARAM
        if not self.service.may_join(self.client.credentials, request.group):
            return CsError.ACCESS
        if len(self._node.groups.members(request.group)) >= MAX_MEMBERS:
            return CsError.NO_RESOURCES
        self._membership = Membership(self, request.group, request.pid, bool(request.flags & WANTS_RING))
        try:
            self._processes.join_directly(request.group, self._membership)
        except Refused as error:
            self._membership = None
            return CsError.EXIST if isinstance(error, BadArgument) else CsError.TRY_AGAIN
        self.service.fencing.on_join(request.group)
        return CsError.OK

    def _leave(self, message: bytes) -> None:
        error = CsError.OK if self._end_membership(Reason.LEAVE) else CsError.NOT_EXIST
        self.client.respond(response(Response.LEAVE, error))

    def _end_membership(self, reason: Reason) -> bool:
        """Leave the group. Return False if the program is not in a group."""
        membership, self._membership = self._membership, None
        if membership is None:
            return False
        self._processes.leave_directly(membership.group, membership, reason)
        self.service.fencing.on_leave(membership.group)
        return True

    def _finalize(self, message: bytes) -> None:
        self.finished = True
        self._end_membership(Reason.PROCDOWN)
        self.client.respond(response(Response.FINALIZE))

    # -- messages --------------------------------------------------------------------------------------------

    def _take_result(self, send: Callable[[bytes], CsError | None], message: bytes) -> CsError | None:
        """Return the stored result of a postponed request if there is one. Otherwise, call `send`."""
        result, self._result = self._result, None
        return result or send(message)

    def _multicast(self, message: bytes) -> CsError | None:
        """Send a message. Return None if it has to wait until the ring accepts it."""
        payload = wire.read_multicast(message)
        if payload is None:
            self.client.report_invalid(message)
        if self._membership is None or payload is None:
            return CsError.NOT_EXIST
        return self._send(self._membership, payload, False)

    def _multicast_fragment(self, message: bytes) -> CsError | None:
        """Multicast one fragment of a large message.

        Fail if the program has been notified of a membership change since the first fragment, because new members would
        get an incomplete message. Also check that the fragments add up to the announced size, because libcpg does not
        check this on the receiving side.
        """
        fragment = wire.read_fragment(message)
        if self._membership is None or fragment is None:
            return CsError.NOT_EXIST
        total, part, data = fragment
        if part not in tuple(Part) or len(data) > MAX_PAYLOAD:
            return CsError.INVALID_PARAM
        if part == Part.FIRST:
            self._message_changes, self._missing = self.changes, total
        if self._message_changes != self.changes:
            return CsError.INTERRUPT
        self._missing -= len(data)
        if self._missing < 0 or (part == Part.LAST and self._missing):
            self._missing = 0
            return CsError.INVALID_PARAM
        return self._send(self._membership, wire.encode_fragment(fragment), True)

    def _send(self, membership: Membership, payload: bytes | memoryview, fragment: bool) -> CsError | None:
        more = self.client.has_more_requests
        try:
            waiting = self.service.senders.send_directly(membership.group, membership.pid, payload, fragment, more)
        except Refused:  # this node is leaving the cluster
            return CsError.TRY_AGAIN
        if waiting is None:
            return CsError.OK
        self._waiting = waiting
        waiting.add_done_callback(self._on_accepted)
        return None

    def _on_accepted(self, done: asyncio.Future[None]) -> None:
        """Resume a postponed multicast request, now that the ring has accepted or rejected its message."""
        self._waiting = None
        if done.cancelled():  # the program has disconnected
            return
        self._result = CsError.OK if done.exception() is None else CsError.TRY_AGAIN
        if not self.finished:
            self.client.resume()

    def _refuse_buffer(self, message: bytes) -> None:
        """Refuse a zero-copy request. clusterd-compat deletes the buffer file that the library has created."""
        self.client.respond(response(Response.BUFFER, CsError.NOT_SUPPORTED))

    # -- lists -----------------------------------------------------------------------------------------------

    def _get_members(self, message: bytes) -> None:
        members = self._node.groups.members(wire.read_group(message))
        too_many = len(members) > MAX_MEMBERS
        self.client.respond(wire.membership(CsError.TOO_BIG, []) if too_many else wire.membership(CsError.OK, members))

    def _start_iteration(self, message: bytes) -> None:
        group, kind = wire.read_iteration(message)
        groups = self._node.groups
        if kind not in tuple(Listed):
            self.client.respond(wire.iteration_started(CsError.INVALID_PARAM, 0))
        elif len(self._iterations) >= MAX_ITERATIONS:
            self.client.respond(wire.iteration_started(CsError.NO_RESOURCES, 0))
        else:
            names = [group] if kind == Listed.ONE_GROUP else groups.names()
            handle = next(self._handles)
            if kind == Listed.NAMES:
                self._iterations[handle] = iter([(name, Member(0, 0)) for name in names])
            else:  # the lists share the members with the table of groups
                self._iterations[handle] = _members_of([(name, groups.members(name)) for name in names])
            self.client.respond(wire.iteration_started(CsError.OK, handle))

    def _continue_iteration(self, message: bytes) -> None:
        iteration = self._iterations.get(wire.read_handle(message))
        if iteration is None:
            self.client.respond(wire.iteration_entry(CsError.LIBRARY))
        elif entry := next(iteration, None):
            self.client.respond(wire.iteration_entry(CsError.OK, *entry))
        else:
            self.client.respond(wire.iteration_entry(CsError.NO_SECTIONS))

    def _end_iteration(self, message: bytes) -> None:
        known = self._iterations.pop(wire.read_handle(message), None) is not None
        self.client.respond(response(Response.ITERATION_END, CsError.OK if known else CsError.LIBRARY))


class Membership:
    """A program's membership in a process group. It lasts from the join until the ring has delivered the leave.

    receiving: the senders whose fragmented messages this program has started to receive.
    """

    def __init__(self, session: CpgSession, group: bytes, pid: int, wants_ring: bool) -> None:
        self.group = group
        self.pid = pid
        self._session = session
        self._wants_ring = wants_ring
        self._receiving: set[Member] = set()

    def on_change(self, change: GroupChange) -> None:
        session = self._session
        session.changes += 1
        self._receiving.difference_update(member for member, _ in change.left)
        if session.finished:
            return
        if len(change.members) > MAX_MEMBERS:
            session.disconnect(f"a group has {len(change.members)} members")
            return
        session.client.send_event(wire.change_event(change))
        if self._wants_ring:
            self._wants_ring = False
            session.send_ring()

    def on_message(self, message: GroupMessage) -> None:
        if self._session.finished:
            return
        if message.fragment:
            self._on_fragment(message)
        elif len(message.payload) > MAX_PAYLOAD:  # only clients of the local socket send these
            self._receiving.discard(message.sender)
            for event in wire.message_events(message):
                self._session.client.send_event(event)
        else:
            self._session.client.send_event(wire.message_head(message), message.payload)

    def _on_fragment(self, message: GroupMessage) -> None:
        """Forward a fragment of a large message to the program, unless the program missed the first fragment."""
        fragment = wire.decode_fragment(bytes(message.payload))
        if fragment is None:
            return
        if fragment.part == Part.FIRST:
            self._receiving.add(message.sender)
        if message.sender in self._receiving:
            self._session.client.send_event(wire.fragment_event(message.group, message.sender, fragment))
        if fragment.part == Part.LAST:
            self._receiving.discard(message.sender)


def _members_of(groups: list[tuple[bytes, list[Member]]]) -> Iterator[tuple[bytes, Member]]:
    return ((group, member) for group, members in groups for member in members)
