# Generated from aiocalls.py: change that file, then run .venv/bin/python -m compile.unasync
"""Carries out the blocking client's calls: connects, reconnects, retries where that is safe, and reads streams."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Generator, Mapping
from typing import Any, Self

from clusterd.client import protocol
from clusterd.client.connection import Connection
from clusterd.client.errors import ClientError, Denied, OutcomeUnknown, Timeout, UsageError, changes
from clusterd.client.protocol import DEFAULT_TIMEOUT, GRACE, Hello
from clusterd.control.codes import DEFAULT_SOCKET

_REPEAT_DELAY = 0.2  # seconds


class Calls:
    """A connection to the daemon that is reopened when necessary. See `Client` for its parameters."""

    def __init__(
        self,
        path: str = DEFAULT_SOCKET,
        *,
        timeout: float = DEFAULT_TIMEOUT,
        name: str = "client",
        credential: str = "",
        origin: str = "",
    ) -> None:
        self.path = path
        self.timeout = timeout
        self.name = name
        self.credential = credential
        self.origin = origin
        self._connection: Connection | None = None
        self._unused_id = ""  # the latest operation id, until it is sent
        self._connecting = contextlib.nullcontext()
        self._refreshing = contextlib.nullcontext()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the connection. The next call opens a new one."""
        connection, self._connection = self._connection, None
        if connection is not None:
            connection.close()

    def connect(self) -> Hello:
        """Connect if necessary. Return the daemon's greeting: version, node, cluster and this user's rights."""
        connection = self._connect()
        return connection.hello

    def new_operation_id(self, timeout: float | None = None) -> str:
        """Return a new operation id for one write.

        A program that saves the id can use it after a crash to retry the write or to look up its outcome.
        """
        hello = self.connect()
        if hello.log_index_is_old(time.monotonic()):  # only then the lock, as in `_connect`
            with self._refreshing:
                hello = self.connect()
                now = time.monotonic()
                if hello.log_index_is_old(now):
                    seconds = self.timeout if timeout is None else min(timeout, self.timeout)
                    pong = self._query("ping", {}, seconds)
                    hello = self.connect()
                    hello.update_log_index(pong, now)  # the index may be as old as the request
        self._unused_id = hello.new_operation_id()
        return self._unused_id

    def _connect(self) -> Connection:
        # Not under the lock: once calls queue there, they would pass it one by one for as long as they keep coming.
        if (connection := self._connection) is not None and not connection.is_dead():
            return connection
        with self._connecting:
            if self._connection is None or self._connection.is_dead():
                self._connection = Connection.open(self.path, self.name, self.timeout, self.credential, self.origin)
            return self._connection

    def _query(self, operation: str, arguments: Mapping[str, Any] | None = None, timeout: float | None = None) -> Any:
        """Make a call that is safe to repeat. If an existing connection turns out to be dead, retry on a new one."""
        seconds = self.timeout if timeout is None else timeout
        deadline = time.monotonic() + seconds
        while True:
            old = self._connection
            connection = self._connect()
            try:
                return connection.exchange(operation, arguments or {}, deadline)
            except TimeoutError:
                raise protocol.no_answer(self.path, seconds, operation) from None
            except OSError as error:
                if connection is not old:
                    raise protocol.connection_error(self.path, error) from None

    def _write(self, operation: str, arguments: Mapping[str, Any], timeout: float, operation_id: str | None) -> Any:
        """Send a write request with an operation id, and generate the id if the caller gave none.

        If the daemon reports that a generated id is no longer usable, retry with a new id.
        """
        if operation_id is not None:
            return self._repeat(operation, {**arguments, "operation_id": operation_id}, timeout)
        deadline = time.monotonic() + timeout
        left = timeout
        while True:
            ident, self._unused_id = self.new_operation_id(left), ""
            try:
                return self._change(operation, {**arguments, "operation_id": ident}, left)
            except ClientError as error:
                left = deadline - time.monotonic()
                if not error.spent or left <= 0:
                    raise
                hello = self.connect()
                hello.discard_log_index()

    def _repeat(self, operation: str, arguments: Mapping[str, Any], timeout: float) -> Any:
        """Send a write request with the caller's operation id, which an earlier attempt may have used.

        If the daemon refuses the request temporarily, the earlier attempt may still have succeeded. Therefore retry
        until the timeout, and then raise OutcomeUnknown.

        Generated ids end with a log index. An id without one was made up by the caller and is probably new. For such an
        id, raise the daemon's error at once.
        """
        ident, deadline, left = arguments["operation_id"], time.monotonic() + timeout, timeout
        is_new, self._unused_id = ident == self._unused_id, ""
        hint = f"an earlier attempt may have made the change: run `clusterctl fs outcome {ident}`"
        while True:
            try:
                return self._change(operation, arguments, left)
            except ClientError as error:
                if is_new or error.final or isinstance(error, OutcomeUnknown | UsageError | Denied):
                    raise
                if "-" not in ident:
                    error.hint = f"this attempt changed nothing, but {hint}"
                    raise
                left = deadline - time.monotonic() - _REPEAT_DELAY
                if not error.temporary or left < _REPEAT_DELAY:
                    text = f"the repetition was refused: {error.message}"
                    raise OutcomeUnknown(text, hint, error.node, operation_id=ident) from error
            time.sleep(_REPEAT_DELAY)

    def _change(self, operation: str, arguments: Mapping[str, Any], timeout: float) -> Any:
        """Make a call that must not be repeated automatically.

        The request is sent only after the daemon's greeting has arrived, so NoDaemon proves that nothing was changed.
        Raises OutcomeUnknown if no valid response to the request arrives.
        """
        deadline = time.monotonic() + timeout + GRACE
        connection = self._connect()
        connection.hello.check_change(arguments)
        ident = arguments.get("operation_id", "")
        check = f"run `clusterctl fs outcome {ident}`" if ident else "check"
        hint = f"the change may have been made: {check} before retrying"
        try:
            answer = connection.exchange(operation, {**arguments, "timeout": timeout}, deadline)
            changes.count(operation, arguments)
            return answer
        except TimeoutError:
            text = f"no response to `{operation}` within {timeout:g} s"
        except OSError:
            text = "the daemon closed the connection without responding"
        except protocol.NotClusterd as error:
            text = error.message
        except KeyboardInterrupt as stop:
            stop.add_note(hint)
            raise
        raise OutcomeUnknown(text, hint, None, operation_id=ident)

    def _stream(
        self,
        operation: str,
        arguments: Mapping[str, Any],
        *,
        farewell: bool = False,
        limit: protocol.Limit = lambda: None,
    ) -> Generator[Mapping[str, Any], None, None]:
        """Open a separate connection for one subscription, and yield its events.

        farewell: True to cancel the subscription when the caller stops reading, and wait for the daemon's confirmation.
        limit:    a function that returns the seconds to wait for the next event, or None for no limit.

        Raises Missed if events were dropped, NoDaemon if the connection is lost, and Timeout if `limit` is exceeded.
        If the daemon refuses the subscription, its error is raised.
        """
        connection = Connection.open(self.path, self.name, self.timeout, self.credential, self.origin)
        subscribed = False
        try:
            ident = connection.request(operation, arguments, time.monotonic() + self.timeout)
            while True:
                seconds = limit() if subscribed else self.timeout
                message = connection.receive(None if seconds is None else time.monotonic() + seconds)
                if message.get("id") == ident:
                    protocol.result_of(message)
                    subscribed = True
                elif message.get("sub") == ident:
                    yield protocol.event_of(message, connection.hello.node_id)
        except TimeoutError:
            if subscribed:
                text = f"the daemon sent no data for `{operation}` within {limit():g} s"
                raise Timeout(text, "nothing was changed; run `clusterctl status`", connection.hello.node_id) from None
            raise protocol.no_answer(self.path, self.timeout, operation) from None
        except OSError as error:
            raise protocol.connection_error(self.path, error) from None
        except (GeneratorExit, KeyboardInterrupt):
            if farewell and subscribed:
                with contextlib.suppress(OSError, ClientError):
                    connection.cancel(ident, time.monotonic() + self.timeout)
            raise
        finally:
            connection.close()
