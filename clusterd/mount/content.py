"""Handles requests to create, open, read, write and close files."""

from __future__ import annotations

import errno
import os
from functools import partial

from cfs.tree.guests import parse_guest_path
from clusterd.mount import kernel_size
from clusterd.mount.context import FOREVER, NAME_VALID, Core, Handler
from clusterd.mount.events import Failure
from clusterd.mount.fuse import replies, requests
from clusterd.mount.fuse.replies import Opened
from clusterd.mount.fuse.requests import Request
from clusterd.mount.handles import Handle, Result, Then
from clusterd.mount.mirror import File
from clusterd.mount.nodes import Inode
from clusterd.mount.temporary_names import is_temporary

_WRITING = os.O_WRONLY | os.O_RDWR | os.O_TRUNC
_KEEP_SIZE = 1  # fallocate(2)


def _open(core: Core, request: Request, body: requests.Open) -> None:
    special = core.root.name_of(request.node)
    if special is not None:
        _open_special(core, request, special, body.flags)
        return
    node = core.nodes.get(request.node)
    if node is None:
        core.reply_error(request, errno.ESTALE)
    elif body.flags & _WRITING and not core.writable:
        core.reply_error(request, errno.EROFS)
    elif body.flags & os.O_ACCMODE == os.O_RDONLY and core.handles.is_unfinished(node, request.pid):
        core.reply_error(request, errno.ENOENT)
    else:
        opened = core.handles.open(node, body.flags, request.pid)
        if isinstance(opened, int):
            core.reply_error(request, opened)
        else:
            core.out.append(replies.opened(request.unique, opened[0].number, opened[1]))


def _open_special(core: Core, request: Request, name: str, flags: int) -> None:
    if flags & _WRITING and name != ".debug":
        core.reply_error(request, errno.EACCES)
        return
    if flags & _WRITING and not core.connected:
        core.reply_error(request, errno.EROFS)
        return

    def found(text: bytes | None) -> None:
        core.root.update_text(name, text)
        if (handle := core.root.open_text(name)) is None:
            core.reply_error(request, errno.EIO)
        else:
            core.out.append(replies.opened(request.unique, handle, Opened.DIRECT_IO))

    core.fetch(name, found)


def _create(core: Core, request: Request, body: requests.Create) -> None:
    """Handle a Create request: create a file and open it.

    With O_TRUNC, the file is normally not stored until it is closed, so other nodes never see it empty. In three cases,
    the file is created in the store immediately:
    - With O_EXCL, because the cluster must decide whether the file already exists.
    - Without O_TRUNC, because data written by several programs must be merged.
    - For a guest's configuration file, because the cluster must check that the guest's number is not in use.

    Temporary files are an exception to these rules: at first, they exist only on this node (drafts.py).
    """
    path = core.resolve_name(request, body.name, making=True)
    if path is None:
        return
    there = core.node_at(path)
    if there is not None and body.flags & os.O_EXCL:
        core.reply_error(request, errno.EEXIST)
        return
    if there is not None:
        _open_created(core, request, there, body)
        return
    whole = body.flags & os.O_TRUNC and body.flags & os.O_ACCMODE != os.O_RDONLY
    if not _depth_allowed(core, path):
        core.reply_error(request, errno.ENAMETOOLONG)
    elif _may_be_draft(core, request, path, body) and core.drafts.create(path):
        _on_made(core, request, path, body, core.mirror.revision)
    elif not whole or body.flags & os.O_EXCL or parse_guest_path(path) is not None:
        part = {"op": "put", "path": path, "data": b"", "revision": 0}
        core.change(part, lambda result: _on_made(core, request, path, body, result))
    else:
        _open_created(core, request, core.nodes.add_pending(File(path, False, 0, 0, 0, 0, b"")), body)


def _may_be_draft(core: Core, request: Request, path: str, body: requests.Create) -> bool:
    name = path.rpartition("/")[2]
    if not is_temporary(name, body.flags, body.mode, lambda: core.caller.process_of(request.pid)):
        return False
    return not any(path.startswith(f"{moving}/") for moving in core.renames)


def _depth_allowed(core: Core, path: str) -> bool:
    mark = core.mirror.mark
    return mark is not None and path.count("/") < mark["limits"]["depth"]


def _on_made(core: Core, request: Request, path: str, body: requests.Create, result: Result) -> None:
    node = core.node_at(path)
    taken = isinstance(result, Failure) and result.current is not None  # another program created it first
    if isinstance(result, Failure) and not taken:
        core.reply_error(request, result.errno)
    elif taken and body.flags & os.O_EXCL:
        core.reply_error(request, errno.EEXIST)
    elif not isinstance(result, Failure) and (node is None or node.file.directory):
        node = core.add_vanished(path, False, result)
        _reply_created(core, request, node, core.handles.open_vanished(node, body.flags, request.pid))
    elif node is None:  # already removed
        core.reply_error(request, errno.ENOENT)
    else:
        _open_created(core, request, node, body)


