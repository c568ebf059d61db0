"""Connects the mount to the daemon: receives the tree, and retries changes until their outcome is known.

A change with an unknown outcome (the daemon exited, or the membership changed) is retried with the same id, so that it
takes effect at most once (docs/reference/guarantees.md, S3). Only the outcome that the store has recorded for this id
is conclusive; a refused retry proves nothing. After OUTCOME_TIMEOUT, the calling program gets ETIMEDOUT, so no call
hangs indefinitely. If the daemon announces a restart, all attempts first wait for its return, up to RESTART_TIMEOUT.
"""

from __future__ import annotations

import asyncio
import errno
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial
from time import monotonic
from typing import Any

from cfs.tree.locks import LOCK_TIMEOUT, is_lock
from clusterd.client.errors import ClientError, Conflict, NoDaemon, OutcomeUnknown
from clusterd.client.protocol import DEFAULT_TIMEOUT, GRACE, WRITE_TIMEOUT
from clusterd.mount.daemon_connection import DaemonConnection
from clusterd.mount.events import Failure, Fetch, KernelChange
from clusterd.mount.filesystem import FileSystem
from transport.core import Log

OUTCOME_TIMEOUT = 15.0
"""Seconds until a change with an unknown outcome fails with ETIMEDOUT."""
RESTART_TIMEOUT = 30.0
"""Seconds for which changes wait until a restarting daemon accepts them again."""
REFUSAL_TIMEOUT = 1.0
"""Seconds for which a refused change is retried. The tree was writable when the change was requested, so quorum may
return soon."""
RETRY_DELAYS = (0.02, 0.1, 0.5, 1.0)  # seconds between attempts
MAX_RECONNECT_DELAY = 0.2
"""Maximum seconds between attempts to reach the daemon. The delay is short because programs may be waiting to write."""


@dataclass(slots=True)
class _Pending:
    """A change to the tree whose outcome is not known yet.

    deadline:    when to give up, in seconds on the monotonic clock.
    ident:       the operation id, or "" if the next attempt needs a new one.
    retries:     number of attempts that have failed.
    may_be_done: True if one of these attempts may have taken effect.
    refused_at:  time of the first refusal, or 0.
    refusal:     the error number to report at the deadline if the change has certainly not taken effect.
    """

    change: KernelChange
    deadline: float
    ident: str = ""
    retries: int = 0
    may_be_done: bool = False
    refused_at: float = 0.0
    refusal: int = errno.EROFS

    def timed_out(self) -> Failure:
        """Return the failure to report when giving up on a change for which the store has recorded no outcome."""
        return Failure(errno.ETIMEDOUT if self.may_be_done else self.refusal)


