"""Handles requests to get or set the attributes of files, links and special files.

Owner, group and mode are fixed by the path. Timestamps are also fixed, except for entries of the tree. An attempt to
change a fixed attribute succeeds but has no effect. Returning an error would make cp -p, tar, rsync and Ansible treat
the copy as failed. Only the owner's attempts reach this module, because the kernel rejects those of other users.
"""

from __future__ import annotations

import errno

from cfs.tree.locks import is_lock
from cfs.tree.operations import MAX_TIME
from clusterd.mount.context import FOREVER, Core, Handler
from clusterd.mount.events import Failure
from clusterd.mount.fuse import replies, requests
from clusterd.mount.fuse.requests import Request
from clusterd.mount.handles import Result
from clusterd.mount.nodes import Inode

_FIRST = 1  # the earliest possible mtime, in ns since 1970, because 0 means the current time


def reply_special(core: Core, request: Request, name: str, looking_up: bool = False) -> None:
    """Answer with the attributes of a link or special file. A special file's size is that of its current text."""

    def found(text: bytes | None) -> None:
        core.root.update_text(name, text)
        number, attributes = core.root.entry(name)
        if looking_up:
            core.out.append(replies.entry(request.unique, number, attributes, FOREVER, valid))
        else:
            core.out.append(replies.attributes(request.unique, attributes, valid))

    if core.root.is_link(name):
        valid = FOREVER
        found(None)
    else:
        valid = 0.0
        core.fetch(name, found)


def _get_attributes(core: Core, request: Request, body: requests.GetAttributes) -> None:
    special = core.root.name_of(request.node)
    if special is not None:
        reply_special(core, request, special)
    elif isinstance(node := core.current_node(request.node, request.pid), int):
        core.reply_error(request, node)
    elif body.handle is None and (reader := core.handles.reader_of_other_version(node, request.pid)) is not None:
        _reply_to_one_reader(core, request, node, len(reader.content))
    else:
        core.reply_attributes(request, node, 0)


def _reply_to_one_reader(core: Core, request: Request, node: Inode, size: int) -> None:
    """Give a size to the caller alone. The notification keeps the kernel from using it for the node's other readers."""
    found = core.ownership.file_attributes(node, node.file, size, node.file.mtime)
    core.out.append(replies.invalidate_inode(node.number, -1))
    core.out.append(replies.attributes(request.unique, found, 0.0))


def _set_attributes(core: Core, request: Request, body: requests.SetAttributes) -> None:
    special = core.root.name_of(request.node)
    if special is not None:
        _set_special(core, request, special, body)
        return
    node = core.current_node(request.node, request.pid)
    if isinstance(node, int):
        core.reply_error(request, node)
        return
    if body.size is not None:
        _resize(core, request, node, body)
    elif node.path and (body.mtime is not None or body.mtime_now):
        _set_time(core, request, node, body)
    else:
        core.reply_attributes(request, node, 0)


def _set_special(core: Core, request: Request, name: str, body: requests.SetAttributes) -> None:
    """Handle setattr on a link or special file.

    A change of size is refused. The exception is `.debug`, where truncation succeeds but has no effect.
    """
    if body.size is not None and name != ".debug":
        core.reply_error(request, errno.EACCES)
    else:
        reply_special(core, request, name)


def _resize(core: Core, request: Request, node: Inode, body: requests.SetAttributes) -> None:
    size = body.size
    assert size is not None
    handle = core.handles.get(body.handle) if body.handle is not None else None
    mark = core.mirror.mark
    if handle is not None:
        core.handles.resize(handle, size, lambda problem: core.reply_attributes(request, node, problem))
    elif not core.writable or mark is None:
        core.reply_error(request, errno.EROFS)
    elif size > max(mark["limits"]["file_bytes"], node.file.size):
        core.reply_error(request, errno.EFBIG)
    else:
        part = {"op": "write", "path": node.path, "offset": size, "data": b"", "truncate": True}
        core.change(part, lambda result: _reply_after_change(core, request, node, result))


def _set_time(core: Core, request: Request, node: Inode, body: requests.SetAttributes) -> None:
    handle = core.handles.writing_handle(node, request.pid)
    mtime = None if body.mtime_now or body.mtime is None else min(max(body.mtime, _FIRST), MAX_TIME)
    if handle is not None and handle.buffer is not None and (handle.buffer.changed or node.pending):
        handle.buffer.mtime = mtime  # None: the time of the commit
        core.reply_attributes(request, node, 0)
    elif is_lock(node.path) and mtime == _FIRST:
        # pmxcfs would release an expired lock; clusterd does this automatically.
        core.reply_error(request, errno.EACCES)
    elif not core.writable:
        core.reply_error(request, errno.EROFS)
    else:
        part = {"op": "touch", "path": node.path, "mtime": mtime}
        core.change(part, lambda result: _reply_after_change(core, request, node, result))


def _reply_after_change(core: Core, request: Request, node: Inode, result: Result) -> None:
    core.reply_attributes(request, node, result.errno if isinstance(result, Failure) else 0)


HANDLERS: dict[type, Handler] = {
    requests.GetAttributes: _get_attributes,
    requests.SetAttributes: _set_attributes,
}
