"""Lets commands and services call clusterd-guests on any node, through one closed process group.

The daemon admits only users who may change the cluster, and encrypts the messages. It also reports when a process or
its node is gone. A hung process is detected with the operation `ping`, which every version accepts.

Each message is a msgpack array: [VERSION, call ID, ID of the called node, True if sent by the caller, kind, fields].
A call starts with `request` from the caller and `accepted` from the service. Both sides may then send other kinds of
messages. The call ends when the service sends `done` or `error`, or when the caller sends `cancel`.
"""

from __future__ import annotations

import asyncio
import os
from collections import deque
from collections.abc import AsyncIterator, Callable
from contextlib import aclosing, asynccontextmanager, suppress
from typing import TYPE_CHECKING, Any, NamedTuple

import msgpack

from clusterd.client import AsyncClient, ClientError, Failed, LimitExceeded, OutcomeUnknown, Timeout
from clusterd.client.errors import from_wire
from guests.cluster.problems import START_HINT

if TYPE_CHECKING:
    from clusterd.control.responses.status import GroupEvent, Node

GROUP = "clusterd-guests"
VERSION = 1
ACCEPT_TIMEOUT = 10.0
"""Seconds within which a service must accept a call. An idle call is pinged at this interval."""
_START_TIMEOUT = 3.0  # seconds to wait for a service that may be starting or restarting
_MAX_WAITING = 1000  # unread messages of one call
_MAX_CALLS = 1000  # open calls of one service

Member = tuple[int, int]
"""A node's ID and a process ID."""


class ContactLost(OutcomeUnknown):
    """The other side of a call has disconnected. The operation may be complete, or may still be running."""


class Message(NamedTuple):
    kind: str
    fields: dict[str, Any]


class _CallKey(NamedTuple):
    """Identifies one side of a call. A service that calls itself has both sides."""

    call_id: bytes
    is_caller: bool


class Call:
    """One side of a remote call to clusterd-guests.

    node:      the ID of the called node.
    name:      how error messages refer to the other side.
    peer:      the process on the other side; None until the service has accepted the call.
    lost:      True if the other side has disconnected. Its earlier messages can still be read.
    cancelled: True if the caller has asked to abort the operation.
    finished:  True if the other side has sent `done` or `error`.
    received:  the number of messages received from the other side.
    """

    def __init__(self, exchange: Exchange, call_id: bytes, node: int, name: str, peer: Member | None) -> None:
        self._exchange = exchange
        self.key = _CallKey(call_id, is_caller=peer is None)
        self.node = node
        self.name = name
        self.peer = peer
        self.lost = False
        self.cancelled = False
        self.finished = False
        self.received = 0
        self._inbox: deque[Message] = deque()
        self._changed = asyncio.Event()

    async def send(self, kind: str, **fields: Any) -> None:
        """Send a message. If that fails, mark the call as lost."""
        data = msgpack.packb([VERSION, self.key.call_id, self.node, self.key.is_caller, kind, fields])
        while True:
            try:
                await self._exchange.cluster.send_group(GROUP, [data])
                return
            except ClientError as error:
                if self.lost or not isinstance(error, LimitExceeded):
                    self.on_lost()
                    return
            await asyncio.sleep(1.0)  # the ring is full; retry, or the other side would wait forever

    def poll(self) -> Message | None:
        """Return the next message, or None if none is waiting.

        If the other side has sent an error, raise that error. Raises ContactLost if it has disconnected.
        """
        if self._inbox:
            message = self._inbox.popleft()
            if message.kind == "error":
                raise from_wire(message.fields)
            return message
        if self.lost:
            raise ContactLost(f"lost contact with {self.name}", "run `clusterctl guest list` to see the outcome")
        return None

    async def receive(self) -> Message:
        """Wait for the next message and return it.

        If the other side has sent an error, raise that error. Raises ContactLost if it has disconnected.
        """
        while (message := self.poll()) is None:
            self._changed.clear()
            await self._changed.wait()
        return message

    async def expect(self, kind: str) -> dict[str, Any]:
        """Wait for a message of this kind and return its fields.

        Other kinds of messages are skipped, because a newer version may send additional ones.
        """
        while True:
            message = await self.receive()
            if message.kind == kind:
                return message.fields
            if message.kind in ("done", "cancel"):
                raise Failed(f"{self.name} has cancelled the operation")

    def on_message(self, message: Message) -> None:
        self.received += 1
        if message.kind == "cancel":
            self.cancelled = True
        if message.kind in ("done", "error"):
            self.finished = True

        if len(self._inbox) < _MAX_WAITING or self.finished:
            self._inbox.append(message)
        self._changed.set()

    def on_lost(self) -> None:
        self.lost = True
        self._changed.set()


