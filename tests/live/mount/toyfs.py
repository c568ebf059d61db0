"""Mounts a small file system in memory, to test clusterd/mount: python -m tests.live.mount.toyfs PATH LOOP USER

LOOP is uvloop or asyncio, and USER is the id of the user who mounts the file system. The program prints a line once the
file system is mounted, exits after an unmount, and unmounts on SIGTERM.

Files can be created, written and read in one directory, without the page cache. These names are special:

    many/      ENTRIES empty files
    lookups    number of separate lookups in `many`
    largest    size of the largest write so far
    cached     stays in the page cache; its content is the last write to `news`
    held       cached too; during its first read the kernel is asked to drop it
    slow       a read ends only when it is interrupted
    broken     a read raises an exception in the server
    twice      a read is answered, then raises an exception
    wrong      a read gets an answer that the kernel rejects
"""

from __future__ import annotations

import asyncio
import errno
import os
import signal
import stat
import sys
from pathlib import Path

import uvloop

from clusterd.host.log import configure_logging
from clusterd.mount.fuse import replies, requests
from clusterd.mount.fuse.replies import Attributes, DirectoryPage, Opened
from clusterd.mount.fuse.requests import Request
from clusterd.mount.kernel_connection import KernelConnection
from clusterd.mount.mounting import mount, unmount
from transport.core import Log

ENTRIES = 3000
ROOT, MANY, FIRST_OF_MANY = 1, 2, 1000
SPECIAL = (b"lookups", b"largest", b"cached", b"news", b"held", b"slow", b"broken", b"twice", b"wrong")
LONG = 60.0  # seconds that the kernel may cache entries


