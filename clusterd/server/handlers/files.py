"""Gives local clients access to the replicated tree. A write waits for its outcome; a read sees a single revision.

Clients choose their own operation ids. An id consists of 32 hex digits, a dash, and the node's `log_index` in hex. An
operation that is repeated with the same id is carried out at most once. For an id without the dash and the index, this
guarantee holds only for the next 65,536 log records.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Mapping
from functools import partial
from typing import Any

from cfs.events import Outcome
from cfs.limits import FILES_LEVEL, INLINE_BYTES, OUTCOMES
from cfs.tree.chunked_bytes import Content
from cfs.tree.entries import Entry as TreeEntry
from cfs.tree.operations import Code, Flag, Kind, Operation, TreeChange
from clusterd.control.codes import MAX_BATCH
from clusterd.control.requests.files import Part
from clusterd.control.responses.files import (
    Change,
    Changed,
    Done,
    Entry,
    FileData,
    Files,
    Listing,
    Mark,
    Quarantined,
    Written,
)
from clusterd.control.responses.files import Discarded as DiscardedShape
from clusterd.control.responses.files import Outcome as OutcomeShape
from clusterd.control.tree_steps import Step, mark_of, step
from clusterd.reconfig.tree_requests import may_change_config
from clusterd.server.connections.later_answer import LaterAnswer
from clusterd.server.handlers.config_file import ConfigFileWrites
from clusterd.server.handlers.context import HandlerContext
from clusterd.server.handlers.store_waits import Barriers, Reopening
from clusterd.server.handlers.tree_operations import transaction, whole_move
from clusterd.server.handlers.uploads import Share, Uploads
from clusterd.server.handlers.writes import Proposals, parse_operation_id, revision_of
from transport.errors import BadArgument, NoQuorum, TooLarge


class LocalFiles:
    """Reads and changes the tree for local clients. The daemon passes events to `proposals` and `barriers`.

    history: returns the id of the tree's history. The id changes whenever earlier revision numbers lose their meaning.
    """

    def __init__(self, context: HandlerContext, reopening: Reopening, history: Callable[[], str]) -> None:
        node, driver = context.node, context.driver
        self._context = context
        self._node = node
        self._driver = driver
        self._reopening = reopening
        self._history = history
        self.proposals = Proposals(
            context.loop,
            node.me,
            propose=self._propose,
            opens=reopening.wait,
            known=lambda ident: node.replica.is_readable() and node.replica.state.outcome(ident) is not None,
            uploads=Uploads(context.loop, self._share),
        )
        self.barriers = Barriers(context, reopening)
        self._changes = ConfigFileWrites(context, self.proposals, self.barriers.confirm)

    def _propose(self, operation: Operation) -> None:
        """Pass an operation to the node. While earlier operations are pending, new ones are sent in batches."""
        if self._node.replica.has_pending:
            self._driver.call_core_in_batch(self._node.propose, operation)
        else:
            self._driver.call_core(self._node.propose, operation)

    def _share(self) -> Share:
        """Return this node's share of the limits on pending uploads. All configured nodes have equal shares."""
        limits, nodes = self._node.replica.state.limits, len(self._node.active_config.config.transport.nodes)
        return Share(limits.staging_bytes // nodes, limits.staging_count // nodes)

    # -- changes ---------------------------------------------------------------------------------------------

    def start_put(
        self, path: str, data: Content, if_revision: int | None, operation_id: str
    ) -> LaterAnswer | Coroutine[None, None, Written]:
        """Write a file as `put` does, but avoid creating an asyncio task for a small, ordinary file."""
        if isinstance(data, bytes) and len(data) <= INLINE_BYTES:
            ident = parse_operation_id(operation_id)
            operation = Operation(ident.id, Kind.PUT, path, data, condition=if_revision, since=ident.since)
            if not may_change_config(operation):
                later = self.proposals.start(operation, ident, partial(_written, path, len(data)))
                if later is not None:
                    return later
        return self.put(path, data, if_revision, operation_id)

    async def put(self, path: str, data: Content, if_revision: int | None, operation_id: str) -> Written:
        """Write a whole file.

        if_revision: the revision that the entry must have; 0 if it must not exist; None for any.
        Raises NoSuchEntry if the directory is missing, and Conflict if the entry has a different revision.
        """
        outcome = await self._changes.put(parse_operation_id(operation_id), path, data, if_revision)
        return _written(path, len(data), outcome)

    async def write(self, path: str, offset: int, data: bytes, truncate: bool, operation_id: str) -> Written:
        """Write `data` at `offset` in an existing file. Any gap before `offset` is filled with zeros.

        truncate: if True, truncate the file at the end of the written data.
        """
        flags = Flag.TRUNCATE if truncate else Flag.NONE
        outcome = await self._run(operation_id, Kind.WRITE, path, data=data, offset=offset, flags=flags)
        entry = self._node.replica.state.get(path)
        return _written(path, entry.size if entry is not None else offset + len(data), outcome)

    async def rm(self, path: str, recursive: bool, operation_id: str) -> Changed:
        """Remove a file or directory.

        recursive: if True, also remove a directory that is not empty.
        Raises NoSuchEntry if the path does not exist, and NotEmpty for a non-empty directory without `recursive`.
        """
        flags = Flag.RECURSIVE if recursive else Flag.NONE
        outcome = await self._run(operation_id, Kind.DELETE, path, flags=flags)
        return {"path": path, "revision": revision_of(outcome)}

    async def mkdir(self, path: str, parents: bool, operation_id: str) -> Changed:
        """Create a directory. Raises Exists if the path already exists.

        parents: if True, also create missing parents. An existing directory is then not an error, and its revision is
                 returned.
        """
        flags = Flag.PARENTS if parents else Flag.NONE
        outcome = await self._run(operation_id, Kind.MKDIR, path, flags=flags)
        return {"path": path, "revision": revision_of(outcome)}

    async def mv(self, path: str, to: str, operation_id: str) -> Changed:
        """Rename an entry. In the response, `path` is the new path."""
        outcome = await self._run(operation_id, Kind.RENAME, path, to=to)
        return {"path": to, "revision": revision_of(outcome)}

    def start_transaction(
        self, conditions: list[tuple[str, int]], parts: list[Part], operation_id: str
    ) -> LaterAnswer | Coroutine[None, None, Done]:
        """Do the same as `transaction`, but avoid creating an asyncio task for small, ordinary changes."""
        if all(isinstance(part.data, bytes) and len(part.data) <= INLINE_BYTES for part in parts):
            ident = parse_operation_id(operation_id)
            operation = transaction(parts, conditions, ident.id)
            operation.since = ident.since
            operation = whole_move(self._node.replica.state, operation)
            if (
                not may_change_config(operation)
                and (later := self.proposals.start(operation, ident, _done)) is not None
            ):
                return later
        return self.transaction(conditions, parts, operation_id)

    async def transaction(self, conditions: list[tuple[str, int]], parts: list[Part], operation_id: str) -> Done:
        """Carry out all parts of a transaction in order, or none of them.

        conditions: (path, revision) pairs. Each path must have that revision before the first part is carried out.
        """
        ident = parse_operation_id(operation_id)
        first = parts[0]
        if len(parts) == 1 and not conditions and first.op == "put":
            outcome = await self._changes.put(ident, first.path, first.data, first.revision, first.mtime or 0)
        else:
            operation = transaction(parts, conditions, ident.id)
            operation.since = ident.since
            outcome = await self._changes.run(whole_move(self._node.replica.state, operation), ident)
        return _done(outcome)

    async def _run(
        self,
        text: str,
        kind: Kind,
        path: str,
        *,
        to: str = "",
        data: bytes = b"",
        offset: int = 0,
        flags: Flag = Flag.NONE,
    ) -> Outcome:
        return await self.run(text, Operation(b"", kind, path, data, to=to, offset=offset, flags=flags))

    async def run(self, text: str, operation: Operation) -> Outcome:
        """Carry out an operation on the tree. `text` is the operation id that the client has chosen."""
        ident = parse_operation_id(text)
        operation.id, operation.since = ident.id, ident.since
        return await self._changes.run(whole_move(self._node.replica.state, operation), ident)

    # -- reads -----------------------------------------------------------------------------------------------

    def mark(self) -> Mark:
        """Return the tree's revision and state, and whether it accepts changes."""
        node, replica = self._node, self._node.replica
        refusal = replica.write_refusal()
        if isinstance(refusal, NoQuorum) and self._reopening.expected():
            refusal = None
        name, group = node.active_config.config.name_of(node.me), self._context.host.authority.group
        return mark_of(replica.state, name, node.me, self._history(), refusal, group)

    def step(self, known: Mapping[str, Any] | None, mark: Mark) -> Step:
        """Return the update that brings a client's copy of the tree up to date.

        known: the tree state that the client last received. If it is None or has a different history id, the update
               contains the whole tree.
        mark:  the current tree state, as returned by the `mark` method.
        """
        state = self._node.replica.state
        if state.limits.level < FILES_LEVEL:  # mounted file systems keep copies and need all features of the store
            self._driver.call_core(self._node.request_level)
        return step(state, known, mark)

    async def cat(self, path: str, linearizable: bool) -> FileData:
        """Return the content and metadata of a file.

        linearizable: if True, first wait for a read barrier, so that all completed writes are visible.
        Raises NoQuorum if the barrier cannot be confirmed.
        """
        if linearizable:
            await self.barriers.confirm()
        self._context.require_readable()
        state = self._node.replica.state
        state.cat(path)
        return _file(state.stat(path))

    async def read_files(self, paths: list[str], linearizable: bool) -> Files:
        """Return several files, all from the same revision of the tree.

        Raises TooLarge if their total size exceeds MAX_BATCH bytes.
        """
        if linearizable:
            await self.barriers.confirm()
        self._context.require_readable()
        state = self._node.replica.state
        entries = {path: state.get(path) for path in paths}
        found = [entry for entry in entries.values() if entry is not None and not entry.is_directory]
        size = sum(entry.size for entry in found)
        if size > MAX_BATCH:
            text = f"{len(found)} files with a total of {size} bytes exceed the maximum of {MAX_BATCH} bytes"
            raise TooLarge(f"{text}: request fewer files")
        there = {entry.path for entry in found}
        missing = [path for path in entries if path not in there]
        return {"revision": state.revision, "files": [_file(entry) for entry in found], "missing": missing}

    def stat(self, path: str) -> Entry:
        self._context.require_readable()
        return _entry(self._node.replica.state.stat(path))

    def ls(self, path: str, recursive: bool, after: str | None, limit: int) -> Listing:
        """Return at most `limit` entries of a directory, sorted by path, starting after the path `after`.

        If `path` is a file, return only that file.
        """
        self._context.require_readable()
        state = self._node.replica.state
        found = state.page(path, recursive, after or "", limit + 1)
        return {
            "path": path,
            "revision": state.revision,
            "entries": [_entry(e) for e in found[:limit]],
            "more": len(found) > limit,
        }

    def changes_since(self, after: int, limit: int) -> list[Change]:
        """Return at most `limit` changes that follow revision `after`, in order.

        Raises Compacted if the store no longer has all of these changes.
        Raises BadArgument if `after` is newer than the tree's revision.
        """
        state = self._node.replica.state
        if after > state.revision:
            raise BadArgument(f"revision {after} is ahead of /etc/pve, which is at revision {state.revision}")
        return [_change(c) for c in state.changes_since(after, limit)]

    async def discarded(self) -> DiscardedShape:
        return {
            "discarded": [
                {
                    "time": d.time,
                    "id": d.id,
                    "revisions": list(d.revisions),
                    "entries": d.entries,
                    "file": d.file,
                    "kind": d.kind,
                    "reason": d.reason,
                    "planned": d.planned,
                }
                for d in await self._context.host.discarded()
            ]
        }

    async def read_discarded(self, ident: str, path: str) -> Quarantined:
        """List the files in a quarantined item or, if `path` is given, return the content of that file."""
        return await self._context.host.read_discarded(ident, path)

    def outcome(self, operation_id: str) -> OutcomeShape:
        ident = parse_operation_id(operation_id)
        self._context.require_readable()
        state = self._node.replica.state
        result = state.outcome(ident.id)
        if result is None or result.code is Code.EXPIRED:
            late = result is not None or (ident.since and state.index - ident.since >= OUTCOMES)
            why = "the operation is too old" if late else "not applied on this node: still pending, lost, or too old"
            return {"id": operation_id, "outcome": "unknown", "revision": None, "message": why}
        if result.ok:
            return {"id": operation_id, "outcome": "done", "revision": result.revision, "message": None}
        words = result.code.name.lower().replace("_", " ")
        return {"id": operation_id, "outcome": "refused", "revision": None, "message": words}


def _entry(entry: TreeEntry) -> Entry:
    return {
        "path": entry.path,
        "type": "dir" if entry.is_directory else "file",
        "size": entry.size,
        "revision": entry.revision,
        "mtime": entry.mtime / 1e9,
        "writer": entry.writer,
    }


def _done(outcome: Outcome) -> Done:
    return {"revision": revision_of(outcome), "durable_on": sorted(outcome.durable_on)}


def _written(path: str, size: int, outcome: Outcome) -> Written:
    return {"path": path, "revision": revision_of(outcome), "size": size, "durable_on": sorted(outcome.durable_on)}


def _file(entry: TreeEntry) -> FileData:
    return {
        "path": entry.path,
        "revision": entry.revision,
        "size": entry.size,
        "mtime": entry.mtime / 1e9,
        "data": bytes(entry.data),
    }


def _change(change: TreeChange) -> Change:
    return {
        "revision": change.revision,
        "op": change.op,
        "path": change.path,
        "to": change.to,
        "writer": change.writer,
    }