def _open_created(core: Core, request: Request, node: Inode, body: requests.Create) -> None:
    """Open the file and answer the Create request."""
    if node.file.directory:
        core.reply_error(request, errno.EISDIR)
        return
    opened = core.handles.open(node, body.flags, request.pid)
    if isinstance(opened, int):  # a program is reading it
        core.reply_error(request, opened)
    else:
        _reply_created(core, request, node, opened)


def _reply_created(core: Core, request: Request, node: Inode, opened: tuple[Handle, Opened]) -> None:
    node.lookups += 1
    found = core.attributes(node, request.pid)
    # While the file is empty, all processes see the same attributes, so the kernel may cache them. The kernel discards
    # the size at the first write. Without a cached mode, the kernel would send another request first.
    valid = FOREVER if node.writers == 1 and not node.file.size and not node.retired else 0.0
    reply = replies.created(request.unique, node.number, found, NAME_VALID, valid, opened[0].number, opened[1])
    core.out.append(reply)


def _read(core: Core, request: Request, body: requests.Read) -> None:
    handle = core.handles.get(body.handle)
    if handle is not None:
        content = core.handles.read(handle, body.offset, body.size)
    elif (text := core.root.text_of(body.handle)) is not None:
        content = memoryview(text)[body.offset : body.offset + body.size]
    else:
        core.reply_error(request, errno.EBADF)
        return
    core.out.append(replies.content(request.unique, content))


def _write(core: Core, request: Request, body: requests.Write) -> None:
    handle = core.handles.get(body.handle)
    if handle is None:
        _write_special(core, request, body)
        return

    def reply(problem: int) -> None:
        if problem:
            core.reply_error(request, problem)
        else:
            kernel_size.on_written(handle.node, body.offset + len(body.data))
            core.out.append(replies.written(request.unique, len(body.data)))

    def buffered(problem: int) -> None:
        if not problem and core.handles.commits_each_write(handle):
            _sync_file(core, handle, reply)
        else:
            reply(problem)

    core.handles.write(handle, body.offset, body.data, request.pid, buffered)


def _write_special(core: Core, request: Request, body: requests.Write) -> None:
    """Handle a write to the special file `.debug`, which turns debug logging on or off.

    The data must be `0` or `1`, followed by a newline.
    """
    if core.root.text_of(body.handle) is None:
        core.reply_error(request, errno.EBADF)
    elif body.offset or body.data not in (b"0\n", b"1\n"):
        core.reply_error(request, errno.EINVAL)
    else:
        written = replies.written(request.unique, len(body.data))
        failed = replies.error(request.unique, errno.ETIMEDOUT if core.connected else errno.EROFS)
        core.fetch(f".debug={body.data[:1].decode()}", lambda text: core.out.append(written if text else failed))


def _flush(core: Core, request: Request, body: requests.Flush) -> None:
    handle = core.handles.get(body.handle)
    if handle is None:
        core.reply_done(request, 0)
    else:
        core.handles.flush(handle, request.pid, lambda problem: core.reply_done(request, problem))


def _fsync(core: Core, request: Request, body: requests.Fsync) -> None:
    """Handle fsync(2): make a file or directory durable.

    For a directory, only its unsaved temporary files need to be saved. All other changes are already durable.
    """
    done = partial(core.reply_done, request)
    if body.directory and (node := core.nodes.get(request.node)) is not None:
        _sync_directory(core, node.path, done)
    elif body.directory or (handle := core.handles.get(body.handle)) is None:
        done(0)
    else:
        _sync_file(core, handle, done)


def _sync_directory(core: Core, path: str, done: Then) -> None:
    def saved(problem: int) -> None:
        lost = core.drafts.lost.report(path)
        done(problem or lost)

    core.drafts.save(lambda file: file.path.rpartition("/")[0] == path, saved)


def _sync_file(core: Core, handle: Handle, done: Then) -> None:
    def committed(problem: int) -> None:
        if problem or handle.failed:  # its draft may have been lost since the commit
            done(problem or handle.failed)
        else:
            core.drafts.save(lambda file: file.inode == handle.inode, done)

    core.handles.sync(handle, committed)


def _release(core: Core, request: Request, body: requests.Release) -> None:
    handle = core.handles.get(body.handle)
    if handle is not None:
        core.handles.release(handle)
    else:
        core.root.close_text(body.handle)
    core.reply_done(request, 0)


def _allocate(core: Core, request: Request, body: requests.Allocate) -> None:
    handle = core.handles.get(body.handle)
    end = body.offset + body.length
    if body.mode & ~_KEEP_SIZE or handle is None:
        core.reply_error(request, errno.EOPNOTSUPP)
    elif body.mode & _KEEP_SIZE or handle.buffer is None or end <= len(handle.buffer.content):
        core.reply_done(request, 0)
    else:
        core.handles.resize(handle, end, lambda problem: core.reply_done(request, problem))


HANDLERS: dict[type, Handler] = {
    requests.Open: _open,
    requests.Create: _create,
    requests.Read: _read,
    requests.Write: _write,
    requests.Flush: _flush,
    requests.Fsync: _fsync,
    requests.Release: _release,
    requests.Allocate: _allocate,
}