class Exchange:
    """Manages this process's membership in the clusterd-guests process group, and its open calls.

    on_request: called for each incoming call, with the Call and the fields of its request. None in a command-line
                process, which accepts no calls.
    """

    def __init__(self, cluster: AsyncClient, on_request: Callable[[Call, dict[str, Any]], None] | None = None) -> None:
        self.cluster = cluster
        self.joined = asyncio.Event()
        self._on_request = on_request
        self._calls: dict[_CallKey, Call] = {}
        self._members: set[Member] = set()
        self._members_changed = asyncio.Event()
        self._this_process: Member = (0, 0)

    async def follow(self) -> None:
        """Join the process group, and pass each incoming message to its call.

        This runs until a ClientError is raised. All open calls are then marked as lost.
        """
        try:
            own_node = (await self.cluster.connect()).node_id
            async with aclosing(self.cluster.join_group(GROUP)) as events:
                async for event in events:
                    if not self.joined.is_set() and event["change"]:
                        own_pid = next(pid for node, pid, _ in event["change"]["joined"] if node == own_node)
                        self._this_process = (own_node, own_pid)
                        self.joined.set()
                    self._on_event(event)
        finally:
            self.joined.clear()
            for call in self._calls.values():
                call.on_lost()

    @asynccontextmanager
    async def call(self, node: Node, operation: str, user: str = "", /, **arguments: Any) -> AsyncIterator[Call]:
        """Call clusterd-guests on a node. Leaving the `with` block cancels the operation if it is still running.

        Raises Failed if the service is not running. Raises ContactLost if it disconnects or does not respond.

        user: the user who requested the operation, for the cluster log.
        """
        name = node["name"]
        if not node["online"]:
            raise Failed(f"{name} is offline")
        try:
            async with asyncio.timeout(_START_TIMEOUT):
                while not self._has_member_on(node["id"]):
                    self._members_changed.clear()
                    await self._members_changed.wait()
        except TimeoutError:
            raise Failed(f"clusterd-guests is not running on {name}", f"on {name}, run `{START_HINT}`") from None

        call = Call(self, os.urandom(16), node["id"], f"clusterd-guests on {name}", None)
        self._calls[call.key] = call
        watching = asyncio.create_task(self._watch(call))
        try:
            if not await _request(call, operation=operation, arguments=arguments, user=user):
                raise ContactLost(f"{call.name} is not responding", f"on {name}, run `{START_HINT}`")
            yield call
        finally:
            watching.cancel()
            del self._calls[call.key]
            if not call.finished:
                with suppress(TimeoutError):
                    async with asyncio.timeout(ACCEPT_TIMEOUT):
                        await call.send("cancel")

    def _has_member_on(self, node_id: int) -> bool:
        """Return True if a node has a process in the group. This process counts only if it accepts calls."""
        members = self._members if self._on_request else self._members - {self._this_process}
        return any(node == node_id for node, _ in members)

    async def _watch(self, call: Call) -> None:
        """Ping the called service whenever the call is idle, and mark the call as lost if there is no reply."""
        while not call.lost:
            received_before = call.received
            await asyncio.sleep(ACCEPT_TIMEOUT)
            if call.received != received_before:
                continue

            ping = Call(self, os.urandom(16), call.node, call.name, None)
            self._calls[ping.key] = ping
            try:
                with suppress(ClientError):
                    await _request(ping, operation="ping", arguments={})
            finally:
                del self._calls[ping.key]

            if not ping.received and call.received == received_before:
                call.on_lost()

    async def ask(self, node: Node, operation: str, /, **arguments: Any) -> dict[str, Any]:
        """Run an operation in a node's clusterd-guests, and return the result.

        If the operation fails, raise its error. See `call` for the other errors.
        """
        async with self.call(node, operation, **arguments) as call:
            return await call.expect("done")

    def forget(self, call: Call) -> None:
        """Remove a call that this service has answered."""
        del self._calls[call.key]

    def _on_event(self, event: GroupEvent) -> None:
        for node, pid, data in event["messages"]:
            with suppress(ValueError, TypeError):  # not a message of this version
                version, call_id, called_node, sent_by_caller, kind, fields = msgpack.unpackb(data)
                if version == VERSION and isinstance(call_id, bytes) and isinstance(fields, dict):
                    key = _CallKey(call_id, is_caller=not sent_by_caller)
                    self._on_message((node, pid), key, called_node, Message(str(kind), fields))

        if event["change"]:
            self._on_members({(node, pid) for node, pid in event["change"]["members"]})

    def _on_members(self, members: set[Member]) -> None:
        """Record the new members of the group, and mark each call whose other side has left as lost."""
        self._members = members
        self._members_changed.set()

        nodes = {node for node, _ in members}
        for call in self._calls.values():
            # Until a call is accepted, only the node of its other side is known.
            is_present = call.peer in members if call.peer else call.node in nodes
            if not is_present:
                call.on_lost()

    def _on_message(self, sender: Member, key: _CallKey, called_node: int, message: Message) -> None:
        call = self._calls.get(key)
        if call is not None:
            # The first process on the called node that answers is the other side from then on.
            sender_node, _ = sender
            if call.peer is None and sender_node == call.node:
                call.peer = sender
            if sender == call.peer and not call.lost and not call.finished:
                call.on_message(message)
            return

        own_node, _ = self._this_process
        if message.kind != "request" or called_node != own_node or key.is_caller:
            return
        if self._on_request is None or len(self._calls) >= _MAX_CALLS:
            return
        call = Call(self, key.call_id, called_node, "the other node", sender)
        self._calls[key] = call
        self._on_request(call, message.fields)


