"""Serves one client of the local socket: its hello message, its requests in order of arrival, and its subscriptions.

To limit memory use, each client may have at most one incomplete message and `Limits.in_flight` pending requests. Only
one response may exceed the write buffer's high-water mark. A client is disconnected if it violates the protocol, or
does not read for `Limits.stall_timeout` seconds. Such disconnects are counted, but not logged.

Clients take turns on the event loop (time_budget.py). For a client with write permission, the first request is handled
immediately, and further requests wait for a turn. For a read-only client, all requests and events wait for a turn.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Protocol, TypeGuard, cast

from pydantic import ValidationError

from cfs.tree.permissions import may_read_history
from clusterd.auth.credentials import CHECK_INTERVAL, Peer, peer_of
from clusterd.control import errors, frames
from clusterd.control.codes import PROTOCOL, TASK_CLIENT
from clusterd.control.requests.base import Request
from clusterd.control.requests.groups import Lease
from clusterd.control.responses.status import SocketCounts
from clusterd.server.connections.client_requests import ClientRequests
from clusterd.server.connections.handler import HandledOperation
from clusterd.server.connections.recording import OnAnswer
from clusterd.server.connections.session import Session
from clusterd.server.connections.subscriptions import Subscription
from clusterd.server.connections.uploads import PIECE_BYTES, Contents
from transport.errors import ClusterError
from transport.io.repeat import Repeater

if TYPE_CHECKING:
    from clusterd.server.connections.server import ControlServer

_SMALL_MESSAGE = 64 * 1024  # enough for clients that may not write
_FEW_ITEMS = 1024  # likewise; each invalid item costs time
_AROUND_DATA = 64 * 1024  # bytes of a request in addition to the content of a file
_MAX_ITEMS = 16_384
_MAX_ID = 1 << 53
_NOT_FORWARDED = ("only the web service may pass on a session or API token", "send it to the HTTP API")
_LOGGED_OUT = ("this session or API token is not valid, or no longer valid", "log in again")


class Node(Protocol):
    """The node properties that the server includes in its hello message and in error responses."""

    @property
    def node_id(self) -> int: ...
    @property
    def node_name(self) -> str: ...
    @property
    def cluster_name(self) -> str: ...
    @property
    def version(self) -> str: ...
    @property
    def max_file_bytes(self) -> int: ...
    @property
    def log_index(self) -> int: ...


class Connection(asyncio.Protocol):
    """The asyncio protocol for one accepted socket. Operation handlers use it as their `Client`.

    peer:   the connected process.
    caller: the connected process, plus the web user for whom it acts, if any. All permissions depend on the caller.
    """

    peer: Peer
    caller: Peer

    def __init__(self, server: ControlServer) -> None:
        self._server = server
        self._node = server.node
        self._limits = server.limits
        self._reader = frames.Reader(_SMALL_MESSAGE, _FEW_ITEMS)
        self._contents = Contents(0)
        self._requests = ClientRequests(server, self)
        self._subscriptions: dict[int, Subscription] = {}
        self._recorded: dict[int, OnAnswer] = {}  # the unanswered requests that belong in the record
        self._greeted = False
        self.is_mount = False
        """True if the client is a clusterd-mount that root has started."""
        self._is_task = False
        self._session: Session | None = None  # of the user for whom the process acts
        self._session_checks: Repeater | None = None
        self._leased = False  # used for a lease: a command that runs as another user may have inherited the socket
        self._open = False
        self._reading = True
        self._pumping = False  # True while `_pump` is scheduled
        self._shares_time = True  # with all clients that may only read; False if this one may change the cluster
        self._drained = asyncio.Event()
        self._drained.set()
        self._deadline: asyncio.TimerHandle | None = None

    # called by asyncio

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._transport.set_write_buffer_limits(high=self._limits.high_water)
        sock: socket.socket = transport.get_extra_info("socket")
        try:
            self.peer = self.caller = peer_of(sock)
        except OSError:
            self._transport.abort()
            return
        self._open = True
        self._limits = self._server.limits_of(self.peer)
        refusal = self._server.admit(self)
        if refusal:
            self._send_hello(errors.make("LIMIT", refusal, "try again later", self._node.node_id))
            self._transport.close()
            self._open = False
            return
        if self._server.authority.may_change(self.peer):
            self._shares_time = False
            self._accept_large_requests()
        self._deadline = self._server.loop.call_later(self._limits.hello_timeout, self._transport.abort)

    def _accept_large_requests(self) -> None:
        self._reader.allow(self._node.max_file_bytes + _AROUND_DATA, _MAX_ITEMS)
        self._contents.most = self._node.max_file_bytes

    def data_received(self, data: bytes) -> None:
        if self._open:
            self._reader.feed(data)
            self._continue()

    def pause_writing(self) -> None:
        self._drained.clear()
        self._deadline = self._server.loop.call_later(self._limits.stall_timeout, self._close_as_stalled)

    def resume_writing(self) -> None:
        if self._deadline is not None:
            self._deadline.cancel()
        self._drained.set()
        for subscription in list(self._subscriptions.values()):
            self.run(subscription.flush)
        self._continue()

    def connection_lost(self, _error: Exception | None) -> None:
        self._open = False
        self._drained.set()
        if self._deadline is not None:
            self._deadline.cancel()
        if self._session_checks is not None:
            self._session_checks.stop()
        self._requests.cancel_all()
        for ident in list(self._recorded):
            self._record(ident, {})
        for subscription in self._subscriptions.values():
            subscription.close()
        self._subscriptions.clear()
        self._server.forget(self)

    def close(self) -> None:
        """Answer every pending request with an error, then close the connection."""
        self._requests.refuse_all()
        self._open = False
        self._transport.close()

    # called by operations

    @property
    def pid(self) -> int:
        return self.peer.pid

    @property
    def max_queue(self) -> int:
        return self._limits.queue

    @property
    def writable(self) -> bool:
        return self._open and self._drained.is_set()

    @property
    def has_unstarted_requests(self) -> bool:
        return bool(self._requests.unstarted)

    @property
    def connected(self) -> bool:
        return self._open

    def run(self, callback: Callable[[], object]) -> None:
        if self._shares_time:
            self._server.readers_budget.call_soon(callback)
        else:
            callback()

    def call_soon(self, callback: Callable[[], object]) -> None:
        (self._server.readers_budget if self._shares_time else self._server.budget).call_soon(callback)

    def send(self, message: Mapping[str, Any], *more: Mapping[str, Any]) -> None:
        if self._recorded:
            self._record(message.get("id", -1), message)
        if "event" in message and self._session is not None and (refusal := self._check_user()) is not None:
            self._end_session(refusal)
        if self._open and not self._transport.is_closing():  # asyncio would log a write to a lost connection
            data = frames.pack(message)
            self._transport.write(b"".join((data, *map(frames.pack, more))) if more else data)

    def forget_subscription(self, ident: int) -> None:
        self._subscriptions.pop(ident, None)
        self._server.stats.slow += 1

    def may_touch(self, path: str) -> bool:
        return self._server.authority.may_touch(self.caller, path)

    def may_read_history(self, path: str) -> bool:
        return may_read_history(self._server.authority.caller(self.caller), path)

    def socket_counts(self) -> SocketCounts:
        return self._server.stats.counts()

    # called by the pending requests

    async def wait_for_room(self) -> None:
        """Wait until the write buffer is below its high-water mark, or the connection has ended."""
        while self._open and not self._drained.is_set():
            await self._drained.wait()

    def on_task_started(self) -> None:
        if self._shares_time:
            self._server.readers_budget.charge_turn()

    def on_request_ended(self, inside_node: bool) -> None:
        """Resume handling queued requests, now that a running request has finished.

        inside_node: True if this call may come while the node is reporting events. In that case, the next request is
                     scheduled instead of being handled immediately.
        """
        if self._session is not None and not self._requests:
            self._session.after_change()
        if not self._open or self._reading or self._pumping:
            return
        if inside_node:
            self._pump_later()
        else:
            self._continue()

    # received messages

    def _continue(self) -> None:
        """Handle the received messages now or, for a read-only client, when the shared time budget allows it."""
        if self._pumping:
            return
        if self._shares_time:
            self._pump_later()
        else:
            self._pump()

    def _pump_later(self) -> None:
        self._set_reading(False)
        self._pumping = True
        self.call_soon(self._pump)

    def _pump(self) -> None:
        """Handle one received message. Reading resumes once all received messages have been handled."""
        self._pumping = False
        if not self._open:
            return
        if not self.writable or len(self._requests) >= self._limits.in_flight:
            self._set_reading(False)
            return
        try:
            message = self._reader.next_message()
            if message is None:
                self._set_reading(True)
                return
            self._handle(message)
        except frames.FrameError:
            self._close_as_invalid()
            return
        if self._reader.buffered:
            self._pump_later()
        else:
            self._set_reading(True)

    def _set_reading(self, wanted: bool) -> None:
        if wanted != self._reading and not self._transport.is_closing():
            self._reading = wanted
            if wanted:
                self._transport.resume_reading()
            else:
                self._transport.pause_reading()

    def _close_as_invalid(self) -> None:
        self._server.stats.garbage += 1
        self._open = False
        self._transport.abort()

    def _close_as_stalled(self) -> None:
        self._server.stats.slow += 1
        self._transport.abort()

    def _handle(self, message: frames.Message) -> None:
        """Handle one message. Raises FrameError if it violates the protocol."""
        # Not a match statement, whose patterns for mappings take longer than all of this.
        if self._greeted and isinstance(piece := message.get("piece"), bytes):
            self._contents.add(piece)
            return
        ident, name, arguments = message.get("id"), message.get("op"), message.get("args")
        self._contents.complete(arguments if isinstance(arguments, dict) else {})
        if not self._greeted and isinstance(version := message.get("hello"), int):
            self.peer = self.caller = self._server.authority.with_origin(self.peer, message.get("origin"))
            self.is_mount = message.get("client") == "mount" and self.peer.uid == 0
            self._is_task = message.get("client") == TASK_CLIENT
            self._greet(version, message.get("credential"))
        elif self._greeted and self._is_fresh(ident) and isinstance(name, str) and isinstance(arguments, dict):
            self._request(ident, name, arguments)
        elif self._greeted and isinstance(cancelled := message.get("cancel"), int):
            self._cancel(cancelled)
        else:
            raise frames.FrameError("unexpected or invalid message")

    def _is_fresh(self, ident: object) -> TypeGuard[int]:
        """Return True if `ident` is a valid request id and no pending request or subscription uses it."""
        valid = isinstance(ident, int) and 0 <= ident < _MAX_ID
        return valid and ident not in self._requests and ident not in self._subscriptions

    def _greet(self, version: int, credential: object) -> None:
        if self._deadline is not None:
            self._deadline.cancel()
        self._greeted = True
        if version == PROTOCOL:
            refusal = None if credential is None else self._act_for(credential)
            if refusal is not None and refusal["code"] == "DENIED" and self._server.record is not None:
                self._server.record.on_wrong_credential(self.peer, credential if isinstance(credential, str) else "")
            self._send_hello(refusal)
            if refusal is not None:
                self.close()
            return
        text = f"this daemon uses protocol {PROTOCOL}, but the client uses {version}"
        self._send_hello(
            errors.make("FAILED", text, "install the same version of clusterd on both sides", self._node.node_id)
        )
        self.close()

    def _act_for(self, credential: object) -> dict[str, Any] | None:
        """Adopt the permissions of the user who owns this session ticket or API token.

        Return an error if the credential is invalid.
        """
        if not self._server.authority.may_forward(self.peer):  # other users could guess without a limit or a record
            return errors.make("DENIED", *_NOT_FORWARDED, self._node.node_id)
        if self._server.users is not None and isinstance(credential, str):
            self._session = Session(self._server.users, credential, self._is_task)
            self._session_checks = Repeater(self._server.loop)
            self._session_checks.every(CHECK_INTERVAL, self._watch_session, first=0)
        return self._check_user()

    def _watch_session(self) -> None:
        """Close the connection if the user's session has ended while streams or requests are still active."""
        if (self._subscriptions or self._requests) and self._session is not None and self._session.has_ended():
            self._end_session(errors.make("DENIED", *_LOGGED_OUT, self._node.node_id))

    def _end_session(self, refusal: dict[str, Any]) -> None:
        """Send the error `refusal` to all streams and pending requests, then close the connection."""
        for ident in self._subscriptions:
            self.send({"sub": ident, "end": refusal})
        self._requests.refuse_all(refusal)
        self._open = False
        self._transport.close()

    def _check_user(self) -> dict[str, Any] | None:
        """Return an error if the user's credential is not valid now. Called before each request and event."""
        try:
            user = None if self._session is None else self._session.identify()
        except ClusterError as error:
            return errors.describe(error, self._node.node_id)
        if user is None:
            return errors.make("DENIED", *_LOGGED_OUT, self._node.node_id)
        if user != self.caller.user:
            self.caller = replace(self.peer, user=user)
            if self._server.authority.may_change(self.caller):
                self._accept_large_requests()
        return None

    def _send_hello(self, error: dict[str, Any] | None) -> None:
        node = self._node
        hello: dict[str, Any] = {
            "hello": PROTOCOL,
            "version": node.version,
            "node": {"id": node.node_id, "name": node.node_name},
            "cluster": node.cluster_name,
            "may": self._server.permissions(self.caller),
            "max_file_bytes": node.max_file_bytes,
            "log_index": node.log_index,
            "piece_bytes": PIECE_BYTES,
        }
        if self.caller.user is not None:
            hello["user"] = {"name": self.caller.user.name, "role": self.caller.user.role}
        self.send(hello if error is None else {**hello, "error": error})

    def _record(self, ident: int, response: Mapping[str, Any]) -> None:
        """Add a request's outcome to the audit log, if required. A bug in this step must not block the response."""
        if on_answer := self._recorded.pop(ident, None):
            try:
                on_answer(response)
            except Exception:
                self._server.stats.bugs += 1
                self._server.log.error("local socket: a request could not be recorded", exc_info=True)

    def _cancel(self, ident: int) -> None:
        self._requests.cancel(ident)
        self._record(ident, {})
        subscription = self._subscriptions.pop(ident, None)
        if subscription is not None:
            subscription.close()
            self.send({"sub": ident, "end": None})

    # requests

    def _request(self, ident: int, name: str, arguments: dict[str, Any]) -> None:
        if self._leased:
            self._refuse(
                ident,
                "DENIED",
                "this connection has been used for a lease and accepts no other requests",
                "open another connection",
            )
            return
        if self._session is not None and (refusal := self._check_user()) is not None:
            self.send({"id": ident, "error": refusal})
            return
        request: Request | None = None
        record = self._server.record
        try:
            operation = self._server.operations.get(name)
            if operation is None:
                self._refuse(
                    ident,
                    "USAGE",
                    f"unknown operation {name[:40]!r}",
                    "update clusterd on this node if it is older than the client",
                )
                return
            denial = self._server.denial(self.caller, operation.permission)
            if denial:
                if record is not None:
                    record.on_denied(self.caller, operation)
                self._refuse(ident, "DENIED", *denial)
                return
            request = operation.request.model_validate(arguments)
            if record is not None and (on_answer := record.on_request(self.caller, operation, request)):
                self._recorded[ident] = on_answer
            if denial := self._server.authority.refusal(self.caller, request):
                self._refuse(ident, "DENIED", *denial)
            elif operation.stream:
                self._subscribe(ident, operation, request)
            else:
                if self._session is not None and operation.ends_sessions:
                    self._session.before_change()
                self._requests.add(ident, name, operation.run(self._node, request, self, ident), request)
        except ValidationError as error:
            self._refuse(ident, "USAGE", errors.first_problem(name, error), "")
        except ClusterError as error:
            self.send({"id": ident, "error": errors.describe(error, self._node.node_id)})
        except Exception:
            self._requests.answer_bug(ident, name, request)

    def _subscribe(self, ident: int, operation: HandledOperation, request: Request) -> None:
        if len(self._subscriptions) >= self._limits.subscriptions:
            self._refuse(
                ident, "LIMIT", f"a connection can have at most {self._limits.subscriptions} subscriptions", ""
            )
            return
        subscription: Subscription = operation.run(self._node, request, self, ident)
        self._leased = self._leased or isinstance(request, Lease)
        self._subscriptions[ident] = subscription
        self.send({"id": ident, "ok": {"sub": ident, **subscription.answer}})
        subscription.flush()

    def _refuse(self, ident: int, code: str, message: str, hint: str) -> None:
        self.send({"id": ident, "error": errors.make(code, message, hint, self._node.node_id)})
