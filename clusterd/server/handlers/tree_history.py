"""Shows clients the changes and earlier versions that this node has recorded (cfs/io/history.py)."""

from __future__ import annotations

from collections.abc import Callable

from cfs.errors import Denied
from cfs.io.history import History
from cfs.io.history_database import PastChange
from clusterd.control.responses.files import Change, PastChanges, PastEntries
from clusterd.server.handlers.context import HandlerContext

MayTouch = Callable[[str], bool]
"""Returns True if the client may see that a path exists. Private paths are visible only to those who may read them."""


class TreeHistory:
    """Serves the change history and the earlier versions of this node's tree."""

    def __init__(self, context: HandlerContext) -> None:
        self._context = context

    @property
    def _recorded(self) -> History:
        return self._context.host.history

    async def log(self, path: str, limit: int, may_touch: MayTouch) -> PastChanges:
        """Return the latest changes to a file or to a whole directory subtree, newest first."""
        self._context.require_readable()
        state = self._context.node.replica.state
        revision = state.revision
        found = await self._recorded.log(path, state.all_entries(), limit + 1, lambda one: _shown(one, may_touch))
        return {
            "path": path,
            "revision": revision,
            "changes": [
                {
                    "revision": one.revision,
                    "op": one.op,
                    "path": one.path,
                    "to": one.to,
                    "writer": one.writer,
                    "time": one.time / 1e9,
                    "size": one.size,
                    "gap": one.gap,
                }
                for one in found[:limit]
            ],
            "more": len(found) > limit,
        }

    async def at(self, path: str, revision: int, after: str, may_touch: MayTouch) -> PastEntries:
        """Return a file or a whole directory subtree as it was at a revision, omitting what the client may not see."""
        self._context.require_readable()
        entries = self._context.node.replica.state.all_entries()
        found, more = await self._recorded.at(path, revision, entries, after)
        while not (shown := [one for one in found if may_touch(one.path)]) and more:
            found, more = await self._recorded.at(path, revision, entries, found[-1].path)
        if not shown and not after:
            raise Denied(f"{path}: at revision {revision}, it was at another path, which only administrators may read")
        return {
            "revision": revision,
            "after": shown[-1].path if more else None,  # a path that the client may see
            "entries": [
                {
                    "path": one.path,
                    "type": "dir" if one.is_directory else "file",
                    "revision": one.revision,
                    "mtime": one.mtime / 1e9,
                    "data": bytes(one.data),
                }
                for one in shown
            ],
        }


def _shown(change: PastChange, may_touch: MayTouch) -> PastChange | None:
    """Return the part of a change that a client may see, or None."""
    seen = visible(
        {
            "revision": change.revision,
            "op": change.op,
            "path": change.path,
            "to": change.to,
            "writer": change.writer,
        },
        may_touch,
    )
    if seen is None or seen["op"] == change.op:
        return seen and change
    size = None if seen["op"] == "rm" else change.size
    return PastChange(change.revision, seen["op"], seen["path"], None, change.writer, change.time, size)


def visible(change: Change, may_touch: MayTouch) -> Change | None:
    """Return the part of a change that a client may see, or None if all paths in the change are hidden from the client.

    A move from a hidden path is reported as a `put`, and a move to a hidden path as an `rm`.
    """
    sees_path = may_touch(change["path"])
    if change["to"] is None:
        return change if sees_path else None
    sees_to = may_touch(change["to"])
    if sees_path and sees_to:
        return change
    if sees_path:
        return {**change, "op": "rm", "to": None}
    return {**change, "op": "put", "path": change["to"], "to": None} if sees_to else None