async def _request(call: Call, **fields: Any) -> bool:
    """Send a call's request, and return True if the service accepts it within ACCEPT_TIMEOUT.

    Raises ContactLost if the service disconnects.
    """
    try:
        async with asyncio.timeout(ACCEPT_TIMEOUT):
            await call.send("request", **fields)
            await call.expect("accepted")
    except TimeoutError:
        return False
    return True


@asynccontextmanager
async def open_exchange(cluster: AsyncClient) -> AsyncIterator[Exchange]:
    """Join the clusterd-guests process group for the duration of a command. May raise Denied, NoDaemon or Timeout."""
    exchange = Exchange(cluster)
    following = asyncio.create_task(exchange.follow())
    joining = asyncio.create_task(exchange.joined.wait())
    try:
        await asyncio.wait((following, joining), timeout=ACCEPT_TIMEOUT, return_when=asyncio.FIRST_COMPLETED)
        if following.done():
            following.result()  # raises its error
        if not joining.done():
            text = f"the daemon did not connect this command to clusterd-guests within {ACCEPT_TIMEOUT:g} s"
            raise Timeout(text, "nothing was changed; run `clusterctl status`")
        yield exchange
    finally:
        for task in (following, joining):
            task.cancel()
        await asyncio.gather(following, joining, return_exceptions=True)
