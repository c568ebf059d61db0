"""Manages open files: what each program reads and writes, and how its writes become a single store operation.

Reads go through the kernel's page cache. They return the content at the time of opening, even if the file is later
replaced or removed. Writes bypass the page cache and are collected in a buffer (write_buffers.py).

close(2) and fsync(2) commit the buffer. They return once enough nodes have the operation on disk
(docs/reference/guarantees.md, S1) and it is visible on this mount. Shells ignore errors of close(2), so each write to a
file that a shell has opened is committed at once, unless the file must stay whole (whole_files.py).
"""

from __future__ import annotations

import errno
import os
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Protocol

from cfs.limits import INLINE_BYTES, MIB
from clusterd.mount import kernel_size
from clusterd.mount.events import Failure, LogLine, Output
from clusterd.mount.fuse.replies import Opened, invalidate_inode
from clusterd.mount.mirror import File, Mirror
from clusterd.mount.nodes import Inode, Nodes
from clusterd.mount.retries import Retries
from clusterd.mount.whole_files import must_stay_whole
from clusterd.mount.write_buffers import Part, WriteBuffer

MAX_BUFFERED_BYTES = 256 * MIB
"""The maximum total size of all write buffers, which are held in memory."""

_PAST_CACHE = Opened.DIRECT_IO | Opened.NOFLUSH
_STILL_CACHED = Opened.KEEP_CACHE | Opened.NOFLUSH
_WRITERS = 16  # earlier writers remembered for each open file, besides the process that opened it
_RESERVED = 1000  # number of reserved paths at which outdated reservations are dropped

Then = Callable[[int], None]
"""Called with an error number, or 0 for success."""
Result = int | Failure
"""The revision that a change produced, or the failure."""


class Caller(Protocol):
    """A source of information about the calling processes."""

    def process_of(self, thread: int) -> int:
        """Return the id of the process to which a calling thread belongs."""
        ...

    def is_shell(self, thread: int) -> bool:
        """Return True if this thread belongs to a shell."""
        ...

    def has_open(self, thread: int, path: str) -> bool | None:
        """Return True if this thread's process has `path` open or uses it as its working directory.

        This also holds if the path has since been removed. Return None if the answer cannot be determined.
        """
        ...


@dataclass(slots=True, eq=False)
class Handle:
    """An open file.

    content:    the content to read. For a file that is open for writing, `buffer` holds the content instead.
    inode:      the file's inode number, or 0 while it exists only on this mount.
    directory:  inode number of the directory that contained the file when it was opened for writing, or 0 for readers.
    thread:     the thread that opened the file.
    processes:  the process that opened the file for writing, then others that have written to it. Empty for readers.
    cached:     True if the file is read through the page cache.
    failed:     error number of a failed write or commit, or 0. Nothing is committed after a failure. Otherwise, the
                store would get incomplete content, or content for which the program has received an error.
    detached:   True if the file is in the store but missing from the mirror. Further writes fail.
    redirected: True if a shell has opened the file for writing, as for `command > file`.
    overtaken:  True if another program has replaced the file while this handle's truncation was pending. A write
                through this handle then replaces it again, but closing the handle does not empty it.
    committing: True while a commit is in progress.
    waiting:    calls to resume after the commit.
    """

    number: int
    node: Inode
    thread: int
    processes: list[int]
    content: bytes
    inode: int
    directory: int
    cached: bool
    buffer: WriteBuffer | None = None
    failed: int = 0
    detached: bool = False
    redirected: bool = False
    overtaken: bool = False
    committing: bool = False
    waiting: deque[Callable[[], None]] = field(default_factory=deque)


