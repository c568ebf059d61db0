"""Provides the state and replies shared by all request handlers.

The handlers are in names.py, attributes.py, content.py (open files) and listing.py (directories). filesystem.py
dispatches requests to them.
"""

from __future__ import annotations

import errno
from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Any

from cfs.limits import FILES_LEVEL, NAME_BYTES
from clusterd.mount.batches import Batches
from clusterd.mount.drafts import Changed, Drafts
from clusterd.mount.events import Failure, Fetch, KernelChange, Output
from clusterd.mount.fuse import replies
from clusterd.mount.fuse.replies import Attributes
from clusterd.mount.fuse.requests import Rename, Request
from clusterd.mount.handles import Caller, Handles, Result
from clusterd.mount.late_releases import LateReleases
from clusterd.mount.mirror import File, Mirror
from clusterd.mount.nodes import Inode, Nodes
from clusterd.mount.ownership import Ownership
from clusterd.mount.retries import Retries
from clusterd.mount.root_directory import RootDirectory
from clusterd.mount.write_buffers import Part

FOREVER = 86_400.0
"""Seconds for which the kernel may cache attributes. The kernel is notified when they change."""
NAME_VALID = 1.0
"""Seconds for which the kernel may cache a name. If the name now refers to another file, requests for the old file are
answered with ESTALE, which makes the kernel look up the name again. Processes that still have the old file or directory
open do not receive ESTALE, so they may not see the new one until this time has passed."""


@dataclass(slots=True, eq=False)
class Listing:
    """A directory's entries, as they were when the directory was opened.

    state:   identifies the version of the tree.
    entries: (name, file), sorted; the file is None if the entry is not in the store.
    room:    bytes of replies that may still be cached in `pages`.
    pages:   (offset, size) -> reply, for requests that need only names.
    """

    state: object
    entries: list[tuple[str, File | None]]
    room: int
    pages: dict[tuple[int, int], bytes] = field(default_factory=dict)


