"""Manages leases for local clients.

A lease is held while its client is connected. Other clients can list leases and release them.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from itertools import count

from cfs.errors import NoSuchEntry
from cfs.events import Outcome
from cfs.tree import leases
from cfs.tree.leases import SESSION_BYTES, Action, LeaseRequest, QueueEntry
from cfs.tree.operations import Operation
from clusterd.control.errors import describe
from clusterd.control.responses.status import LeaseEvent, LeasePlace, LeaseReleased, LeaseRow, Leases
from clusterd.node.events import LeaseUpdate
from clusterd.server.connections.subscriptions import Cancel
from clusterd.server.handlers.context import HandlerContext
from clusterd.server.handlers.writes import parse_operation_id


class LocalLeases:
    """Manages the leases of local clients. The daemon passes the node's lease events to `on_lease_event`.

    run: carries out an operation under a client's operation id.
    """

    def __init__(self, context: HandlerContext, run: Callable[[str, Operation], Awaitable[Outcome]]) -> None:
        self._context = context
        self._node = context.node
        self._driver = context.driver
        self._run = run
        self._numbers = count(1)
        self._pushes: dict[int, Callable[[LeaseEvent], None]] = {}

    def lease(self, name: str, text: str, wait: bool, push: Callable[[LeaseEvent], None]) -> Cancel:
        """Request a lease. Return a function that releases the lease or cancels the request.

        name: the lease's name, 1 to 255 bytes without a slash.
        text: the purpose of the lease, shown to other clients.
        wait: if True, wait while another client holds the lease. If False, the request is refused in that case.
        push: receives the lease's events. It may be called before this method returns, and must not raise.
        Raises BadArgument, NoQuorum.
        """
        self._context.require_staying()
        number = next(self._numbers)
        self._pushes[number] = push

        def cancel() -> None:
            if self._pushes.pop(number, None) is not None:
                self._driver.call_core(self._node.release_lease, number)

        try:
            self._driver.call_core(self._node.request_lease, number, name, text, wait)
        except BaseException:
            del self._pushes[number]
            raise
        return cancel

    def on_lease_event(self, event: LeaseUpdate) -> None:
        push = self._pushes.get(event.number)
        if push is None:
            return
        if event.refused is not None:
            push({"state": "refused", "error": describe(event.refused, self._node.me)})
        elif event.before is None:
            push({"state": "lost", "reason": event.lost})
        elif event.before:
            push({"state": "waiting", "before": event.before})
        else:
            push({"state": "held", "token": event.token})

    def leases(self) -> Leases:
        """Return all held leases, sorted by name."""
        self._context.require_readable()
        state = self._node.replica.state
        directory = state.get(leases.DIRECTORY)
        rows = state.ls(leases.DIRECTORY) if directory is not None and directory.is_directory else []
        return {
            "leases": [
                self._row(leases.lease_name(e.path), found) for e in rows if (found := leases.parse_queue(e.data))
            ]
        }

    def _row(self, name: str, places: list[QueueEntry]) -> LeaseRow:
        holder, *waiting = map(self._place, places)
        return {"name": name, "holder": holder, "waiting": waiting}

    def _place(self, place: QueueEntry) -> LeasePlace:
        return {
            "node": place.node,
            "node_name": self._node.active_config.config.name_of(place.node),
            "since": leases.parse_time(place.since),
            "token": place.token or None,
            "text": place.text,
        }

    async def release_lease(self, name: str, ident: str) -> LeaseReleased:
        """Release a lease, regardless of which client holds it. Return the former holder and the waiting clients.

        If this operation has already been carried out, the result has no holder.
        Raises NoSuchEntry if nobody holds the lease.
        """
        self._context.require_readable()
        state = self._node.replica.state
        entry = state.get(leases.lease_path(name))
        places = leases.parse_queue(entry.data) if entry is not None else []
        if not places and state.outcome(parse_operation_id(ident).id) is None:
            free = NoSuchEntry(f"lease {name} is not held")
            free.final = self._node.replica.is_current()  # an earlier attempt with this id would have an outcome here
            raise free
        session = places[0].session if places else bytes(SESSION_BYTES)
        outcome = await self._run(ident, leases.lease_operation(name, LeaseRequest(Action.RELEASE, (session,))))
        if outcome.repeated:  # `places` is from after the release, so it does not contain the former holder
            return {"name": name, "holder": None, "waiting": []}
        holder, *waiting = map(self._place, places)
        return {"name": name, "holder": holder, "waiting": waiting}
