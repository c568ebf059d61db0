"""Passes messages of local group members to the ring.

Messages sent in the same event loop iteration are batched, so that they share packets. The first two messages of an
iteration may be sent at once instead, if their senders have nothing more to send. While the ring has no room, messages
wait in order of arrival. At most TURN waiting messages are passed at a time, so that they do not delay the token.
"""

from __future__ import annotations

import asyncio
from collections import deque
from dataclasses import dataclass

from clusterd.control.errors import SentInPart
from clusterd.control.responses.status import Sent
from clusterd.server.handlers.context import HandlerContext
from transport.errors import QueueFull, Refused, TooLarge
from transport.groups import MAX_MESSAGE

TURN = 100
"""Maximum number of waiting messages passed to the ring at once. Passing them takes less than a millisecond."""
WAITING_BYTES = 64 << 20
"""Limit on the total size of the messages that wait for room on the ring."""
MESSAGE_COST = 64
"""Bytes counted for each message in addition to its content, so that empty messages are limited too."""


@dataclass(slots=True, eq=False)
class _Request:
    """The messages of one send request, queued until the ring has accepted all of them."""

    group: bytes
    pid: int
    messages: list[bytes]
    done: asyncio.Future[None]
    fragment: bool = False
    sent: int = 0


class GroupSenders:
    """Sends the messages of all local group members."""

    def __init__(self, context: HandlerContext) -> None:
        self._context = context
        self._loop = context.loop
        self._node = context.node
        self._driver = context.driver
        self._requests: deque[_Request] = deque()
        self._waiting_bytes = 0
        self._turn_due = False
        self._had_room = False  # at the start of this turn
        self._room = 0  # bytes that may still be passed to the ring in this turn
        self._last_sender = b"", 0  # the group and the process of the last message that was passed on without a turn

    async def send_group(self, group: bytes, pid: int, messages: list[bytes], timeout: float) -> Sent:
        """Send messages to all members of `group`, including the sender. Return once the ring has accepted them.

        The order of calls and messages is preserved. If the ring has no room, wait for up to `timeout` seconds.

        Raises SentInPart if only some of the messages have been sent. The following errors mean that nothing was sent:
        - BadArgument: the process is not a member of the group.
        - TooLarge: a message exceeds the size limit.
        - QueueFull: too much data is already waiting, or the timeout has expired.
        - NoQuorum: this node is leaving the cluster.
        """
        self._context.require_staying()
        self._node.groups.check_member(group, pid)
        largest = max(map(len, messages), default=0)
        if largest > MAX_MESSAGE:
            raise TooLarge(f"message too large: {largest} bytes (maximum {MAX_MESSAGE})")
        if not messages:
            return {"sent": 0}
        size = sum(map(len, messages)) + MESSAGE_COST * len(messages)
        if self._waiting_bytes + size > WAITING_BYTES:
            raise QueueFull(f"{self._waiting_bytes} bytes of group messages are already waiting for the ring")
        request = _Request(group, pid, messages, self._loop.create_future())
        self._requests.append(request)
        self._waiting_bytes += size
        self._start_turn()
        try:
            async with asyncio.timeout(timeout):
                await request.done
        except TimeoutError:
            if request.sent < len(messages):
                raise _error_of(
                    request, QueueFull(f"the ring did not accept all messages within {timeout:g} s")
                ) from None
        finally:
            self._waiting_bytes -= size
            self._drop_if_cancelled(request)
        return {"sent": len(messages)}

    def send_directly(
        self, group: bytes, pid: int, payload: bytes | memoryview, fragment: bool = False, more: bool = False
    ) -> asyncio.Future[None] | None:
        """Send one message to a group. Return None if the ring accepts it immediately.

        Otherwise, queue the message and return a future. The future completes when the ring accepts the message, or
        fails with Refused. Until then, the caller must not send another message. Cancelling the future drops the
        message. The call itself can also raise Refused.

        more: True if the sender has further requests. If False, the sender may be waiting for this message, so the
              message is sent without batching where possible.
        """
        self._context.require_staying()
        if not (more or self._turn_due or self._requests) and self._node.group_room():
            self._node.groups.multicast(group, pid, payload, fragment)
            self._driver.call_core(self._node.send_group_messages, True)
            if self._last_sender != (group, pid):  # many more may have sent something in this iteration
                self._last_sender = group, pid
                self._start_turn()
            return None
        self._start_turn()
        if self._requests or self._room <= 0:
            request = _Request(group, pid, [bytes(payload)], self._loop.create_future(), fragment)
            self._requests.append(request)
            request.done.add_done_callback(lambda _: self._drop_if_cancelled(request))
            return request.done
        self._node.groups.multicast(group, pid, payload, fragment)
        self._room -= len(payload) + MESSAGE_COST
        return None

    def _drop_if_cancelled(self, request: _Request) -> None:
        if request.done.cancelled() and request in self._requests:
            self._requests.remove(request)

    def refuse_waiting(self, error: Refused) -> None:
        """Fail all waiting senders with this error."""
        while self._requests:
            _finish(request := self._requests.popleft(), _error_of(request, error))

    def on_room(self) -> None:
        """Resume sending the queued messages, now that the ring has room again."""
        if self._turn_due:
            self._had_room = True
        elif self._requests:
            self._start_turn()

    def _start_turn(self) -> None:
        """Start a batch of messages, to be sent in the next iteration of the event loop."""
        if not self._turn_due:
            self._turn_due = True
            self._room = self._node.group_room()
            self._had_room = self._room > 0
            self._loop.call_soon(self._take_turn)

    def _take_turn(self) -> None:
        self._turn_due = False
        had_room = self._had_room
        self._driver.call_core(self._send_turn)
        if self._requests and had_room:  # otherwise, `on_room` is called
            self._start_turn()

    def _send_turn(self, now: float) -> None:
        """Add up to TURN queued messages to the current batch, if the ring has room for them. Then send the batch."""
        groups, requests = self._node.groups, self._requests
        room, turn = self._room, TURN
        while requests and turn > 0 and room > 0:
            request = requests[0]
            payload = request.messages[request.sent]
            try:
                groups.multicast(request.group, request.pid, payload, request.fragment)
            except Refused as error:  # the process has left the group in the meantime
                _finish(requests.popleft(), _error_of(request, error))
                continue
            turn -= 1
            room -= len(payload) + MESSAGE_COST
            request.sent += 1
            if request.sent == len(request.messages):
                _finish(requests.popleft(), None)
        self._node.send_group_messages(False, now)


def _finish(request: _Request, error: Exception | None) -> None:
    if request.done.done():  # cancelled in this iteration of the event loop: `send_group` checks `sent`
        return
    if error is None:
        request.done.set_result(None)
    else:
        request.done.set_exception(error)


def _error_of(request: _Request, why: Refused) -> Refused | SentInPart:
    """Return the error for a request whose remaining messages will not be sent."""
    return SentInPart(request.sent, len(request.messages), str(why)) if request.sent else why