class Core:
    """A container for the mirror of the tree, the kernel's nodes, the open files and the output queue.

    clock:         returns the time in nanoseconds since 1970.
    show:          passes a changed entry of the mirror on to the kernel, and calls back once programs see it.
    out:           replies, notifications, and requests to the daemon.
    changes:       token -> (callback, tree revision when requested, True if all required paths existed then).
    fetches:       token -> callback that receives the text of a special file.
    directories:   handle -> listing of the open directory.
    listings:      directory path -> latest listing.
    renames:       renames in progress: old path -> new path.
    late_releases: locks that could not be released yet.
    """

    def __init__(
        self,
        owner: int,
        group: int | None,
        caller: Caller,
        clock: Callable[[], int],
        show: Callable[[str, Callable[[], None]], None],
    ) -> None:
        self.caller = caller
        self.clock = clock
        self.show = show
        self.mirror = Mirror()
        self.connected = False
        self.ownership = Ownership(owner, group)
        self.root = RootDirectory(self.ownership)
        root = self.mirror.find("")
        assert root is not None
        self.nodes = Nodes(root, self._on_retired)
        self.retries = Retries()
        self.handles = Handles(self.nodes, self.mirror, caller, self.retries, self.change)
        self.drafts = Drafts(self)
        self.out: deque[Output] = deque()
        self.batches = Batches(self.out.append, self.new_number)
        self.changes: dict[int, tuple[Callable[[Result], None], int, bool]] = {}
        self.fetches: dict[int, Callable[[bytes | None], None]] = {}
        self.directories: dict[int, Listing] = {}
        self.listings: dict[str, Listing] = {}
        self.renames: dict[str, str] = {}
        self.late_releases = LateReleases(self.mirror, self.change, lambda: self.writable)
        self._last = 0

    @property
    def writable(self) -> bool:
        """True if the tree can be changed, as far as this node knows."""
        return self.connected and self.mirror.mark is not None and bool(self.mirror.mark["writable"])

    def new_number(self) -> int:
        """Return an unused number for a token or a handle."""
        self._last += 1
        return self._last

    def change(self, part: Part, then: Changed) -> None:
        """Make a change. Call `then` once it has failed, or is visible here and (except for a draft) durable."""
        if self.writable:
            self.drafts.change(part, then)
        else:
            then(Failure(errno.EROFS))

    def request(self, parts: list[Part], then: Changed) -> None:
        """Request changes from the daemon. Call `then` once they are durable and visible here, or have failed."""
        if not self.writable:
            then(Failure(errno.EROFS))
            return
        token = self.new_number()
        found = all(self.mirror.find(path) is not None for part in parts for path in _needed(part))
        self.changes[token] = then, self.mirror.revision, found
        mark = self.mirror.mark
        self.batches.add(KernelChange(token, parts), mark is not None and mark["level"] >= FILES_LEVEL)

    def fetch(self, name: str, then: Callable[[bytes | None], None]) -> None:
        """Request the text of a special file from the daemon. `then` receives None if the daemon is unreachable."""
        if not self.connected:
            then(None)
            return
        token = self.new_number()
        self.fetches[token] = then
        self.out.append(Fetch(token, name))

    def _on_retired(self, node: Inode) -> None:
        self.out.append(replies.invalidate_inode(node.number, -1))

    def attributes(self, node: Inode, thread: int) -> Attributes:
        """Return the attributes as the calling process sees them, including its own uncommitted writes."""
        handle = self.handles.writing_handle(node, thread)
        if handle is not None and handle.buffer is not None:
            mtime = handle.buffer.mtime or node.file.mtime
            return self.ownership.file_attributes(node, node.file, len(handle.buffer.content), mtime)
        return self.ownership.file_attributes(node, node.file, node.file.size, node.file.mtime)

    def attribute_lifetime(self, node: Inode) -> float:
        """Return how many seconds the kernel may cache the attributes: 0 while they may differ between processes."""
        return 0.0 if node.writers or node.retired else FOREVER

    def reply_error(self, request: Request, problem: int) -> None:
        """Answer a request with an error.

        problem: an error number.
        """
        self.out.append(replies.error(request.unique, problem))

    def reply_done(self, request: Request, problem: int) -> None:
        """Answer a request that returns no data.

        problem: an error number, or 0 for success.
        """
        self.out.append(replies.error(request.unique, problem) if problem else replies.empty(request.unique))

    def reply_when_changed(self, request: Request) -> Callable[[Result], None]:
        """Return a callback for `change` that answers the request with success or an error."""
        return lambda result: self.reply_done(request, result.errno if isinstance(result, Failure) else 0)

    def reply_entry(self, request: Request, node: Inode) -> None:
        """Answer a request that has looked up or created this node."""
        node.lookups += 1
        found = self.attributes(node, request.pid)
        self.out.append(replies.entry(request.unique, node.number, found, NAME_VALID, self.attribute_lifetime(node)))

    def reply_attributes(self, request: Request, node: Inode, problem: int) -> None:
        """Answer a request with the node's current attributes.

        problem: an error number, or 0 for success.
        """
        if problem:
            self.reply_error(request, problem)
        else:
            found = self.attributes(node, request.pid)
            self.out.append(replies.attributes(request.unique, found, self.attribute_lifetime(node)))

    def resolve_name(self, request: Request, name: bytes, making: bool = False) -> str | None:
        """Return the path of a name in the request's directory, or answer with an error and return None.

        making: True if the request creates, removes or renames the entry, which requires a directory that is not
                retired. A lookup also accepts a retired directory, because the kernel repeats a lookup only once after
                ESTALE, and passes a second ESTALE on to the program.
        """
        directory = self.nodes.get(request.node)
        if directory is None or (making and not self.is_current(directory, request)):
            self.reply_error(request, errno.ESTALE if self._start_retry(request, directory) else errno.ENOENT)
            return None
        try:
            text = name.decode()
        except UnicodeDecodeError:
            self.reply_error(request, errno.EILSEQ if making else errno.ENOENT)
            return None
        if len(name) > NAME_BYTES:
            self.reply_error(request, errno.ENAMETOOLONG)
        elif making and not directory.path and self.root.has(text):
            self.reply_error(request, errno.EACCES)
        elif making and not self.writable:
            self.reply_error(request, errno.EROFS)
        else:
            return f"{directory.path}/{text}" if directory.path else text
        return None

    def _start_retry(self, request: Request, directory: Inode | None) -> bool:
        """Return True if the caller may be sent ESTALE to repeat its lookup.

        For a rename, no path is recorded, because either of the two directories may be stale.
        """
        known = directory is not None and not isinstance(request.body, Rename)
        return self.retries.start(request.pid, directory.path if directory is not None and known else "")

    def is_current(self, directory: Inode, request: Request) -> bool:
        """Return True if the directory may be changed or listed by its path.

        The kernel caches names for a second, so a request for a retired (removed or replaced) directory may be meant
        for its successor. The successor is used if the kernel cannot be made to look up the name again.
        """
        if not directory.retired:
            return True
        there = self.mirror.find(directory.path)
        return there is not None and there.directory and not self._start_retry(request, directory)

    def current_node(self, number: int, thread: int) -> Inode | int:
        """Return the node whose attributes answer a request for node `number`, or an error number.

        A retired node serves only processes that have it open. Other processes get ESTALE, which makes the kernel look
        up the name again. While a process is reading a retired node, the kernel must not receive a newer version's
        attributes for it, because the cached pages depend on the node's size.
        """
        node = self.nodes.get(number)
        if node is None:
            return errno.ESTALE
        if not node.retired or self.handles.has_open(node, thread):
            return node
        there = node if node.open_count and not node.gone else self.node_at(node.path)
        if there is not None and there.file.directory != node.file.directory:
            there = None
        if (node.open_count or there is None) and self.retries.start(thread, node.path):
            self.handles.reserve(node.path, thread)
            return errno.ESTALE
        return there or errno.ENOENT

    def node_at(self, path: str) -> Inode | None:
        """Return the node of the entry at this path, whether it is in the store or still pending on this mount."""
        file = self.mirror.find(path)
        return self.nodes.node_of(file) if file is not None else self.nodes.at_path(path)

    def node_in(self, directory: int, path: str) -> Inode | None:
        """Return the node of an entry found in this directory.

        The kernel does not allow a directory to have two parents, such as a retired directory and its successor: a
        rename would fail with ESTALE. So a subdirectory found in a retired directory gets a separate node.
        """
        above, node = self.nodes.get(directory), self.node_at(path)
        aside = above is not None and above.retired and node is not None and node.file.directory
        return self.nodes.add_retired(node.file) if aside and node is not None else node

    def add_vanished(self, path: str, directory: bool, revision: int) -> Inode:
        """Return a node for an entry that was created at this revision, but that the mirror does not show.

        Another node has already removed it, or the daemon has exited after its answer.
        """
        node = self.nodes.add_retired(File(path, directory, revision, revision, self.clock(), 0, b""))
        node.gone = True
        return node


def _needed(part: Part) -> Iterator[str]:
    """Yield the paths that must exist before this change. If one is missing, the change is refused with ENOENT."""
    above = part["path"].rpartition("/")[0]
    yield above if part["op"] in ("put", "mkdir") else part["path"]
    if part["op"] == "mv":
        yield part["to"].rpartition("/")[0]


Handler = Callable[[Core, Request, Any], None]
"""A function that answers one kind of request, immediately or later."""
