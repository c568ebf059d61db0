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
from cfs.node_status.special_files import format_vmlist
from cfs.tree.guests import KINDS, parse_guest_path
from clusterd.mount import kernel_size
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
    """A copy of a directory's entries, made when the directory was opened.

    state:   identifies the version of the tree from which the copy was made.
    entries: sorted (name, file) pairs. The file is None if the entry is not in the store.
    room:    how many more bytes may be cached in `pages`.
    pages:   cached replies to plain READDIR requests, keyed by (offset, size).
    """

    state: object
    entries: list[tuple[str, File | None]]
    room: int
    pages: dict[tuple[int, int], bytes] = field(default_factory=dict)


class Core:
    """The state that all request handlers share: the mirror of the tree, FUSE nodes, open files and the output queue.

    clock:         returns the time in nanoseconds since 1970.
    show:          notifies the kernel that an entry has changed, and calls back once programs see the change.
    out:           the queue of replies, notifications and requests to the daemon.
    changes:       the pending changes, by token. Each has a callback, the tree's revision at the time of the request,
                   and a flag that is True if all paths needed by the change existed at that time.
    fetches:       token -> callback that receives the text of a special file.
    directories:   handle -> listing of the open directory.
    listings:      directory path -> latest listing.
    renames:       renames in progress: old path -> new path.
    late_releases: locks that could not be released yet.
    restarting:    True while changes wait for a daemon that has announced its restart.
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
        self.connected = self.restarting = False
        self.ownership = Ownership(owner, group)
        self.root = RootDirectory(self.ownership)
        root = self.mirror.find("")
        assert root is not None
        self.nodes = Nodes(root, self._on_retired)
        self.retries = Retries()
        self.out: deque[Output] = deque()
        self.handles = Handles(self.nodes, self.mirror, caller, self.retries, self.change, self.out.append)
        self.drafts = Drafts(self)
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
        """Apply a change to the tree, and call `then` with the result.

        A successful change is reported once it is both durable and visible on this mount. A change to a draft
        (a temporary file, see drafts.py) only has to be visible.
        """
        if self.writable or self.restarting:
            self.drafts.change(part, then)
        else:
            then(Failure(errno.EROFS))

    def request(self, parts: list[Part], then: Changed) -> None:
        """Ask the daemon to apply changes to the tree, and call `then` with the result.

        Success is reported once the changes are durable and visible on this mount.
        """
        if not (self.writable or self.restarting):
            then(Failure(errno.EROFS))
            return
        token = self.new_number()
        found = all(self.mirror.find(path) is not None for part in parts for path in _needed(part))
        self.changes[token] = then, self.mirror.revision, found
        mark = self.mirror.mark
        self.batches.add(KernelChange(token, parts), mark is not None and mark["level"] >= FILES_LEVEL)

    def fetch(self, name: str, then: Callable[[bytes | None], None]) -> None:
        """Request the text of a special file from the daemon. `then` receives None if the daemon is unreachable.

        `.vmlist` is then made from the mirror, because an old or empty list would hide guests.
        """

        def answered(text: bytes | None) -> None:
            then(self._list_guests() if text is None and name == ".vmlist" else text)

        if not self.connected:
            answered(None)
            return
        token = self.new_number()
        self.fetches[token] = answered
        self.out.append(Fetch(token, name))

    def _list_guests(self) -> bytes:
        entries = self.mirror.entries_in
        files = (
            file for node in entries("nodes") for kind in KINDS for file in entries(f"nodes/{node}/{kind}").values()
        )
        guests = ((parse_guest_path(file.path), file) for file in files if not file.directory)
        rows = [(guest.number, guest.node, guest.kind, file.revision) for guest, file in guests if guest]
        return format_vmlist(self.mirror.revision, rows).encode()

    def _on_retired(self, node: Inode) -> None:
        self.out.append(replies.invalidate_inode(node.number, -1))

    def attributes(self, node: Inode, thread: int) -> Attributes:
        """Return a file's attributes for a reply, as the calling process sees them, with its uncommitted writes."""
        size = node.file.size
        mtime = node.file.mtime
        handle = self.handles.writing_handle(node, thread)
        if handle is not None and handle.buffer is not None:
            size = len(handle.buffer.content)
            mtime = handle.buffer.mtime or mtime
        kernel_size.on_reported(node, size)
        return self.ownership.file_attributes(node, node.file, size, mtime)

    def attribute_lifetime(self, node: Inode) -> float:
        """Return how many seconds the kernel may cache the attributes; 0 if processes may see different values."""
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
            is_substitute = node.number != request.node  # the kernel would not be notified when its attributes change
            lifetime = 0.0 if is_substitute else self.attribute_lifetime(node)
            self.out.append(replies.attributes(request.unique, found, lifetime))

    def resolve_name(self, request: Request, name: bytes, making: bool = False) -> str | None:
        """Return the full path of `name` in the request's directory. On failure, reply with an error and return None.

        making: True if the request creates, removes or renames the entry. Such a request fails if the directory is
                outdated. A lookup is allowed in an outdated directory, because the kernel retries only once after
                ESTALE. It would pass a second ESTALE on to the program.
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
        """Start tracking a retry of this request. Return True if the request may be answered with ESTALE.

        ESTALE makes the kernel look up the path again. The directory's path is recorded with the retry, except for
        a rename, where either of the two directories may be the outdated one.
        """
        known = directory is not None and not isinstance(request.body, Rename)
        return self.retries.start(request.pid, directory.path if directory is not None and known else "")

    def is_current(self, directory: Inode, request: Request) -> bool:
        """Return True if a request to change or list this directory may proceed.

        The kernel caches names for a second, so a request may refer to a directory that has been removed or replaced.
        Normally, the kernel is then made to retry. If that is no longer possible, the request proceeds only if a new
        directory exists at the same path.
        """
        if not directory.retired:
            return True
        there = self.mirror.find(directory.path)
        return there is not None and there.directory and not self._start_retry(request, directory)

    def current_node(self, number: int, thread: int) -> Inode | int:
        """Return the FUSE node to use for an attribute request on node `number`, or an error number.

        An outdated (retired) node is used only for processes that have it open. Other processes get ESTALE, which makes
        the kernel look up the name again. While an outdated node is still being read, its attributes must not change,
        because the kernel's cached pages depend on the file size.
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
        """Return the FUSE node for the entry at `path`, which the kernel is looking up in `directory`.

        If `directory` is outdated (retired), a subdirectory gets a separate node. Otherwise, the kernel would see one
        node under two parents: the old directory and the new one. Renaming that node would then fail with ESTALE.
        """
        above, node = self.nodes.get(directory), self.node_at(path)
        aside = above is not None and above.retired and node is not None and node.file.directory
        return self.nodes.add_retired(node.file) if aside and node is not None else node

    def add_vanished(self, path: str, directory: bool, revision: int) -> Inode:
        """Return a FUSE node for an entry that was just created at `revision`, but is missing from the mirror.

        Either another host has already removed the entry, or the daemon exited after confirming its creation.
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
