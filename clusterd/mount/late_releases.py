"""Releases the locks in `priv/lock` that no program on this node wants any more, as soon as the tree is writable.

Otherwise, a lock whose rmdir has failed, or whose mkdir has timed out, would block all nodes until it expires. Each
release is conditional on the lock's revision, so it never removes the lock of a later holder.
"""

from __future__ import annotations

import errno
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from cfs.tree.locks import is_lock
from clusterd.mount.drafts import Changed
from clusterd.mount.events import Failure
from clusterd.mount.handles import Result
from clusterd.mount.mirror import Mirror
from clusterd.mount.write_buffers import Part

_TEMPORARY = (errno.EROFS, errno.ETIMEDOUT, errno.EAGAIN)


class Lock(NamedTuple):
    """A lock to be released.

    inode: if set, the lock is released even after a renewal, as long as it still has this inode number. If 0, a
           renewed lock is kept.
    """

    path: str
    revision: int
    inode: int = 0


class LateReleases:
    """Tracks the locks that still have to be released.

    change:   a function that applies a change to the tree.
    writable: a function that returns True if the tree accepts changes.
    """

    def __init__(self, mirror: Mirror, change: Callable[[Part, Changed], None], writable: Callable[[], bool]) -> None:
        self._mirror = mirror
        self._change = change
        self._writable = writable
        self._waiting: set[Lock] = set()

    def find_own(self, path: str) -> Lock | None:
        """Return the lock at this path if this node holds it and may release it."""
        file, mark = self._mirror.find(path), self._mirror.mark
        if file is None or mark is None or not is_lock(path) or not file.directory:
            return None
        ours = file.writer == mark["node_id"] and self._mirror.is_empty(path)
        return Lock(path, file.revision, file.inode) if ours else None

    def add(self, lock: Lock) -> None:
        """Release a lock now, or once the tree is writable."""
        self._waiting.add(lock)
        self.send()

    def send(self) -> None:
        """Send a removal request for each queued lock, if the tree is writable."""
        if self._writable():
            waiting, self._waiting = self._waiting, set()
            for lock in sorted(waiting):
                part = {"op": "rm", "path": lock.path, "only": "dir", "revision": lock.revision}
                self._change(part, partial(self.on_result, lock))

    def on_result(self, lock: Lock, result: Result) -> None:
        """Handle the result of a lock release, and retry the release if appropriate.

        It is retried if the cluster was unavailable, or if this node had just renewed the lock.
        """
        if not isinstance(result, Failure):
            return
        now = self.find_own(lock.path)
        if result.errno in _TEMPORARY:
            self.add(lock)
        elif result.current and now is not None and now.inode == lock.inode and now.revision > lock.revision:
            self.add(now)