class DaemonClient:
    """Connects the file system to the daemon.

    Requests and tree updates use separate connections. Otherwise, updates could congest the connection, and the daemon
    would stop reading requests from it.

    pump: called when the file system may have new output.
    """

    def __init__(self, socket: str, system: FileSystem, pump: Callable[[], None], log: Log) -> None:
        self._socket = socket
        self._system = system
        self._pump = pump
        self._log = log
        self._calls: DaemonConnection | None = None
        self._unnumbered: list[_Pending] | None = None  # changes that wait for the log index, while it is requested
        self._timer: asyncio.TimerHandle | None = None
        self._failures = 0  # connections that have ended since the last mark
        self._reported = False  # True if the log says that the daemon is unreachable
        self._leaving = False  # True if the connected daemon has announced its restart
        self._restart: asyncio.TimerHandle | None = None  # ends the wait for a restart
        self._parked: list[_Pending] = []  # changes whose next attempt waits for the restart
        self.first_tree = asyncio.Event()
        """Set once the first complete tree has been received."""

    # --- the tree ------------------------------------------------------------------------------------------------

    async def follow(self) -> None:
        """Keep the mirror up to date, and reconnect whenever the connection is lost. Never returns."""
        while True:
            try:
                await self._stay_connected()
            except ClientError as error:
                if not self._reported and (self._system.connected or self._failures):
                    self._reported = True
                    effect = "files are read-only" if self.first_tree.is_set() else "no files yet"
                    self._log.warning(f"daemon: unreachable, {effect}: {error.message}")
            was_connected, self._leaving = self._system.connected, False
            self._system.on_disconnected()  # even without a mark, because events may have arrived
            if was_connected:
                if self._timer is not None:
                    self._timer.cancel()
                self._timer = asyncio.get_running_loop().call_later(OUTCOME_TIMEOUT, self._on_long_absence)
            self._pump()
            await asyncio.sleep(min(_retry_delay(self._failures), MAX_RECONNECT_DELAY))
            self._failures += 1

    async def _stay_connected(self) -> None:
        """Open the connections for requests and for tree updates, and wait until one of them ends.

        Raises the error that ended the connection.
        """
        calls = self._calls = await DaemonConnection.open(self._socket)
        try:
            tree = await DaemonConnection.open(self._socket)
            try:
                tree.subscribe("fs_follow", {"known": self._system.mark}, self._on_event)
                ended, _ = await asyncio.wait((calls.ended, tree.ended), return_when=asyncio.FIRST_COMPLETED)
                raise ended.pop().result()
            finally:
                tree.close()
        finally:
            calls.close()

    def _on_event(self, event: Mapping[str, Any]) -> None:
        if "restarting" in event:
            self._leaving = True
            self.wait_for_restart(event["restarting"])
            return
        before = self._system.mark
        self._system.on_tree_event(event)
        if "mark" not in event:
            return
        if before is not None and event["mark"]["history"] != before["history"]:
            asyncio.get_running_loop().call_later(OUTCOME_TIMEOUT, self._stop_waiting, self._system.new_token())
        if self._reported:
            self._log.info("daemon: reconnected")
        self._failures, self._reported = 0, False
        self.first_tree.set()
        if self._restart is not None and not self._leaving and event["mark"]["writable"]:
            self._end_restart(OUTCOME_TIMEOUT)
        self._pump()

    def wait_for_restart(self, texts: Mapping[str, str]) -> None:
        """Make changes wait until the next daemon accepts them, unless they are being refused anyway.

        texts: the special files by name, to be shown meanwhile.
        """
        self._system.on_restart(texts)
        if self._restart is None and self._system.accepts_changes:
            self._restart = asyncio.get_running_loop().call_later(RESTART_TIMEOUT, self._end_restart, 0.0)

    def _end_restart(self, seconds: float) -> None:
        """Resume the changes that have waited for a restart.

        seconds: the time that they have from now on. With 0, they fail at once.
        """
        assert self._restart is not None
        self._restart.cancel()
        parked, self._parked, self._restart = self._parked, [], None
        self._system.on_restart_ended()
        for pending in parked:
            pending.deadline, pending.refused_at = monotonic() + seconds, 0.0
            self._attempt(pending)
        self._pump()

    def _on_long_absence(self) -> None:
        """Stop waiting for the daemon, unless the connection has been restored in the meantime."""
        if not self._system.connected:
            self._system.on_long_absence()
            self._pump()

    def _stop_waiting(self, upto: int) -> None:
        """Report success for acknowledged changes without waiting for them to appear in the mirror.

        This is needed after the whole tree has been replaced, because their revisions may then never appear.

        upto: the highest token of the changes to report.
        """
        self._system.stop_waiting(upto)
        self._pump()

    # --- changes -------------------------------------------------------------------------------------------------

    def prepare(self) -> None:
        """Refresh the cached copy of the daemon's log index if it is old, in anticipation of a change.

        The change's operation id will contain this index.
        """
        calls = self._calls
        if calls is not None and not calls.ended.done() and calls.hello.log_index_is_old(monotonic()):
            self._request_log_index(calls)

    def change(self, change: KernelChange) -> None:
        """Start sending a change to the daemon. `FileSystem.on_changed` later receives the result."""
        self._attempt(_Pending(change, monotonic() + OUTCOME_TIMEOUT))

    def _attempt(self, pending: _Pending) -> None:
        calls, now = self._calls, monotonic()
        if self._restart is not None:
            self._parked.append(pending)
        elif now >= pending.deadline:
            self._finish(pending, pending.timed_out())
        elif calls is None or calls.is_dead():
            self._on_answer(pending, NoDaemon("the daemon is unreachable"))
        elif not pending.ident and (pending.retries or calls.hello.log_index_is_old(now)):
            self._request_log_index(calls).append(pending)  # the log of the last id may have been replaced
        else:
            pending.ident = pending.ident or calls.hello.new_operation_id()
            left = pending.deadline - now
            arguments = {"parts": pending.change.parts, "operation_id": pending.ident, "timeout": left}
            try:
                calls.hello.check_change(arguments)
                calls.call("fs_transaction", arguments, left + GRACE, partial(self._on_answer, pending))
            except ClientError as error:
                self._on_answer(pending, error)

    def _request_log_index(self, calls: DaemonConnection) -> list[_Pending]:
        """Ask the daemon for its log index, unless such a request is already pending.

        Return the list of changes that are waiting for the index. The caller may append to it.
        """
        if self._unnumbered is None:
            self._unnumbered = []
            calls.call("ping", {}, DEFAULT_TIMEOUT, partial(self._on_log_index, calls, monotonic()))
        return self._unnumbered

    def _on_log_index(self, calls: DaemonConnection, asked: float, pong: Mapping[str, Any] | ClientError) -> None:
        waiting, self._unnumbered = self._unnumbered or [], None
        if isinstance(pong, ClientError):
            for pending in waiting:
                self._on_answer(pending, NoDaemon(pong.message))
            return
        calls.hello.update_log_index(pong, asked)  # the index may be as old as the request
        for pending in waiting:
            pending.ident = calls.hello.new_operation_id()
            self._attempt(pending)

    def _on_answer(self, pending: _Pending, answer: Mapping[str, Any] | ClientError) -> None:
        if not isinstance(answer, ClientError):
            self._finish(pending, answer["revision"])
        elif isinstance(verdict := self._judge(pending, answer), Failure):
            self._finish(pending, verdict)
        else:
            pending.retries += 1
            asyncio.get_running_loop().call_later(verdict, self._attempt, pending)

    def _judge(self, pending: _Pending, error: ClientError) -> float | Failure:
        """Decide whether to retry a change after `error`. Return the delay in seconds, or a Failure to give up."""
        pause = _retry_delay(pending.retries)
        if error.final:
            pending.may_be_done = False
        if error.spent and not pending.may_be_done:  # the log was replaced, or the chunks were dropped
            pending.ident = ""
        elif isinstance(error, OutcomeUnknown):
            pending.may_be_done = True
            if error.expired:
                return pending.timed_out()
        elif not error.temporary:
            return pending.timed_out() if pending.may_be_done else failure_of(error)
        elif error.details.get("errno") == "EAGAIN":
            pending.refusal = errno.EAGAIN
        elif not pending.may_be_done:
            pending.refused_at = pending.refused_at or monotonic()
            if monotonic() >= pending.refused_at + REFUSAL_TIMEOUT and self._restart is None:
                return Failure(errno.EROFS)
            pause = min(pause, MAX_RECONNECT_DELAY)
        self._log.debug(f"daemon: retrying a change: {error.message}")
        return pause

    def _finish(self, pending: _Pending, result: int | Failure) -> None:
        if isinstance(result, Failure) and pending.may_be_done:
            for part in pending.change.parts:
                if part["op"] == "mkdir" and is_lock(part["path"]):
                    self._query_lock(part["path"], pending.ident, monotonic() + LOCK_TIMEOUT)
        self._system.on_changed(pending.change.token, result)
        self._pump()

    def _query_lock(self, path: str, ident: str, until: float) -> None:
        """Check whether a timed-out mkdir acquired a lock after all. If so, release the lock.

        The program that called mkdir has received an error, so it will not release the lock itself.

        until: when to stop checking, in seconds on the monotonic clock. By then, the lock has expired.
        """

        def answered(answer: Mapping[str, Any] | ClientError) -> None:
            if isinstance(answer, ClientError) or answer["outcome"] == "unknown":
                if monotonic() < until:
                    asyncio.get_running_loop().call_later(RETRY_DELAYS[-1], self._query_lock, path, ident, until)
            elif answer["outcome"] == "done":
                self._system.on_unwanted_lock(path, answer["revision"])
                self._pump()

        if self._calls is None or self._calls.ended.done():
            answered(NoDaemon("the daemon is unreachable"))
        else:
            self._calls.call("fs_outcome", {"operation_id": ident}, DEFAULT_TIMEOUT, answered)

    # --- special files -------------------------------------------------------------------------------------------

    def fetch(self, fetch: Fetch) -> None:
        """Request the text of a special file. `FileSystem.on_fetched` later receives the text, or None on failure."""
        calls, answered = self._calls, partial(self._on_fetched, fetch)
        if calls is None or calls.ended.done():
            answered(NoDaemon("the daemon is unreachable"))
        elif fetch.name.startswith(".debug="):
            arguments = {"on": fetch.name.endswith("1"), "timeout": WRITE_TIMEOUT}
            calls.call("debug", arguments, WRITE_TIMEOUT + GRACE, answered)
        else:
            calls.call("special", {"name": fetch.name}, DEFAULT_TIMEOUT, answered)

    def _on_fetched(self, fetch: Fetch, answer: Mapping[str, Any] | ClientError) -> None:
        text = None if isinstance(answer, ClientError) else answer.get("text", "done").encode()
        self._system.on_fetched(fetch.token, text)
        self._pump()


def _retry_delay(failures: int) -> float:
    return RETRY_DELAYS[min(failures, len(RETRY_DELAYS) - 1)]


def failure_of(error: ClientError) -> Failure:
    """Convert a ClientError to a Failure. After a revision conflict, the Failure includes the current revision."""
    name = str(error.details.get("errno", "EIO"))
    current = error.current_revision if isinstance(error, Conflict) and name == "ESTALE" else None
    return Failure(getattr(errno, name, errno.EIO), current)