class Handles:
    """Manages all open files.

    change: a function that applies a change to the tree. It calls back with the result once the mirror is up to date.
    output: receives notifications to the kernel, and a log line for each file whose writes could not be committed.
    """

    def __init__(
        self,
        nodes: Nodes,
        mirror: Mirror,
        caller: Caller,
        retries: Retries,
        change: Callable[[Part, Callable[[Result], None]], None],
        output: Callable[[Output], None],
    ) -> None:
        self._nodes = nodes
        self._mirror = mirror
        self._caller = caller
        self._change = change
        self._output = output
        self._open: dict[int, Handle] = {}
        self._retries = retries
        self._reserved: dict[str, set[int]] = {}  # path -> threads
        self._last = 0

    def get(self, number: int) -> Handle | None:
        return self._open.get(number)

    # --- opening -------------------------------------------------------------------------------------------------

    def open(self, node: Inode, flags: int, thread: int) -> tuple[Handle, Opened] | int:
        """Open a file. Return the new handle and its `Opened` flags, or an error number.

        If the error is ESTALE, the kernel looks up the name again and opens the node that it finds.
        """
        file = self._mirror.find(node.path) if node.retired else node.file
        if file is None or file.directory:
            if self._retries.start(thread, node.path):
                return errno.ESTALE
            return errno.ENOENT if file is None else errno.EISDIR
        if flags & os.O_ACCMODE == os.O_RDONLY:
            return self._open_reading(node, file, thread)
        if (node.readers or node.retired) and self._retries.start(thread, node.path):
            self._nodes.retire(node)
            self.reserve(node.path, thread)
            return errno.ESTALE
        self._end_reservation(node.path, thread)
        buffer = WriteBuffer(file.data, new=node.pending or not file.revision, append=bool(flags & os.O_APPEND))
        if flags & os.O_TRUNC:
            buffer.truncate()
        handle = self._add(node, file, thread, buffer)
        kernel_size.on_writer_opened(node, bool(flags & os.O_TRUNC))
        return handle, Opened.DIRECT_IO

    def open_vanished(self, node: Inode, flags: int, thread: int) -> tuple[Handle, Opened]:
        """Open a newly created, empty file that is missing from the mount's copy of the tree."""
        if flags & os.O_ACCMODE == os.O_RDONLY:
            return self._add(node, node.file, thread, None), _PAST_CACHE
        buffer = WriteBuffer(b"", new=False, append=bool(flags & os.O_APPEND))
        handle = self._add(node, node.file, thread, buffer)
        handle.detached = self._mirror.revision < node.file.revision
        if flags & os.O_TRUNC and not handle.detached:
            buffer.truncate()
        return handle, Opened.DIRECT_IO

    def reserve(self, path: str, thread: int) -> None:
        """Reserve a path for `thread`: until it has opened the file, other threads bypass the page cache for this path.

        `thread` has received ESTALE and is looking up the path again. If it then opens the file for writing, the kernel
        empties the page cache. That would disturb any other threads that read through the cache.
        """
        if len(self._reserved) >= _RESERVED:
            self._reserved = {at: by for at, by in self._reserved.items() if any(one in self._retries for one in by)}
        self._reserved.setdefault(path, set()).add(thread)

    def _end_reservation(self, path: str, thread: int) -> bool:
        """End this thread's reservation of the path. Return True if another thread still has one."""
        if path not in self._reserved:
            return False
        by = {one for one in self._reserved.pop(path) if one != thread and one in self._retries}
        if by:
            self._reserved[path] = by
        return bool(by)

    def is_unfinished(self, node: Inode, thread: int) -> bool:
        """Return True if another process has created this file but not closed it yet. Such a file cannot be read."""
        return node.pending and self.writing_handle(node, thread) is None

    def _open_reading(self, node: Inode, file: File, thread: int) -> tuple[Handle, Opened] | int:
        """Open a file for reading. Use the page cache only if the kernel has the size and pages of this version."""
        if node.writers and not node.retired:  # the size is the writer's
            return self._add(node, file, thread, None), _PAST_CACHE
        if node.retired or not kernel_size.is_current(node, thread):
            return self._open_in_doubt(node, file, thread)
        if self._end_reservation(node.path, thread):
            return self._add(node, file, thread, None), _PAST_CACHE
        handle = self._add(node, node.extended or file, thread, None, cached=True)
        return handle, _STILL_CACHED if node.cached_content is handle.content else Opened.NOFLUSH

    def _open_in_doubt(self, node: Inode, file: File, thread: int) -> tuple[Handle, Opened] | int:
        """Make the kernel repeat the open with new attributes. If this is the repetition, bypass the page cache."""
        if node.retired or kernel_size.start_check(node, thread):
            self._output(invalidate_inode(node.number, -1))
        if self._retries.start_for_reading(thread, node.path):
            return errno.ESTALE
        self._end_reservation(node.path, thread)
        if node.retired and not node.open_count:
            node.file = file  # for fstat(2) and mmap(2)
        return self._add(node, file, thread, None), _PAST_CACHE

    def _add(self, node: Inode, file: File, thread: int, buffer: WriteBuffer | None, cached: bool = False) -> Handle:
        self._last += 1
        processes = [self._caller.process_of(thread)] if buffer is not None else []  # rarely needed for readers
        above = self._mirror.find(node.path.rpartition("/")[0]) if buffer is not None else None
        directory = above.inode if above is not None else 0
        handle = Handle(self._last, node, thread, processes, file.data, file.inode, directory, cached, buffer)
        handle.redirected = buffer is not None and self._caller.is_shell(thread)
        self._open[handle.number] = handle
        self._retries.on_opened(thread)
        if cached:
            node.readers += 1
        elif buffer is not None:
            node.writers += 1
        else:
            node.uncached_readers += 1
        return handle

    def extend_readers(self, node: Inode, file: File) -> None:
        """Make appended data available to the programs that are reading this file."""
        node.extended = file
        for handle in self._open.values():
            if handle.node is node and handle.cached:
                handle.content = file.data

    def release(self, handle: Handle) -> None:
        """Free a handle after its last descriptor has been closed.

        Any remaining writes are committed first. If that fails, the error is only logged.
        """
        if handle.committing:
            handle.waiting.append(lambda: self.release(handle))
        elif handle.buffer is not None and handle.buffer.changed and not handle.failed:
            self._commit(handle, lambda _: self._remove(handle))
        else:
            self._remove(handle)

    def _remove(self, handle: Handle) -> None:
        if self._open.pop(handle.number, None) is None:
            return
        node = handle.node
        if handle.failed and handle.buffer is not None and handle.buffer.changed:  # shells ignore errors of close(2)
            unknown = "may not have been saved: the cluster did not respond"
            why = unknown if handle.failed == errno.ETIMEDOUT else f"not saved: {os.strerror(handle.failed)}"
            self._output(LogLine(f"{node.path}: write {why}"))
        if handle.cached:
            node.readers -= 1
        elif handle.buffer is not None:
            node.writers -= 1
            if node.pending and not node.writers:  # it was never saved
                node.gone = True
                self._nodes.retire(node)
            elif node.uncached_readers and not node.writers:
                self._nodes.retire(node)  # private mappings of readers have put their version into the page cache
        else:
            node.uncached_readers -= 1
        self._nodes.drop_if_unused(node)

    # --- reading and writing -------------------------------------------------------------------------------------

    def read(self, handle: Handle, offset: int, size: int) -> memoryview:
        content = handle.buffer.content if handle.buffer is not None else handle.content
        if handle.cached:  # the kernel discarded the previous content when the file was opened
            handle.node.cached_content = handle.content
        else:
            handle.node.cached_content = None  # a private mapping still reads into the page cache
        if isinstance(content, bytearray):
            return memoryview(bytes(content[offset : offset + size]))  # the buffer may grow while the reply is sent
        return memoryview(content)[offset : offset + size]

    def write(self, handle: Handle, offset: int, data: bytes, thread: int, then: Then) -> None:
        """Write at `offset`, or at the end of the file with O_APPEND."""
        buffer = handle.buffer
        if buffer is None:
            then(errno.EBADF)
        elif handle.committing:
            handle.waiting.append(lambda: self.write(handle, offset, data, thread, then))
        else:
            self._take_over_truncation(handle, buffer)
            end = (len(buffer.content) if buffer.append else offset) + len(data)
            problem = self._check_growth(handle, buffer, end)
            if not problem and handle.redirected and not self._has_room(handle, end):
                problem = handle.failed = errno.ENOSPC
            if not problem:
                buffer.write(offset, data)
                process = self._process_of(handle, thread)
                if process not in handle.processes:
                    handle.processes = [handle.processes[0], *handle.processes[1:][-_WRITERS:], process]
            then(problem)

    def _take_over_truncation(self, handle: Handle, buffer: WriteBuffer) -> None:
        """Before the first write, take over the pending truncation of other redirections to the same file.

        On a disk, that truncation has happened at `open`. Here it would happen at their `close`, and erase this write,
        as in `command > file 2> file`.
        """
        if handle.overtaken:
            handle.overtaken = False
            buffer.truncate()
        if buffer.written or handle.failed or not (buffer.replaces_all or buffer.append or handle.redirected):
            return
        for other in self._open.values():
            pending = other.buffer
            if pending is None or not other.redirected or other is handle or other.node.path != handle.node.path:
                continue
            is_unused = not (pending.written or other.committing or other.failed or other.node.removed)
            if pending.replaces_all and is_unused:
                buffer.truncate()
                pending.mark_committed()
                other.overtaken = other.processes[0] != handle.processes[0]  # one command's descriptors share the file

    def resize(self, handle: Handle, size: int, then: Then) -> None:
        """Change the size of the file, as ftruncate(2) does."""
        buffer = handle.buffer
        if buffer is None:
            then(errno.EINVAL)
        elif handle.committing:
            handle.waiting.append(lambda: self.resize(handle, size, then))
        else:
            problem = self._check_growth(handle, buffer, size, writing=False)
            if not problem:
                buffer.resize(size)
            then(problem)

    def _check_growth(self, handle: Handle, buffer: WriteBuffer, end: int, writing: bool = True) -> int:
        """Return 0 if the file may be written or resized up to offset `end`, otherwise an error number.

        The check fails if the file would be too large, the write buffers are full, or an earlier write has failed.
        """
        if handle.detached:
            handle.failed = handle.failed or errno.EIO
        if handle.failed:
            return handle.failed
        before = len(buffer.content)
        if end <= before:
            return 0
        mark = self._mirror.mark
        if mark is None or end > mark["limits"]["file_bytes"]:
            problem = errno.EFBIG
        elif self._buffered_bytes() + end - before > MAX_BUFFERED_BYTES:
            problem = errno.ENOSPC
        else:
            return 0
        if writing:
            handle.failed = problem
        return problem

    def _has_room(self, handle: Handle, size: int) -> bool:
        """Return False if the tree is too full for the file to have this size, by the rules of cfs/tree/apply.py."""
        mirror = self._mirror
        path = self._target_path(handle)
        if path is None or mirror.mark is None:
            return True
        limits = mirror.mark["limits"]
        stored = mirror.files.get(path)
        if stored is None and len(mirror.files) >= limits["entries"]:
            return False
        growth = size - (0 if stored is None else stored.size)
        return bool(growth <= 0 or mirror.size + growth <= limits["total_bytes"])

    def commits_each_write(self, handle: Handle) -> bool:
        """Return True if a write through this handle must be stored before it returns."""
        return handle.redirected and not must_stay_whole(self._target_path(handle) or handle.node.path)

    def _buffered_bytes(self) -> int:
        return sum(len(one.buffer.content) for one in self._open.values() if one.buffer)

    def writing_handle(self, node: Inode, thread: int) -> Handle | None:
        """Return the handle through which this thread's process writes to the node, or None if there is none."""
        if not node.writers:
            return None
        mine = [one for one in self._open.values() if one.node is node and one.buffer is not None]
        return next((one for one in reversed(mine) if self._is_used_by(one, thread)), None)

    def reader_of_other_version(self, node: Inode, thread: int) -> Handle | None:
        """Return the newest handle through which this thread's process reads the node, if it has another size.

        That happens if a file changes while it is being opened, and other programs hold the node's own version.
        """
        if not node.uncached_readers or self.writing_handle(node, thread) is not None:
            return None
        process = self._caller.process_of(thread)
        for handle in reversed(self._open.values()):
            if handle.node is node and self._caller.process_of(handle.thread) == process:
                return None if handle.cached or len(handle.content) == node.file.size else handle
        return None

    def has_open(self, node: Inode, thread: int) -> bool:
        """Return True if this thread's process has the node open."""
        if node.file.directory:
            return bool(self._caller.has_open(thread, node.path))
        if not node.open_count:
            return False
        process = self._caller.process_of(thread)
        mine = (one for one in self._open.values() if one.node is node)
        return any(
            one.thread == thread or process in (one.processes or (self._caller.process_of(one.thread),)) for one in mine
        ) or bool(self._caller.has_open(thread, node.path))

    def _is_used_by(self, handle: Handle, thread: int) -> bool:
        """Return True if this thread's process has opened the file or written to it."""
        return self._process_of(handle, thread) in handle.processes

    def _process_of(self, handle: Handle, thread: int) -> int:
        """Return the id of the process to which a thread belongs.

        Reading the id from /proc is slow compared with the rest of a request, so the ids stored in `handle` are tried
        first. This often works, because a process's main thread has the same id as the process.
        """
        if thread == handle.thread:
            return handle.processes[0]
        return thread if thread in handle.processes else self._caller.process_of(thread)

    def commit_node(self, node: Inode, then: Then) -> None:
        """Commit everything written to this file, before it is renamed."""
        written = [
            one for one in self._open.values() if one.node is node and one.buffer is not None and one.buffer.changed
        ]
        if written:
            self.sync(written[0], lambda problem: then(problem) if problem else self.commit_node(node, then))
        else:
            then(0)

    def when_committed(self, node: Inode, then: Callable[[], None]) -> None:
        """Call `then` once no commit of this file is in progress."""
        busy = next((one for one in self._open.values() if one.node is node and one.committing), None)
        if busy is None:
            then()
        else:
            busy.waiting.append(lambda: self.when_committed(node, then))

    # --- committing ----------------------------------------------------------------------------------------------

    def flush(self, handle: Handle, thread: int, then: Then) -> None:
        """Commit the buffered writes when a descriptor is closed, unless a later close will do so.

        A forked child inherits all descriptors. A close by the child commits only if the child has written to the file
        and the process that opened the file has already closed it. So `{ one; two; } > storage.cfg` is a single change.

        A truncated, still empty file is not committed while the process has another descriptor for it. For `> file`,
        a shell opens the file with one descriptor, closes that, and writes through another. The file must not appear
        empty in between.
        """
        if handle.buffer is None or self._has_later_close(handle, handle.buffer, thread):
            then(0)
        else:
            self.sync(handle, then)

    def _has_later_close(self, handle: Handle, buffer: WriteBuffer, thread: int) -> bool:
        """Return True if the commit can be left to a later close of the same open file.

        If in doubt, return True, so that other nodes never see an incomplete file. At worst, the file is then committed
        after the last close, and the program does not wait for the result.
        """
        process, opener = self._process_of(handle, thread), handle.processes[0]
        if process == opener:
            incomplete = not buffer.written and buffer.replaces_all
            return incomplete and self._caller.has_open(thread, handle.node.path) is not False
        return process not in handle.processes or self._caller.has_open(opener, handle.node.path) is not False

    def sync(self, handle: Handle, then: Then) -> None:
        """Commit the file for fsync(2) or the last close. Call `then` once all earlier writes are durable."""
        if handle.committing:
            handle.waiting.append(lambda: self.sync(handle, then))
        elif handle.failed:
            then(handle.failed)
        elif handle.buffer is None or not handle.buffer.changed:
            then(0)
        else:
            self._commit(handle, then)

    def _commit(self, handle: Handle, then: Then) -> None:
        """Commit the buffered writes as one store operation.

        If the file has changed since it was opened, the writes are applied to its latest content.
        """
        buffer = handle.buffer
        assert buffer is not None
        if handle.failed:  # while an earlier attempt was waiting
            self._finish_commit(handle, then, handle.failed)
            return
        handle.committing = True
        path = self._target_path(handle)
        if path is None or self._mirror.find(path.rpartition("/")[0]) is None:
            # A removed file exists only for its open descriptors. A file whose directory is gone cannot be saved.
            self._finish_commit(handle, then, 0 if path is None else errno.ENOENT)
            return
        file = self._mirror.find(path)
        now, revision = (file.data, file.revision) if file is not None else (b"", 0)
        mark = self._mirror.mark
        appending = mark is not None and mark["level"] > 1
        part = buffer.build_part(path, now, revision, INLINE_BYTES, appending)
        if handle.inode and part["op"] == "put":  # a removed or renamed file must not reappear
            part = {**part, "revision": revision}
        seen = file is not None or part["op"] == "put"  # False: repeating the change would fail in the same way
        self._change(part, lambda result: self._on_result(handle, then, result, seen))

    def on_tree_replaced(self) -> None:
        """Handle a replacement of the whole tree: fail writes to open files that can no longer be identified.

        The new tree has a different history, so the same inode number may now refer to a different file. An open file
        stays writable only if its inode number still belongs to the same path.
        """
        for handle in self._open.values():
            if handle.buffer is not None and handle.inode and self._mirror.path_of(handle.inode) != handle.node.path:
                handle.failed = handle.failed or (errno.ETIMEDOUT if handle.committing else errno.EIO)

    def renumber(self, before: int, inode: int) -> None:
        """Replace the temporary inode number `before` with `inode` in all handles, once the file is in the store."""
        for handle in self._open.values():
            if handle.inode == before:
                handle.inode = inode

    def detach(self, inode: int) -> None:
        """Make uncommitted and future writes fail for a temporary file that is in the store but not in the mirror."""
        for handle in self._open.values():
            if handle.buffer is not None and handle.inode == inode:
                handle.detached = True
                handle.failed = handle.failed or (errno.EIO if handle.buffer.changed else 0)

    def fail(self, inode: int, problem: int) -> None:
        """Mark all handles of a lost temporary file as failed. Writes and fsync then fail, even on read-only handles.

        problem: the error number to report. Handles with uncommitted writes report EIO instead, as their data is lost.
        """
        for handle in self._open.values():
            if handle.inode == inode:
                handle.failed = errno.EIO if handle.buffer is not None and handle.buffer.changed else problem

    def _target_path(self, handle: Handle) -> str | None:
        """Return the path to which the buffered writes are committed, or None if they must be dropped.

        If a program on this host has removed the file, all writes are dropped. Otherwise, the kind of write decides:
        - A completely rewritten file is saved under its original name in its original directory. This holds even if
          another node has renamed the file or the directory.
        - Partial writes go to the file's new path if it was renamed. They are dropped if another node has removed it.
        - Appended data is saved even if another node has removed or replaced the file. It goes to the file that now has
          this name, because this mount may have been out of date when the file was opened.
        """
        node, buffer = handle.node, handle.buffer
        if node.removed:
            return None
        inode = handle.inode or (0 if node.pending else node.file.inode)
        if buffer is not None and not buffer.replaces_all and inode:
            path = self._mirror.path_of(inode)
            if path is not None or not buffer.is_self_contained:
                return path
        above, _, name = node.path.rpartition("/")
        moved = self._mirror.path_of(handle.directory) if self._mirror.find(above) is None else None
        return f"{moved}/{name}" if moved is not None else node.path

    def _on_result(self, handle: Handle, then: Then, result: Result, seen: bool) -> None:
        if isinstance(result, int):
            self._finish_commit(handle, then, 0, shown=self._mirror.revision >= result)
        elif result.current is not None or (seen and result.errno == errno.ENOENT):  # changed or removed by others
            self._commit(handle, then)
        else:
            self._finish_commit(handle, then, result.errno)

    def _finish_commit(self, handle: Handle, then: Then, problem: int, shown: bool = False) -> None:
        """Finish a commit and resume the calls that were waiting for it.

        shown: True if the mirror already contains the committed change. The handle then switches to the mirror's
               content, which includes changes by other programs. If False, the handle keeps its own content.
        """
        handle.committing = False
        buffer = handle.buffer
        handle.failed = handle.failed or problem  # a write reported as failed must not be committed later
        assert buffer is not None
        if not problem:
            path = self._target_path(handle)
            file = self._mirror.find(path) if path is not None else None
            buffer.mark_committed()
            if shown and file is not None and not file.directory:
                buffer.content, handle.inode = file.data, file.inode
                if handle.node.pending and file.path != handle.node.path:
                    self._nodes.mark_saved_elsewhere(handle.node, file)
            elif path is not None and handle.node.pending:
                self._nodes.mark_saved(handle.node, bytes(buffer.content))
        then(problem)
        while handle.waiting and not handle.committing:
            handle.waiting.popleft()()
