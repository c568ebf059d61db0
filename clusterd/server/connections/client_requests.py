"""Tracks each request of one client until it is answered with a result, a timeout or an error."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Mapping
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

from clusterd.control import errors
from clusterd.control.requests.base import Change, Request
from clusterd.server.connections.later_answer import LaterAnswer
from transport.errors import ClusterError, OutcomeUnknown

if TYPE_CHECKING:
    from clusterd.server.connections.server import ControlServer


class Owner(Protocol):
    """The connection that has received the requests."""

    def send(self, message: Mapping[str, Any]) -> None: ...
    async def wait_for_room(self) -> None: ...
    def on_task_started(self) -> None: ...
    def on_request_ended(self, inside_node: bool) -> None: ...


class _Running(NamedTuple):
    cancel: Callable[[], object]
    request: Request


class ClientRequests:
    """Tracks the unanswered requests of one connection, by id.

    unstarted: the ids of the requests whose task has not run yet.
    """

    def __init__(self, server: ControlServer, owner: Owner) -> None:
        self.unstarted: set[int] = set()
        self._server = server
        self._owner = owner
        self._requests: dict[int, _Running] = {}

    def __len__(self) -> int:
        return len(self._requests)

    def __contains__(self, ident: object) -> bool:
        return ident in self._requests

    def cancel(self, ident: int) -> None:
        """Cancel a request without answering it. Do nothing if the id is unknown."""
        if (running := self._requests.get(ident)) is not None:
            running.cancel()

    def cancel_all(self) -> None:
        """Cancel all pending requests without answering them."""
        for running in list(self._requests.values()):
            running.cancel()

    def refuse_all(self, reason: dict[str, Any] | None = None) -> None:
        """Answer all pending requests with an error.

        reason: the error to send. If None, report that this node is leaving the cluster.
        """
        for ident, running in self._requests.items():
            error = reason or self._unanswered(running.request)
            if reason is not None and isinstance(running.request, Change):
                error = self._unknown(running.request, "the session has ended, so the outcome is unknown")
            self._owner.send({"id": ident, "error": error})

    def add(self, ident: int, name: str, result: object, request: Request) -> None:
        """Answer a request, either immediately or when its handler has finished.

        name:   the name of the operation.
        result: what the handler returned: the answer itself, a LaterAnswer or a coroutine.
        """
        if isinstance(result, LaterAnswer):
            self._answer_later(ident, result, request)
        elif asyncio.iscoroutine(result):
            self._owner.on_task_started()
            task = self._server.loop.create_task(self._finish(ident, name, result, request))
            self._requests[ident] = _Running(task.cancel, request)
            self.unstarted.add(ident)
            task.add_done_callback(lambda _: self._finished(ident, result))
        else:
            self._owner.send({"id": ident, "ok": result})

    def _answer_later(self, ident: int, later: LaterAnswer, request: Request) -> None:
        if later.result is not None:
            later.abandon()
            self._send_result(ident, later.result)
            return
        timer: asyncio.TimerHandle | None = None

        def end() -> None:
            later.abandon()
            if timer is not None:
                timer.cancel()
            del self._requests[ident]
            self._owner.on_request_ended(inside_node=True)

        def deliver(result: object) -> None:
            end()
            self._send_result(ident, result)

        def time_out() -> None:
            end()
            self._owner.send({"id": ident, "error": self._timed_out(request, seconds)})

        later.deliver = deliver
        self._requests[ident] = _Running(end, request)
        seconds = request.time_limit()
        if seconds is not None and seconds <= later.within:
            timer = self._server.loop.call_later(seconds, time_out)

    def _send_result(self, ident: int, result: object) -> None:
        if isinstance(result, ClusterError):
            self._owner.send({"id": ident, "error": errors.describe(result, self._server.node.node_id)})
        else:
            self._owner.send({"id": ident, "ok": result})

    def _finished(self, ident: int, work: Coroutine[Any, Any, object]) -> None:
        work.close()  # the task may have been cancelled before it started
        self._requests.pop(ident, None)
        self.unstarted.discard(ident)
        self._owner.on_request_ended(inside_node=False)

    async def _finish(self, ident: int, name: str, work: Coroutine[Any, Any, object], request: Request) -> None:
        self.unstarted.discard(ident)
        seconds = request.time_limit()
        try:
            async with asyncio.timeout(seconds) as timer:
                answer = {"id": ident, "ok": await work}
        except TimeoutError:
            if not timer.expired():
                self.answer_bug(ident, name, request)
                return
            answer = {"id": ident, "error": self._timed_out(request, seconds)}
        except ClusterError as error:
            answer = {"id": ident, "error": errors.describe(error, self._server.node.node_id)}
        except Exception:
            self.answer_bug(ident, name, request)
            return
        await self._owner.wait_for_room()  # do not encode the answer yet, because that would copy it
        try:
            self._owner.send(answer)
        except (ValueError, TypeError):
            self.answer_bug(ident, name, request)

    def _timed_out(self, request: Request, seconds: float | None) -> dict[str, Any]:
        if isinstance(request, Change):
            return self._unknown(request, f"no confirmation within {seconds:g} s")
        text = f"no response within {seconds:g} s"
        return errors.make("TIMEOUT", text, "nothing was changed", self._server.node.node_id)

    def _unanswered(self, request: Request) -> dict[str, Any]:
        if isinstance(request, Change):
            return self._unknown(request, "this node is leaving the cluster, so the outcome is unknown")
        return errors.make(
            "NO_DAEMON", "this node is leaving the cluster", "use another node", self._server.node.node_id
        )

    def _unknown(self, request: Request, text: str) -> dict[str, Any]:
        error = OutcomeUnknown(text, getattr(request, "operation_id", ""))
        return errors.describe(error, self._server.node.node_id)

    def answer_bug(self, ident: int, name: str, request: Request | None) -> None:
        """Handle an unexpected exception: count it, log it, and send the client an error response.

        Call this while the exception is being handled.

        request: the failed request; None if the exception was raised before the request was validated.
        """
        self._server.stats.bugs += 1
        self._server.log.error(f"local socket: operation {name[:40]} failed", exc_info=True)
        text = f"{name[:40]} failed with an internal error; see the daemon's log"
        if isinstance(request, Change):
            error = self._unknown(request, text)
        else:
            error = errors.make("FAILED", text, "", self._server.node.node_id)
        self._owner.send({"id": ident, "error": error})
