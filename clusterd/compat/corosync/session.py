"""Receives the requests of one program and answers them in order.

Most requests are answered at once. Others, such as a change of the configuration, take longer. Meanwhile, the program's
next requests wait.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Mapping
from typing import Any, ClassVar, NamedTuple

from clusterd.compat.ipc.messages import CsError, request_id, response
from clusterd.compat.service import Client
from transport.errors import ClusterError, NoQuorum, OutcomeUnknown, QueueFull

CURRENT, CHANGES, CHANGES_ONLY = 1, 2, 4
"""Flags of requests to track a state: send it now; send it now and after changes; send it only after changes."""


class Request(NamedTuple):
    """The definition of one request type of a corosync service.

    size:   the request's minimum size in bytes, including the header.
    answer: the handler, which takes the session and the request. It returns the response, or a coroutine that does.
    public: True if any connected program may send the request. Otherwise, the program needs the `may_control` right.
    reply:  the response id to use when the request is refused.
    """

    size: int
    answer: Callable[[Any, bytes], bytes | Coroutine[Any, Any, bytes]]
    public: bool = False
    reply: int = 0


class CorosyncSession:
    """A program's connection to one of corosync's services. Subclasses list their requests by id.

    may_control: see `CompatServices.may_control`.
    """

    requests: ClassVar[Mapping[int, Request]] = {}

    def __init__(self, client: Client, may_control: bool) -> None:
        self.client = client
        self._may_control = may_control
        self._task: asyncio.Task[None] | None = None  # prepares a response
        self._closed = False

    def receive(self, message: bytes) -> bool:
        if self._task is not None:
            return False
        request = self.requests.get(request_id(message))
        if request is None or len(message) < request.size:
            self.client.report_invalid(message)
            self.client.respond(response(0, CsError.INVALID_PARAM))
            return True
        if not (request.public or self._may_control):
            self.client.respond(response(request.reply, CsError.ACCESS))
            return True
        answer = request.answer(self, message)
        if isinstance(answer, bytes):
            self.client.respond(answer)
        else:
            self._task = asyncio.get_running_loop().create_task(self._finish(answer))
        return True

    def close(self) -> None:
        """Stop answering the program's requests. Any change that it has already requested is still carried out."""
        self._closed = True

    async def _finish(self, answer: Coroutine[Any, Any, bytes]) -> None:
        message = b""
        try:
            message = await answer
        finally:
            self._task = None
            if not self._closed:
                if message:
                    self.client.respond(message)
                    self.client.resume()
                else:
                    self.client.disconnect("internal error")


def error_of(error: ClusterError) -> CsError:
    """Return the corosync error code that corresponds to a ClusterError."""
    if isinstance(error, OutcomeUnknown):
        return CsError.TIMEOUT
    if isinstance(error, QueueFull):
        return CsError.TRY_AGAIN
    return CsError.FAILED_OPERATION if isinstance(error, NoQuorum) else CsError.INVALID_PARAM
