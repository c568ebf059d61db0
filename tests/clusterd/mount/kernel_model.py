"""The state of the simulated kernel (vfs.py): nodes, names and pages. Runs system calls and sends their requests."""

from __future__ import annotations

import os
import stat
import struct
from collections import Counter, deque
from collections.abc import Callable, Generator
from dataclasses import dataclass, field
from typing import Any, Protocol, TypeVar

from clusterd.mount.events import Fetch, KernelChange, LogLine, Notice, Output, Released, Timer
from clusterd.mount.filesystem import FileSystem
from clusterd.mount.fuse import requests
from clusterd.mount.fuse.replies import Notification, Opened

ROOT = 1
PAGE = 4096
NOW = 500
"""The time on the mount's clock, in nanoseconds since 1970."""
_HEAD = struct.Struct("=IiQ")
ENTRY = struct.Struct("=QQQQII")
ATTRIBUTES = struct.Struct("=QQQqqqIIIIIIIIII")
_INODE_TOLD = 2

T = TypeVar("T")
Call = Generator[Any, Any, T]
"""A system call of a simulated program, step by step. It raises OSError like a real one."""


class Daemon(Protocol):
    """Makes changes and reports their results to FileSystem."""

    def change(self, change: KernelChange) -> None: ...
    def fetch(self, fetch: Fetch) -> None: ...
    def start_timer(self, seconds: float) -> None: ...


@dataclass(slots=True)
class Ask:
    """A request that must be answered."""

    node: int
    body: requests.Body


@dataclass(slots=True)
class Hold:
    """Lock these directories against other changes until `KernelModel._let_go`."""

    directories: frozenset[int]


@dataclass(slots=True, eq=False)
class Inode:
    """A node as the kernel caches it.

    known: its attributes are valid.
    open:  number of open files.
    """

    node: int
    lookups: int = 0
    ino: int = 0
    size: int = 0
    mode: int = 0
    nlink: int = 0
    mtime: int = 0
    known: bool = False
    open: int = 0
    pages: dict[int, bytes] = field(default_factory=dict)

    @property
    def directory(self) -> bool:
        return stat.S_ISDIR(self.mode)


@dataclass(slots=True, eq=False)
class File:
    """An open file.

    users: the processes that have a descriptor for it.
    """

    inode: Inode
    handle: int
    flags: int
    how: Opened
    path: str
    users: list[int]


@dataclass(slots=True, eq=False)
class _Thread:
    pid: int
    steps: Call[Any]
    done: Callable[[Any], None]


