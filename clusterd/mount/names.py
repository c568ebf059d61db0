"""Handles requests that look up, create, remove and rename entries."""

from __future__ import annotations

import errno
import stat

from clusterd.mount import attributes
from clusterd.mount.context import Core, Handler
from clusterd.mount.events import Failure
from clusterd.mount.fuse import replies, requests
from clusterd.mount.fuse.requests import Request
from clusterd.mount.handles import Result
from clusterd.mount.nodes import ROOT
from clusterd.mount.write_buffers import Part

_NOREPLACE = 1  # renameat2(2)


def _lookup(core: Core, request: Request, body: requests.Lookup) -> None:
    special = body.name.decode(errors="replace")
    if request.node == ROOT and core.root.has(special):
        attributes.reply_special(core, request, special, looking_up=True)
        return
    path = core.resolve_name(request, body.name)
    if path is None:
        return
    node = core.node_in(request.node, path)
    if node is None:
        core.reply_error(request, errno.ENOENT)
    else:
        core.reply_entry(request, node)


def _forget(core: Core, request: Request, body: requests.Forget) -> None:
    for number, count in body.counts:
        core.nodes.forget(number, count)


def _read_link(core: Core, request: Request, body: requests.ReadLink) -> None:
    name = core.root.name_of(request.node)
    if name is None or not core.root.is_link(name):
        core.reply_error(request, errno.EINVAL)
    else:
        core.out.append(replies.link(request.unique, core.ownership.link_target(name)))


def _make_node(core: Core, request: Request, body: requests.MakeNode) -> None:
    if stat.S_IFMT(body.mode) != stat.S_IFREG:
        core.reply_error(request, errno.EPERM)
        return
    _make(core, request, body.name, {"op": "put", "data": b"", "revision": 0})


def _make_directory(core: Core, request: Request, body: requests.MakeDirectory) -> None:
    _make(core, request, body.name, {"op": "mkdir"})


def _make(core: Core, request: Request, name: bytes, part: Part) -> None:
    path = core.resolve_name(request, name, making=True)
    if path is None:
        return

    def made(result: Result) -> None:
        if isinstance(result, Failure):
            core.reply_error(request, errno.EEXIST if result.current is not None else result.errno)
            return
        node, directory = core.node_in(request.node, path), part["op"] == "mkdir"
        if node is None or node.file.directory != directory:
            node = core.add_vanished(path, directory, result)
        core.reply_entry(request, node)

    if core.nodes.at_path(path) is not None:
        core.reply_error(request, errno.EEXIST)
    else:
        core.change({**part, "path": path}, made)


def _unlink(core: Core, request: Request, body: requests.Unlink) -> None:
    path = core.resolve_name(request, body.name, making=True)
    if path is None:
        return
    node = core.nodes.at_path(path)
    if node is not None and node.pending:
        core.handles.when_committed(node, lambda: _unlink_committed(core, request, path))
    else:
        _unlink_committed(core, request, path)


def _unlink_committed(core: Core, request: Request, path: str) -> None:
    node = core.nodes.at_path(path)
    if node is not None and node.pending:
        core.nodes.mark_removed(node)
        core.nodes.retire(node)
        core.reply_done(request, 0)
        return

    def removed(result: Result) -> None:
        if node is not None and not isinstance(result, Failure):
            core.nodes.mark_removed(node)
        core.reply_when_changed(request)(result)

    core.change({"op": "rm", "path": path, "only": "file"}, removed)


def _remove_directory(core: Core, request: Request, body: requests.RemoveDirectory) -> None:
    """Remove a directory.

    If it is a lock that cannot be released now, it is released later (late_releases.py).
    """
    directory, name = core.nodes.get(request.node), body.name.decode(errors="replace")
    lock = core.late_releases.find_own(f"{directory.path}/{name}") if directory is not None else None

    def removed(result: Result) -> None:
        core.reply_when_changed(request)(result)
        if lock is not None:
            core.late_releases.on_result(lock, result)

    if lock is not None and not core.writable:
        core.late_releases.add(lock)
    found = core.resolve_name(request, body.name, making=True)
    if found is not None and any(core.nodes.pending(found)):
        core.reply_error(request, errno.ENOTEMPTY)
    elif found is not None:
        core.change({"op": "rm", "path": found, "only": "dir"}, removed)


def _rename(core: Core, request: Request, body: requests.Rename) -> None:
    path = core.resolve_name(request, body.name, making=True)
    if path is None:
        return
    directory = Request(request.unique, body.to_node, request.uid, request.gid, request.pid, body)
    to = core.resolve_name(directory, body.to_name, making=True)
    if to is None:
        return
    if body.flags & ~_NOREPLACE:
        core.reply_error(request, errno.EINVAL)
        return
    node, over = core.nodes.at_path(path), core.nodes.at_path(to)

    def committed(problem: int) -> None:
        """Continue the rename now that the source file's writes have been committed.

        If a new file at the target path is still being committed, wait for that too.
        """
        if problem:
            core.reply_error(request, problem)
        elif over is not None and over.pending:
            core.handles.when_committed(over, lambda: _rename_committed(core, request, path, to, body))
        else:
            _rename_committed(core, request, path, to, body)

    if node is not None and node.writers:
        core.handles.commit_node(node, committed)
    else:
        committed(0)


def _rename_committed(core: Core, request: Request, path: str, to: str, body: requests.Rename) -> None:
    core.renames[path] = to
    over = core.nodes.at_path(to)
    file = core.mirror.find(path)
    part: Part = {"op": "mv", "path": path, "to": to, "replace": not body.flags & _NOREPLACE}
    if file is not None:
        part = {**part, "mtime": file.mtime}  # keep the mtime, which rsync -a sets before renaming

    def moved(result: Result) -> None:
        shown = core.renames.pop(path, None) is None
        if isinstance(result, Failure):
            if shown:  # another node has renamed the entry, but the kernel has not
                core.nodes.retire_tree(to)
        else:
            if core.mirror.revision < result:  # the kernel moves its node before the mirror shows the rename
                core.nodes.move_tree(path, to)
            core.nodes.move_retired(path, to)
            if any(node is None or node.retired for node in map(core.nodes.get, (request.node, body.to_node))):
                core.nodes.retire_tree(to)  # the kernel moves it within retired directories
            if over is not None and path != to:
                core.nodes.mark_removed(over)
                core.nodes.retire(over)
        core.reply_when_changed(request)(result)

    core.change(part, moved)


HANDLERS: dict[type, Handler] = {
    requests.Lookup: _lookup,
    requests.Forget: _forget,
    requests.ReadLink: _read_link,
    requests.MakeNode: _make_node,
    requests.MakeDirectory: _make_directory,
    requests.Unlink: _unlink,
    requests.RemoveDirectory: _remove_directory,
    requests.Rename: _rename,
}
