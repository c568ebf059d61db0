"""Streams tree changes below one path to a client.

The stream needs no queue. It stores the last revision it has sent, and reads newer changes from the store when the
client is ready for them. A change is missed only if the store no longer has it, or if the whole tree has been
replaced.

After a restart, the tree is unreadable until the node knows which of its last writes are committed. During that time,
the stream waits instead of failing. Clients can therefore resume their streams as soon as the daemon has restarted.
"""

from __future__ import annotations

from cfs.errors import Compacted
from clusterd.control.responses.files import Change
from clusterd.server.connections.subscriptions import Client, Subscription
from clusterd.server.handlers.node_handlers import NodeHandlers
from clusterd.server.handlers.tree_history import visible
from transport.errors import ClusterError

_PAGE = 16  # maximum number of changes sent in one turn, about 0.25 ms


class ChangeStream(Subscription):
    """Streams the changes below `path`, starting after revision `after`."""

    def __init__(self, client: Client, ident: int, node: NodeHandlers, path: str, after: int) -> None:
        """Start the stream after revision `after`.

        Raises Compacted if the store no longer has the changes that follow this revision.
        Raises BadArgument if this revision is newer than the tree's.
        """
        super().__init__(client, ident)
        self.answer = {"revision": after}
        self._node = node
        self._below = path + "/" if path else ""
        self._path = path
        self._after = after
        self._open = True
        self._scheduled = False
        self._tree = node.tree_number
        if node.store_readable:
            node.files.changes_since(after, 1)
        self._cancel = node.watch_store(self._schedule)

    def _schedule(self) -> None:
        """Read the changes in the next event loop iteration, because the store may be in the middle of an update.

        Nothing is scheduled while the client is not reading. Its connection calls `flush` when the client resumes.
        """
        if self._open and not self._scheduled and self._client.writable:
            self._scheduled = True
            self._client.call_soon(self.flush)

    def flush(self) -> None:
        self._scheduled = False
        if not self._node.store_readable:
            return
        if self._open and self._client.writable and self._node.tree_number != self._tree:
            # Revisions from different histories are not comparable: the same number may refer to a different tree.
            self.close()
            self._end_as_slow(1)
            return
        if self._open and self._client.writable:
            try:
                changes = self._node.files.changes_since(self._after, _PAGE)
            except ClusterError as error:  # also raised if a forced recovery has lowered the revision
                self.close()
                missed = error.oldest - self._after if isinstance(error, Compacted) else 1
                self._end_as_slow(max(1, missed))
                return
            self._send(changes)
            if len(changes) == _PAGE:
                self._schedule()

    def _send(self, changes: list[Change]) -> None:
        for change in changes:
            self._after = change["revision"]
            seen = visible(change, self._client.may_touch)
            if seen is not None and (self._covers(seen["path"]) or self._covers(seen["to"])):
                self._send_event(seen)

    def _covers(self, path: str | None) -> bool:
        """Return True if a change at `path` affects the watched path.

        That is the case if `path` is the watched path, lies below it, or is one of its parent directories.
        """
        if path is None:
            return False
        return path.startswith(self._below) or path == self._path or self._below.startswith(path + "/")

    def close(self) -> None:
        if self._open:
            self._open = False
            self._cancel()
