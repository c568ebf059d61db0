"""Asks programs such as Pacemaker for their consent before this node stops.

Only programs that have subscribed to shutdown requests are asked. All of them must agree, unless the request is
flagged to ignore their answers. A program that exits is treated as having agreed.
"""

from __future__ import annotations

import asyncio
import struct
from collections.abc import Callable, Coroutine
from dataclasses import dataclass, field
from typing import Any

from clusterd.compat.ipc.messages import CsError, response
from clusterd.compat.service import Client

REGARDLESS, IMMEDIATE = 1, 2
"""Flags of a request: stop whatever the programs answer; stop without asking them."""
TIMEOUT = 5.0
"""Seconds for which a request waits for the answers, unless the key cfg.shutdown_timeout is set."""


@dataclass(eq=False)
class _Request:
    """A shutdown request that is waiting for the programs' answers.

    outcome: resolves to True if the node may stop. It is cancelled if the requesting program exits.
    """

    client: Client
    flags: int
    outcome: asyncio.Future[bool]
    waiting: set[Client] = field(default_factory=set)
    refused: bool = False

    def remove(self, client: Client) -> None:
        """Stop waiting for a program that has answered or exited."""
        self.waiting.discard(client)
        if not self.waiting and not self.outcome.done():
            self.outcome.set_result(self.flags == REGARDLESS or not self.refused)


class Shutdown:
    """Decides whether to grant a request to stop this node.

    stop: a function that stops the node for a given reason and returns the result.
    """

    def __init__(self, stop: Callable[[str], CsError]) -> None:
        self._stop = stop
        self._trackers: dict[Client, None] = {}
        self._request: _Request | None = None

    def add(self, client: Client) -> None:
        """Register a program to be asked before each shutdown, including a shutdown that is already pending."""
        if client not in self._trackers:
            self._trackers[client] = None
            if self._request is not None:
                self._request.waiting.add(client)
                self._ask(client)

    def remove(self, client: Client) -> None:
        """Unregister a program, and cancel its shutdown request if it has one."""
        self._trackers.pop(client, None)
        request = self._request
        if request is not None:
            if request.client is client:
                request.outcome.cancel()
            request.remove(client)

    def request(self, client: Client, flags: int, timeout: float) -> CsError | Coroutine[Any, Any, CsError]:
        """Handle a request to stop this node.

        If no program has to be asked, stop at once. Otherwise, return a coroutine that waits for the answers.

        timeout: seconds after which missing answers count as refusals.
        """
        if flags != IMMEDIATE and self._request is not None:
            return CsError.EXIST
        asked = [tracker for tracker in self._trackers if tracker is not client]
        if flags == IMMEDIATE or not asked:
            return self._stop(client.name)
        self._request = _Request(client, flags, asyncio.get_running_loop().create_future(), set(asked))
        for tracker in asked:
            self._ask(tracker)
        return self._decide(self._request, timeout)

    def answer(self, client: Client, agrees: bool) -> CsError:
        """Handle a program's answer to the pending shutdown request."""
        request = self._request
        if request is None or client not in request.waiting:
            return CsError.ACCESS
        request.refused |= not agrees
        request.remove(client)
        return CsError.OK

    async def _decide(self, request: _Request, timeout: float) -> CsError:
        done, _ = await asyncio.wait([request.outcome], timeout=timeout)
        if not done:
            for tracker in self._trackers:
                self._ask(tracker, CsError.TIMEOUT)
        self._request = None
        if request.outcome.cancelled() or not (request.outcome.result() if done else request.flags == REGARDLESS):
            return CsError.BUSY
        return self._stop(request.client.name)

    def _ask(self, tracker: Client, error: CsError = CsError.OK) -> None:
        assert self._request is not None
        tracker.send_event(response(10, error, struct.pack("=I4x", self._request.flags)))
