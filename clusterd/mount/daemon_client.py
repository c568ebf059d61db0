"""Connects the mount to the daemon: receives the tree, and retries changes until their outcome is known.

A change with an unknown outcome (the daemon exited, or the membership changed) is retried with the same id, so that it
takes effect at most once (docs/promises.md, S3). After OUTCOME_TIMEOUT, the calling program gets ETIMEDOUT, so no call
hangs indefinitely.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
from collections.abc import Callable
from time import monotonic
from typing import Any

from clusterd.client import AsyncClient, ClientError, Conflict, LimitExceeded, NoDaemon, OutcomeUnknown
from clusterd.client.errors import NoQuorum
from clusterd.mount.events import Failure, Fetch, KernelChange
from clusterd.mount.filesystem import FileSystem
from transport.core import Log

OUTCOME_TIMEOUT = 15.0
"""Seconds until a change with an unknown outcome fails with ETIMEDOUT."""
REFUSAL_TIMEOUT = 1.0
"""Seconds for which a refused change is retried. The tree was writable when the change was requested, so quorum may
return soon."""
RETRY_DELAYS = (0.02, 0.1, 0.5, 1.0)  # seconds between attempts
MAX_RECONNECT_DELAY = 0.2
"""Maximum seconds between attempts to reach the daemon. The delay is short because programs may be waiting to write."""


class DaemonClient:
    """Connects the file system to the daemon.

    pump: called when the file system may have new output.
    """

    def __init__(self, socket: str, system: FileSystem, pump: Callable[[], None], log: Log) -> None:
        self._client = AsyncClient(socket, name="mount")
        self._system = system
        self._pump = pump
        self._log = log
        self._tasks: set[asyncio.Task[None]] = set()
        self._timer: asyncio.TimerHandle | None = None
        self.first_tree = asyncio.Event()
        """Set once the first complete tree has been received."""

    async def follow(self) -> None:
        """Keep the mirror up to date, and reconnect whenever the connection is lost. Never returns."""
        attempt, reported = 0, False
        while True:
            try:
                async with contextlib.aclosing(self._client.follow(self._system.mark)) as events:
                    async for event in events:
                        before = self._system.mark
                        self._system.on_tree_event(event)
                        if before is not None and "mark" in event and event["mark"]["history"] != before["history"]:
                            asyncio.get_running_loop().call_later(
                                OUTCOME_TIMEOUT, self._stop_waiting, self._system.new_token()
                            )
                        if "mark" in event:
                            if reported:
                                self._log.info("daemon: reconnected")
                            attempt, reported = 0, False
                            self.first_tree.set()
                            self._pump()
            except ClientError as error:
                if not reported and (self._system.connected or attempt):
                    reported = True
                    effect = "files are read-only"
                    if not self.first_tree.is_set():
                        effect = "not mounting yet"
                    self._log.warning(f"daemon: unreachable, {effect}: {error.message}")
            was_connected = self._system.connected
            self._system.on_disconnected()  # even without a mark, because events may have arrived
            if was_connected:
                if self._timer is not None:
                    self._timer.cancel()
                self._timer = asyncio.get_running_loop().call_later(OUTCOME_TIMEOUT, self._on_long_absence)
            self._pump()
            await asyncio.sleep(min(RETRY_DELAYS[min(attempt, len(RETRY_DELAYS) - 1)], MAX_RECONNECT_DELAY))
            attempt += 1

    def _on_long_absence(self) -> None:
        """Stop waiting for the daemon, unless the connection has been restored in the meantime."""
        if not self._system.connected:
            self._system.on_long_absence()
            self._pump()

    def _stop_waiting(self, upto: int) -> None:
        """Answer changes up to this token now: their revisions belong to an earlier history and may never appear."""
        self._system.stop_waiting(upto)
        self._pump()

    def change(self, change: KernelChange) -> None:
        """Start a change. The file system receives the result later."""
        self._start(self._change(change))

    def fetch(self, fetch: Fetch) -> None:
        self._start(self._fetch(fetch))

    def _start(self, work: Any) -> None:
        task = asyncio.get_running_loop().create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _change(self, change: KernelChange) -> None:
        self._system.on_changed(change.token, await self._outcome(change))
        self._pump()

    async def _outcome(self, change: KernelChange) -> int | Failure:
        ident, deadline, attempt = "", monotonic() + OUTCOME_TIMEOUT, 0
        may_be_done, refused_at = False, 0.0  # refused_at: time of the first refusal
        while (left := deadline - monotonic()) > 0:
            pause = RETRY_DELAYS[min(attempt, len(RETRY_DELAYS) - 1)]
            try:
                if not ident:
                    if attempt:
                        hello = await self._client.connect()
                        hello.discard_log_index()  # the log for which the last id was made may have been replaced
                    ident = await self._client.new_operation_id(left)
                done = await self._client.transaction(change.parts, timeout=left, operation_id=ident)
                return done["revision"]
            except OutcomeUnknown as error:
                if error.spent and not may_be_done:  # the first attempt: refused, because the log was replaced
                    ident = ""
                elif error.expired:
                    return Failure(errno.ETIMEDOUT)
                else:
                    may_be_done = True
            except (NoDaemon, NoQuorum) as error:
                if not may_be_done:
                    refused_at = refused_at or monotonic()
                    if monotonic() >= refused_at + REFUSAL_TIMEOUT:
                        return Failure(errno.EROFS)
                    pause = min(pause, MAX_RECONNECT_DELAY)
                self._log.debug(f"daemon: retrying a change: {error.message}")
            except LimitExceeded as error:
                if error.details.get("errno") != "EAGAIN":
                    return failure_of(error)
            except ClientError as error:
                if not error.spent:
                    return failure_of(error)
                ident = ""
            await asyncio.sleep(pause)
            attempt += 1
        return Failure(errno.ETIMEDOUT)

    async def _fetch(self, fetch: Fetch) -> None:
        text: bytes | None
        try:
            if fetch.name.startswith(".debug="):
                await self._client.set_debug(fetch.name.endswith("1"))
                text = b"done"
            else:
                text = (await self._client.special(fetch.name))["text"].encode()
        except ClientError:
            text = None
        self._system.on_fetched(fetch.token, text)
        self._pump()


def failure_of(error: ClientError) -> Failure:
    """Return the Failure for a client error. For a revision conflict, it includes the current revision."""
    name = str(error.details.get("errno", "EIO"))
    current = error.current_revision if isinstance(error, Conflict) and name == "ESTALE" else None
    return Failure(getattr(errno, name, errno.EIO), current)
