"""Streams the whole tree, and then every change, to a client that keeps a copy.

Each step (clusterd/control/tree_steps.py) takes the copy from one revision to a later one. It consists of these events,
in this order:

    {"whole": true}           only if the copy has to be rebuilt from scratch
    {"gone": [path, ...]}     removed entries
    {"entries": [[path, type, revision, created, mtime_ns, writer, data], ...]}
                              for a large file, `data` is null, and {"piece": bytes} events with the content come first
    {"mark": {...}}           ends the step: the copy is now the tree of that revision

A mark is sent on its own if the revision is unchanged but other fields of the mark have changed.

Between two steps, {"restarting": {name: text}} announces that the daemon stops for a restart. It has the special files.

If the client is not reading, only one step is kept in memory until it has been sent. The next step covers everything
that has changed in the meantime. A client that reconnects with its last mark receives only newer changes.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping
from typing import Any

from cfs.tree.entries import Entry
from clusterd.control.tree_steps import Step, mark_of_copy_ahead
from clusterd.server.connections.subscriptions import Client, Subscription
from clusterd.server.handlers.node_handlers import NodeHandlers

PIECE = 128 << 10
"""Approximate limit in bytes for one event, and for all events sent in one iteration of the event loop."""
_ENTRIES = 256
_ENTRY_COST = 100  # bytes counted for an entry in addition to its path and data


class TreeStream(Subscription):
    """Streams the tree to a client that keeps a copy of it.

    known: the last tree state (`Mark`) that the client received, or None if it has no copy yet.
    """

    def __init__(self, client: Client, ident: int, node: NodeHandlers, known: Mapping[str, Any] | None) -> None:
        super().__init__(client, ident)
        self._node = node
        self._known = known
        self._sent_mark: Mapping[str, Any] | None = None
        self._step: Iterator[Mapping[str, Any]] = iter(())
        self._open = True
        self._scheduled = False
        self._announced = False
        self._cancel = node.watch_store(self._on_store_change)

    def _on_store_change(self) -> None:
        if self._open and not self._scheduled:
            self._scheduled = True
            self._node.after_events(self._flush_after_events)

    def _flush_after_events(self) -> None:
        try:
            self.flush()
        except Exception as error:  # otherwise, another client's request would fail, and this copy would stay stale
            asyncio.get_running_loop().call_soon(_raise, error)

    def flush(self) -> None:
        self._scheduled = True  # preparing a step may call the node, whose events must not start another one
        size = 0
        messages: list[Mapping[str, Any]] = []  # sent together, so that a small step wakes the client once
        while self._open and self._client.writable and size < PIECE:
            event = next(self._step, None)
            if event is not None:
                messages.append({"sub": self._ident, "event": event})
                size += _size(event)
            elif not self._start_step():
                break
        self._scheduled = self._open and self._client.writable and size >= PIECE
        if self._scheduled:
            asyncio.get_running_loop().call_soon(self.flush)
        if messages:
            self._client.send(*messages)

    def _start_step(self) -> bool:
        """Prepare the next update for the client's copy. Return False if there is nothing new."""
        if self._node.last_texts is not None and not self._announced:
            self._announced = True
            self._step = iter(({"restarting": self._node.last_texts},))
            return True
        if not self._node.store_readable:
            if self._sent_mark is None or not self._sent_mark["writable"]:
                return False
            reason = "this node's store is currently not readable"
            self._send_mark({**self._sent_mark, "writable": False, "reason": reason})
            return True
        if self._known is None and self._node.store_awaited:
            return False
        mark = self._node.files.mark()
        if (ahead := mark_of_copy_ahead(self._known, mark, self._node.store_current)) is not None:
            if ahead == self._sent_mark:
                return False
            self._send_mark(ahead)
            return True
        if mark == self._sent_mark:
            return False
        self._step = events(self._node.files.step(self._known, mark), mark)
        self._known = self._sent_mark = mark
        return True

    def _send_mark(self, mark: Mapping[str, Any]) -> None:
        """Prepare an update that contains no entries, only this summary of the tree's state (`Mark`)."""
        self._sent_mark = mark
        self._step = iter(({"mark": mark},))

    def close(self) -> None:
        if self._open:
            self._open = False
            self._step = iter(())
            self._cancel()


def _raise(error: Exception) -> None:
    raise error


def _size(event: Mapping[str, Any]) -> int:
    if "piece" in event:
        return len(event["piece"])
    if "gone" in event:
        return sum(map(len, event["gone"]))
    return sum(_ENTRY_COST + len(row[0]) + len(row[6] or b"") for row in event.get("entries", ()))


def events(step: Step, mark: Mapping[str, Any]) -> Iterator[Mapping[str, Any]]:
    """Yield the stream events for one update of a client's copy, ending with `mark`."""
    if step.whole:
        yield {"whole": True}
    for first in range(0, len(step.gone), _ENTRIES):
        yield {"gone": step.gone[first : first + _ENTRIES]}
    rows: list[list[Any]] = []
    size = 0
    for entry in step.entries:
        if entry.size > PIECE:
            if rows:
                yield {"entries": rows}
                rows, size = [], 0
            for start in range(0, entry.size, PIECE):
                yield {"piece": entry.data[start : start + PIECE]}
            yield {"entries": [_row(entry, None)]}
            continue
        rows.append(_row(entry, bytes(entry.data)))
        size += entry.size
        if len(rows) == _ENTRIES or size >= PIECE:
            yield {"entries": rows}
            rows, size = [], 0
    if rows:
        yield {"entries": rows}
    yield {"mark": mark}


def _row(entry: Entry, data: bytes | None) -> list[Any]:
    return [entry.path, entry.type, entry.revision, entry.created, entry.mtime, entry.writer, data]