class KernelModel:
    """A simulated kernel. `later` delays notifications to it, but keeps those of one kind in order."""

    def __init__(self, daemon: Daemon, later: Callable[[Callable[[], None]], None] = lambda tell: tell()) -> None:
        self.system = FileSystem(0, None, self, lambda: NOW)
        self.log: list[str] = []
        self.counts: Counter[str] = Counter()  # requests by name
        self.shells: set[int] = set()  # processes
        self._daemon = daemon
        self._later = later
        self._inodes = {ROOT: Inode(ROOT, 1, mode=stat.S_IFDIR)}
        self._names: dict[tuple[int, str], int] = {}
        self._files: list[File] = []
        self._asked: dict[int, _Thread] = {}
        self._waiting: deque[tuple[Hold, _Thread]] = deque()
        self._held: set[int] = set()
        self._ready: deque[Callable[[], None]] = deque()
        self._unique = 0
        self._pumping = False

    # --- information from /proc ----------------------------------------------------------------------------------

    def process_of(self, thread: int) -> int:
        return thread

    def is_shell(self, thread: int) -> bool:
        return thread in self.shells

    def has_open(self, thread: int, path: str) -> bool:
        return any(file.path == path and thread in file.users for file in self._files)

    # --- running calls -------------------------------------------------------------------------------------------

    @property
    def under_way(self) -> int:
        """The number of unanswered calls."""
        return len(self._asked) + len(self._waiting)

    def run(self, pid: int, call: Call[T]) -> T:
        """Run a call that must end at once, and return its result. Raises OSError."""
        ends: list[Any] = []
        self.start_call(pid, call, ends.append)
        assert ends, "the call has no answer"
        if isinstance(ends[0], OSError):
            raise ends[0]
        answer: T = ends[0]
        return answer

    def start_call(self, pid: int, call: Call[Any], done: Callable[[Any], None]) -> None:
        """Start a call.

        done: called with the result or the OSError.
        """
        thread = _Thread(pid, call, done)
        self._ready.append(lambda: self._go_on(thread, None))
        self.pump()

    def send(self, node: int, body: requests.Body, pid: int = 0) -> int:
        """Send a request without waiting for its answer, and return its number."""
        self._unique += 2
        self.counts[type(body).__name__] += 1
        self.system.serve(requests.Request(self._unique, node, 0, 0, pid, body))
        return self._unique

    def pump(self) -> None:
        """Handle the outputs of FileSystem."""
        if self._pumping:
            return
        self._pumping = True
        try:
            while True:
                if self._ready:
                    self._ready.popleft()()
                elif (output := self.system.next_output()) is not None:
                    self._on_output(output)
                else:
                    return
        finally:
            self._pumping = False

    def on_timer(self) -> None:
        self.system.on_timer()
        self.pump()

    def _go_on(self, thread: _Thread, answer: object) -> None:
        try:
            step = thread.steps.throw(answer) if isinstance(answer, OSError) else thread.steps.send(answer)
        except StopIteration as end:
            thread.done(end.value)
            return
        except OSError as error:
            thread.done(error)
            return
        if isinstance(step, Hold):
            self._waiting.append((step, thread))
            self._hand_out()
        else:
            self._asked[self._unique + 2] = thread
            self.send(step.node, step.body, thread.pid)

    def _on_output(self, output: Output) -> None:
        if isinstance(output, KernelChange):
            self._daemon.change(output)
        elif isinstance(output, Fetch):
            self._daemon.fetch(output)
        elif isinstance(output, Timer):
            self._daemon.start_timer(output.seconds)
        elif isinstance(output, Released):
            for request in output.requests:
                self.system.serve(request)
        elif isinstance(output, LogLine):
            self.log.append(output.text)
        elif isinstance(output, Notice):
            token = output.token
            self._notify(output.notification, lambda: self.system.on_notified(token))
        elif isinstance(output, Notification):
            self._notify(output, lambda: None)
        else:
            data = output if isinstance(output, bytes) else b"".join(output)
            size, problem, unique = _HEAD.unpack_from(data)
            assert size == len(data), "a reply as long as it says"
            thread = self._asked.pop(unique, None)
            if thread is not None:
                self._go_on(thread, OSError(-problem, os.strerror(-problem)) if problem else data[_HEAD.size :])

    # --- locked directories --------------------------------------------------------------------------------------

    def _hand_out(self) -> None:
        for waiting in list(self._waiting):
            hold, thread = waiting
            if not hold.directories & self._held:
                self._waiting.remove(waiting)
                self._held |= hold.directories
                self._ready.append(lambda thread=thread: self._go_on(thread, None))  # type: ignore[misc]

    def _let_go(self, *directories: int) -> None:
        self._held -= set(directories)
        self._hand_out()

    # --- notifications -------------------------------------------------------------------------------------------

    def _notify(self, notification: Notification, done: Callable[[], None]) -> None:
        def arrives() -> None:
            assert _HEAD.unpack_from(notification.data)[1] == _INODE_TOLD
            self._forget_pages(*struct.unpack_from("=Qqq", notification.data, _HEAD.size))
            self._later(heard)

        def heard() -> None:
            done()
            self.pump()

        if notification.waits:
            self._later(arrives)
        else:
            arrives()

    def _forget_pages(self, node: int, offset: int, length: int) -> None:
        inode = self._inodes.get(node)
        if inode is not None:
            inode.known = False
            if offset >= 0:
                assert not length, "to the end"
                inode.pages = {page: data for page, data in inode.pages.items() if page < offset // PAGE}

    # --- caches --------------------------------------------------------------------------------------------------

    def forget_all(self) -> None:
        """Drop everything that no process has open, as under memory pressure."""
        for directory, name in list(self._names):
            if directory not in self._held:
                self._drop_name(directory, name)

    def _drop_name(self, directory: int, name: str) -> None:
        node = self._names.pop((directory, name), None)
        if node is None:
            return
        for below in [key for key in self._names if key[0] == node]:
            self._drop_name(*below)
        self._unused(self._inodes[node])

    def _unused(self, inode: Inode) -> None:
        """Drop the node if no name or open file refers to it."""
        if not inode.open and inode.node != ROOT and inode.node not in self._names.values():
            self._inodes.pop(inode.node, None)
            self.send(0, requests.Forget(((inode.node, inode.lookups),)))

    def _entry(self, directory: int, name: str, data: bytes) -> Inode:
        """Store the answer to a lookup."""
        node, _, _, valid, _, _ = ENTRY.unpack_from(data)
        before = self._names.get((directory, name))
        inode = self._inodes.setdefault(node, Inode(node))
        inode.lookups += 1
        self._names[directory, name] = node
        self._learn(inode, data[ENTRY.size :], valid > 0)
        if before is not None and before != node:
            self._unused(self._inodes[before])
        return inode

    def _learn(self, inode: Inode, data: bytes, known: bool) -> None:
        ino, size, _, _, mtime, _, _, mtime_ns, _, mode, nlink, *_ = ATTRIBUTES.unpack_from(data)
        assert inode.ino in (0, ino), "a node keeps its inode number"
        self._resize(inode, size)
        inode.ino, inode.mode, inode.nlink, inode.known = ino, mode, nlink, known
        inode.mtime = mtime * 10**9 + mtime_ns

    def _resize(self, inode: Inode, size: int) -> None:
        if size < inode.size:
            last, rest = divmod(size, PAGE)
            kept = {page: data for page, data in inode.pages.items() if page * PAGE < size}
            if last in kept:
                kept[last] = kept[last][:rest].ljust(PAGE, b"\0")
            inode.pages = kept
        inode.size = size
