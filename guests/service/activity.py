"""Tracks an operation on one guest: its caller, its progress, and whether it should be aborted."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from enum import IntEnum
from typing import Any, NamedTuple, TypeVar

from clusterd.client import Conflict, Failed
from guests.cluster.calls import Call

Answer = dict[str, object]
"""The result of an operation. Its keys are a format, which tests/guests/test_formats.py pins."""
_T = TypeVar("_T")
_PROGRESS_INTERVAL = 1.0  # seconds between two progress messages
_CHECK_INTERVAL = 0.2  # seconds between two checks for an abort while waiting


class Busy(Conflict):
    """Another operation is running on the guest. Other nodes recognize this error by the key `busy` in its details."""


class Aborted(Failed):
    """The operation was aborted by its caller, or by an operation with a higher rank."""


class Rank(IntEnum):
    """An operation's priority.

    A new operation aborts a running one that has a lower rank. If the running one has the same or a higher rank, the
    new operation is refused.
    """

    BACKGROUND = 0
    NORMAL = 1
    URGENT = 2


class Caller(NamedTuple):
    """The requester of an operation.

    call: None if the service started the operation on its own.
    user: the user's name, for the cluster log.
    """

    call: Call | None = None
    user: str = ""

    async def send(self, kind: str, text: str) -> None:
        if self.call is not None and not self.call.lost:
            await self.call.send(kind, text=text)


SERVICE = Caller()


@dataclass(slots=True)
class Activity:
    """An operation in progress on a guest. It continues even if its caller disconnects.

    what:      a description for the error "VM 100 is busy: ...", such as `it is starting`.
    state:     the guest state to report during the operation, or "" to report the actual state.
    peer:      the other node of a transfer.
    detail:    the latest progress message.
    aborted:   the reason why the operation should be aborted, or "".
    is_brief:  True if it ends within moments, so that other operations wait for it instead of being refused.
    on_change: called when this node's report needs to be published again.
    """

    vmid: int
    what: str
    caller: Caller
    rank: Rank
    on_change: Callable[[], None]
    state: str = ""
    peer: str = ""
    detail: str = ""
    aborted: str = ""
    is_brief: bool = False
    ended: asyncio.Event = field(default_factory=asyncio.Event)
    _next_progress: float = field(default_factory=lambda: time.monotonic() + _PROGRESS_INTERVAL)

    @property
    def is_ending(self) -> bool:
        """True if the operation has been aborted, or its caller has cancelled it."""
        call = self.caller.call
        return bool(self.aborted) or (call is not None and call.cancelled)

    def check(self) -> None:
        """Raise Aborted if the operation should end. Call this at every point at which aborting is safe."""
        if self.is_ending:
            raise Aborted(f"aborted: {self.aborted}" if self.aborted else "aborted on request")

    async def wait_for(self, call: Call, kind: str) -> dict[str, Any]:
        """Wait for a message from another service. Raises ClientError if the call fails or the operation is aborted."""
        while True:
            self.check()
            with suppress(TimeoutError):
                async with asyncio.timeout(_CHECK_INTERVAL):
                    return await call.expect(kind)

    async def run(self, text: str, work: Callable[[], _T]) -> _T:
        """Run long, blocking work in a thread, and report `text` as the progress meanwhile."""
        running = asyncio.ensure_future(asyncio.to_thread(work))
        while True:
            done, _ = await asyncio.wait([running], timeout=_PROGRESS_INTERVAL)
            if done:
                return running.result()
            await self.progress(text)

    async def step(self, text: str) -> None:
        """Report a completed step to the caller."""
        self._next_progress = time.monotonic() + _PROGRESS_INTERVAL / 2
        await self.caller.send("step", text)

    async def warn(self, text: str) -> None:
        await self.caller.send("warning", text)

    async def progress(self, text: str) -> None:
        """Report the progress of the current step, at most once per second."""
        if time.monotonic() >= self._next_progress:
            self._next_progress = time.monotonic() + _PROGRESS_INTERVAL
            self.detail = text
            self.on_change()
            await self.caller.send("progress", text)

    def on_doubt(self) -> None:
        """Report that the guest stays paused until a majority decides which node owns it."""
        if self.state != "undecided":
            self.state = "undecided"
            self.detail = "paused until the cluster has more than half of all votes"
            self.on_change()