class ToyFileSystem:
    """Nodes 1 and 2 are directories, nodes from 1000 on are entries of `many`, and all others are files in the root."""

    def __init__(self, descriptor: int, ended: asyncio.Event, log: Log) -> None:
        self.loop = asyncio.get_running_loop()
        self.kernel = KernelConnection(self.loop, descriptor, self.serve, log, ended.set)
        self.nodes = {name: 10 + number for number, name in enumerate(SPECIAL)}
        self.files = dict.fromkeys(self.nodes.values(), b"")
        self.files[self.nodes[b"cached"]] = self.files[self.nodes[b"held"]] = b"old"
        self.files[self.nodes[b"lookups"]] = self.files[self.nodes[b"largest"]] = b"0"
        self.slow = 0  # request id of the read that waits for an interrupt
        self.dropped = False  # the kernel was asked to drop `held`

    def serve(self, request: Request) -> None:
        send, unique, node = self.kernel.send, request.unique, request.node
        match request.body:
            case requests.Lookup(name):
                found = self.find_node(node, name)
                absent = replies.error(unique, errno.ENOENT)
                send(replies.entry(unique, found, self.attributes(found), 0, 0) if found else absent)
            case requests.GetAttributes():
                send(replies.attributes(unique, self.attributes(node), 0))
            case requests.SetAttributes(size=size):
                if size is not None:
                    self.files[node] = self.files[node][:size].ljust(size, b"\0")
                send(replies.attributes(unique, self.attributes(node), 0))
            case requests.OpenDirectory():
                send(replies.opened(unique, 0))
            case requests.ReadDirectory(offset=offset, size=size, plus=plus):
                send(self.page(node, offset, DirectoryPage(size, plus)).reply(unique))
            case requests.Create(name):
                made = self.nodes[name] = 100 + len(self.nodes)
                self.files[made] = b""
                send(replies.created(unique, made, self.attributes(made), 0, 0, made, Opened.DIRECT_IO))
            case requests.Open():
                kept = node in (self.nodes[b"cached"], self.nodes[b"held"])
                send(replies.opened(unique, node, Opened.KEEP_CACHE if kept else Opened.DIRECT_IO))
            case requests.Read():
                self.read(unique, node, request.body)
            case requests.Write():
                self.write(unique, node, request.body)
            case requests.Unlink(name):
                del self.nodes[name]
                send(replies.empty(unique))
            case requests.Flush() | requests.Release() | requests.ReleaseDirectory() | requests.Fsync():
                send(replies.empty(unique))
            case requests.StatFs():
                send(replies.statfs(unique, 1000, 900, 100, 90, 4096, 255))
            case requests.GetLock() | requests.SetLock():
                send(replies.error(unique, errno.ENOLCK))
            case requests.Interrupt(interrupted):
                if interrupted == self.slow:
                    send(replies.error(interrupted, errno.EINTR))
            case requests.Forget():
                pass
            case _:
                send(replies.error(unique, errno.ENOSYS))

    def find_node(self, directory: int, name: bytes) -> int:
        """Return the node of a name, or 0."""
        if directory == ROOT:
            return MANY if name == b"many" else self.nodes.get(name, 0)
        lookups = self.nodes[b"lookups"]
        self.files[lookups] = b"%d" % (int(self.files[lookups]) + 1)
        return FIRST_OF_MANY + int(name)

    def attributes(self, node: int) -> Attributes:
        directory = node in (ROOT, MANY)
        size = len(self.files.get(node, b""))
        mode = stat.S_IFDIR | 0o777 if directory else stat.S_IFREG | 0o666
        time = 1_700_000_000_123_456_789
        return Attributes(node, size, (size + 511) // 512, time, time, -time, mode, 1 + directory, 7, 8)

    def page(self, directory: int, offset: int, page: DirectoryPage) -> DirectoryPage:
        names = {b"many": MANY, **self.nodes}
        if directory == MANY:
            names = {b"%05d" % number: FIRST_OF_MANY + number for number in range(ENTRIES)}
        for number, (name, node) in enumerate(list(names.items())[offset:], offset + 1):
            if not page.add(name, number, self.attributes(node), node, LONG, LONG):
                break
        return page

    def read(self, unique: int, node: int, body: requests.Read) -> None:
        answer = replies.content(unique, self.files[node][body.offset : body.offset + body.size])
        if node == self.nodes[b"held"] and not self.dropped:
            self.dropped = True
            self.kernel.notify(replies.invalidate_inode(node))
            self.loop.call_later(0.05, self.kernel.send, answer)  # by then the kernel has handled the notification
        elif node == self.nodes[b"slow"]:
            self.slow = unique
        elif node == self.nodes[b"wrong"]:
            self.kernel.send(replies.error(unique, 5000))
        elif node == self.nodes[b"broken"]:
            raise ZeroDivisionError("of the toy")
        else:
            self.kernel.send(answer)
            if node == self.nodes[b"twice"]:
                raise ZeroDivisionError("after its answer")

    def write(self, unique: int, node: int, body: requests.Write) -> None:
        answer, largest = replies.written(unique, len(body.data)), self.nodes[b"largest"]
        self.files[largest] = b"%d" % max(int(self.files[largest]), len(body.data))
        if node == self.nodes[b"news"]:
            cached = self.nodes[b"cached"]
            self.files[cached] = body.data
            self.kernel.notify(replies.invalidate_inode(cached), lambda: self.kernel.send(answer))
            return
        before = self.files[node].ljust(body.offset, b"\0")
        self.files[node] = before[: body.offset] + body.data + before[body.offset + len(body.data) :]
        self.kernel.send(answer)


async def run(path: Path, descriptor: int, log: Log) -> None:
    ended, loop = asyncio.Event(), asyncio.get_running_loop()
    loop.add_signal_handler(signal.SIGTERM, lambda: loop.run_in_executor(None, unmount, path))
    toy = ToyFileSystem(descriptor, ended, log)
    toy.files[toy.nodes[b"twice"]] = b"once"
    print("mounted", flush=True)
    await ended.wait()


def main(path: str, loop: str, uid: str) -> None:
    log = configure_logging()  # it imports modules, and only root may be able to read this Python
    if int(uid):
        os.setgroups([])
        os.setgid(int(uid))
        os.setuid(int(uid))
    descriptor = mount(Path(path), "toy", allow_other=True)
    with asyncio.Runner(loop_factory=uvloop.new_event_loop if loop == "uvloop" else None) as runner:
        runner.run(run(Path(path), descriptor, log))


if __name__ == "__main__":
    main(*sys.argv[1:])
