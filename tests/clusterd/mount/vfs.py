"""A simulated kernel above clusterd/mount: programs make system calls, and FileSystem receives the resulting requests.

Like the real kernel, it caches names, attributes and pages for as long as permitted, looks up a stale name (ESTALE)
again once per call, and locks a directory while it changes. A cached page has zeros after the end of the file. Not
simulated: permissions (callers are root), shared mappings, symbolic links, and pages locked while they are read,
because reads are answered at once.

Source: fs/namei.c and fs/fuse of Linux 6.18; tests/live/mount/toyfs.py and tests/mounted show the same behavior from
        outside.
A call is a generator: use `yield from` in another call, or `vfs.run(pid, call)`.
"""

from __future__ import annotations

import contextlib
import errno
import os
import struct
from collections.abc import Callable

from clusterd.mount.fuse import requests
from clusterd.mount.fuse.replies import Opened
from tests.clusterd.mount.kernel_model import (
    ATTRIBUTES,
    ENTRY,
    PAGE,
    ROOT,
    Ask,
    Call,
    File,
    Hold,
    Inode,
    KernelModel,
    T,
)

_OPENED = struct.Struct("=QI4x")
_DIRENT = struct.Struct("=QQII")
_VALID = struct.Struct("=QI4x")


class Vfs(KernelModel):
    """Simulates system calls and typical sequences of them."""

    # --- names ---------------------------------------------------------------------------------------------------

    def _again(self, call: Callable[[bool], Call[T]]) -> Call[T]:
        """Make a call by path. If a name was stale, repeat it once without cached names."""
        try:
            return (yield from call(False))
        except OSError as error:
            if error.errno != errno.ESTALE:
                raise
        return (yield from call(True))

    def _look_up(self, directory: int, name: str, fresh: bool) -> Call[Inode]:
        """Look up a name in a directory. Raises ENOENT.

        fresh: send a request even if the name is cached, and drop the cached name if it leads elsewhere.
        """
        node = self._names.get((directory, name))
        if node is not None and not fresh:
            return self._inodes[node]
        if node is not None:
            with contextlib.suppress(OSError):
                data = yield Ask(directory, requests.Lookup(name.encode()))
                found = ENTRY.unpack_from(data)[0]
                if found == node:
                    return self._entry(directory, name, data)
                self.send(0, requests.Forget(((found, 1),)))
            self._drop_name(directory, name)
        return self._entry(directory, name, (yield Ask(directory, requests.Lookup(name.encode()))))

    def _walk(self, path: str, fresh: bool) -> Call[Inode]:
        here = self._inodes[ROOT]
        for name in path.split("/") if path else ():
            if not here.directory:
                raise OSError(errno.ENOTDIR, path)
            here = yield from self._look_up(here.node, name, fresh)
        return here

    def _above(self, path: str, fresh: bool) -> Call[tuple[int, str]]:
        above, _, name = path.rpartition("/")
        directory = yield from self._walk(above, fresh)
        if not directory.directory:
            raise OSError(errno.ENOTDIR, path)
        return directory.node, name

    def _changing(self, path: str, change: Callable[[int, str, bool], Call[T]]) -> Call[T]:
        """Look up the directory, lock it and change it."""

        def call(fresh: bool) -> Call[T]:
            directory, name = yield from self._above(path, fresh)
            yield Hold(frozenset((directory,)))
            try:
                return (yield from change(directory, name, fresh))
            finally:
                self._let_go(directory)

        return (yield from self._again(call))

    def _there(self, directory: int, name: str, fresh: bool) -> Call[Inode | None]:
        try:
            return (yield from self._look_up(directory, name, fresh))
        except OSError as error:
            if error.errno != errno.ENOENT:
                raise
            return None

    # --- system calls --------------------------------------------------------------------------------------------

    def stat(self, path: str) -> Call[Inode]:
        def call(fresh: bool) -> Call[Inode]:
            inode = yield from self._walk(path, fresh)
            return (yield from self._attributes(inode))

        return (yield from self._again(call))

    def _attributes(self, inode: Inode, handle: int | None = None) -> Call[Inode]:
        if not inode.known:
            data = yield Ask(inode.node, requests.GetAttributes(handle))
            self._learn(inode, data[_VALID.size :], _VALID.unpack_from(data)[0] > 0)
        return inode

    def fstat(self, file: File) -> Call[Inode]:
        return (yield from self._attributes(file.inode))

    def open(self, pid: int, path: str, flags: int = os.O_RDONLY) -> Call[File]:
        def call(fresh: bool) -> Call[File]:
            if flags & os.O_CREAT:
                directory, name = yield from self._above(path, fresh)
                yield Hold(frozenset((directory,)))
                try:
                    inode = yield from self._there(directory, name, fresh or bool(flags & os.O_EXCL))
                    if inode is None:
                        return (yield from self._create(pid, path, flags, directory, name))
                finally:
                    self._let_go(directory)
                if flags & os.O_EXCL:
                    raise OSError(errno.EEXIST, path)
            else:
                inode = yield from self._walk(path, fresh)
            return (yield from self._open(pid, path, flags, inode))

        return (yield from self._again(call))

    def _create(self, pid: int, path: str, flags: int, directory: int, name: str) -> Call[File]:
        data = yield Ask(directory, requests.Create(name.encode(), flags, 0o100600))
        inode = self._entry(directory, name, data)
        inode.open += 1
        return self._opened(pid, path, flags, inode, data[ENTRY.size + ATTRIBUTES.size :])

    def _open(self, pid: int, path: str, flags: int, inode: Inode) -> Call[File]:
        if inode.directory:
            raise OSError(errno.EISDIR, path)
        inode.open += 1
        try:
            data = yield Ask(inode.node, requests.Open(flags & ~(os.O_CREAT | os.O_EXCL)))
        except OSError:
            inode.open -= 1
            self._unused(inode)
            raise
        return self._opened(pid, path, flags, inode, data)

    def _opened(self, pid: int, path: str, flags: int, inode: Inode, data: bytes) -> File:
        handle, how = _OPENED.unpack_from(data)
        if flags & os.O_TRUNC:
            self._resize(inode, 0)
            inode.known = False
        elif not how & Opened.KEEP_CACHE:
            inode.pages = {}
        file = File(inode, handle, flags, Opened(how), path, [pid])
        self._files.append(file)
        return file

    def read(self, file: File, offset: int = 0, size: int = 1 << 20) -> Call[bytes]:
        inode = file.inode
        if file.how & Opened.DIRECT_IO:
            return (yield Ask(inode.node, requests.Read(file.handle, offset, size)))
        if offset + size > inode.size:
            yield from self._attributes(inode, file.handle)
        found = b""
        for page in range(offset // PAGE, -(-min(offset + size, inode.size) // PAGE)):
            if page not in inode.pages:
                data = yield Ask(inode.node, requests.Read(file.handle, page * PAGE, PAGE))
                inode.pages[page] = data.ljust(PAGE, b"\0")
                if len(data) < PAGE:  # the file ends here, whatever size is cached
                    inode.size = min(inode.size, page * PAGE + len(data))
            found += inode.pages[page]
        skipped = offset % PAGE
        return found[skipped : skipped + max(0, min(offset + size, inode.size) - offset)]

    def write(self, file: File, data: bytes, offset: int = 0) -> Call[int]:
        """Write at `offset`, or at the end of the file with O_APPEND."""
        inode = file.inode
        at = inode.size if file.flags & os.O_APPEND else offset
        answer = yield Ask(inode.node, requests.Write(file.handle, at, data, file.flags))
        (written,) = struct.unpack_from("=I", answer)
        self._resize(inode, max(inode.size, at + written))
        inode.known = False
        return int(written)

    def truncate(self, file: File, size: int) -> Call[None]:
        data = yield Ask(file.inode.node, requests.SetAttributes(handle=file.handle, size=size))
        self._learn(file.inode, data[_VALID.size :], _VALID.unpack_from(data)[0] > 0)

    def utime(self, path: str, mtime: int) -> Call[None]:
        def call(fresh: bool) -> Call[None]:
            inode = yield from self._walk(path, fresh)
            data = yield Ask(inode.node, requests.SetAttributes(mtime=mtime))
            self._learn(inode, data[_VALID.size :], _VALID.unpack_from(data)[0] > 0)

        return (yield from self._again(call))

    def fsync(self, file: File) -> Call[None]:
        yield Ask(file.inode.node, requests.Fsync(file.handle, False))

    def fork(self, parent: int, child: int) -> None:
        """Give the child every descriptor of its parent."""
        for file in self._files:
            file.users += [child] * file.users.count(parent)

    def close(self, pid: int, file: File) -> Call[None]:
        """Close a descriptor. Closing the last one releases the file, even if flushing fails."""
        try:
            if not file.how & Opened.NOFLUSH:
                yield Ask(file.inode.node, requests.Flush(file.handle))
        finally:
            file.users.remove(pid)
            if not file.users:
                self._files.remove(file)
                self.send(file.inode.node, requests.Release(file.handle))
                file.inode.open -= 1
                self._unused(file.inode)

    def mkdir(self, path: str) -> Call[None]:
        def change(directory: int, name: str, fresh: bool) -> Call[None]:
            if (yield from self._there(directory, name, True)) is not None:
                raise OSError(errno.EEXIST, path)
            data = yield Ask(directory, requests.MakeDirectory(name.encode(), 0o755))
            self._entry(directory, name, data)

        return (yield from self._changing(path, change))

    def unlink(self, path: str) -> Call[None]:
        def change(directory: int, name: str, fresh: bool) -> Call[None]:
            inode = yield from self._look_up(directory, name, fresh)
            if inode.directory:
                raise OSError(errno.EISDIR, path)
            yield Ask(directory, requests.Unlink(name.encode()))
            inode.known = False
            self._drop_name(directory, name)

        return (yield from self._changing(path, change))

    def rmdir(self, path: str) -> Call[None]:
        def change(directory: int, name: str, fresh: bool) -> Call[None]:
            inode = yield from self._look_up(directory, name, fresh)
            if not inode.directory:
                raise OSError(errno.ENOTDIR, path)
            yield Ask(directory, requests.RemoveDirectory(name.encode()))
            self._drop_name(directory, name)

        return (yield from self._changing(path, change))

    def rename(self, path: str, to: str) -> Call[None]:
        def call(fresh: bool) -> Call[None]:
            source, name = yield from self._above(path, fresh)
            target, new = yield from self._above(to, fresh)
            yield Hold(frozenset((source, target)))
            try:
                inode = yield from self._look_up(source, name, fresh)
                over = yield from self._there(target, new, True)
                if over is inode:
                    return
                if over is not None and over.directory != inode.directory:
                    raise OSError(errno.EISDIR if over.directory else errno.ENOTDIR, to)
                yield Ask(source, requests.Rename(name.encode(), target, new.encode(), 0))
                self._moved((source, name), (target, new), inode)
                for file in self._files:
                    file.path = to if file.inode is inode else file.path
            finally:
                self._let_go(source, target)

        return (yield from self._again(call))

    def _moved(self, name: tuple[int, str], to: tuple[int, str], inode: Inode) -> None:
        """Move the node to its new name, after a successful rename."""
        if self._names.pop(name, None) is None:
            return  # the name was dropped from the cache
        over = self._names.get(to)
        self._names[to] = inode.node
        if over is not None and over != inode.node:
            self._inodes[over].known = False
            self._unused(self._inodes[over])

    def names(self, path: str) -> Call[list[str]]:
        """Return the names in a directory, without `.` and `..`."""
        return (yield from self.readdir(*(yield from self.opendir(path))))

    def opendir(self, path: str) -> Call[tuple[Inode, int]]:
        """Open a directory for `readdir`."""

        def call(fresh: bool) -> Call[tuple[Inode, int]]:
            inode = yield from self._walk(path, fresh)
            if not inode.directory:
                raise OSError(errno.ENOTDIR, path)
            return inode, _OPENED.unpack_from((yield Ask(inode.node, requests.OpenDirectory(0))))[0]

        return (yield from self._again(call))

    def readdir(self, inode: Inode, handle: int, plus: bool = True) -> Call[list[str]]:
        """Return all names and close the directory.

        plus: also look up each entry.
        """
        names: list[str] = []
        place = 0
        while page := (yield Ask(inode.node, requests.ReadDirectory(handle, place, PAGE, plus))):
            at = 0
            while at < len(page):
                entry = page[at : at + ENTRY.size + ATTRIBUTES.size] if plus else b""
                at += len(entry)
                _, place, size, _ = _DIRENT.unpack_from(page, at)
                name = page[at + _DIRENT.size : at + _DIRENT.size + size].decode()
                at += (_DIRENT.size + size + 7) & ~7
                if plus and ENTRY.unpack_from(entry)[0]:
                    self._entry(inode.node, name, entry)
                if name not in (".", ".."):
                    names.append(name)
        self.send(inode.node, requests.ReleaseDirectory(handle))
        return names

    # --- sequences of calls --------------------------------------------------------------------------------------

    def content(self, pid: int, path: str) -> Call[bytes]:
        """Open, read and close a file."""
        file = yield from self.open(pid, path)
        try:
            return (yield from self.read(file))
        finally:
            yield from self.close(pid, file)

    def sync_directory(self, path: str) -> Call[None]:
        inode, handle = yield from self.opendir(path)
        yield Ask(inode.node, requests.Fsync(handle, True))
        self.send(inode.node, requests.ReleaseDirectory(handle))

    def save(self, pid: int, path: str, data: bytes, flags: int = os.O_TRUNC) -> Call[None]:
        """Open, write and close a file, as `echo > file` does, or `echo >> file` with O_APPEND."""
        file = yield from self.open(pid, path, os.O_WRONLY | os.O_CREAT | flags)
        try:
            yield from self.write(file, data)
        finally:
            yield from self.close(pid, file)
