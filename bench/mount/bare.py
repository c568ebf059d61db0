"""Mounts a FUSE file system that does no work, as the floor for opening a file: python -m bench.mount.bare DIRECTORY

It has one file of zeros under every name. It shares a processor with its caller, so that no idle processor has to be
woken, and a request costs only the way through the kernel.
"""

from __future__ import annotations

import contextlib
import os
import stat
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from clusterd.mount import mounting
from clusterd.mount.fuse import replies
from clusterd.mount.fuse.replies import Attributes, Feature, Opened
from clusterd.mount.fuse.wire import HEAD
from tests.harness.processes import DIE_WITH_US, ROOT

SIZE = 1000
_FOREVER = 86_400.0
_FORGETS = (2, 42)
_ROOT = Attributes(1, 0, 0, 0, 0, 0, stat.S_IFDIR | 0o755, 1, 0, 0)
_FILE = Attributes(2, SIZE, 2, 0, 0, 0, stat.S_IFREG | 0o644, 1, 0, 0)


@contextlib.contextmanager
def mounted(place: Path) -> Iterator[Path]:
    """Run the file system in a process of its own, and yield its file."""
    command = [*DIE_WITH_US, sys.executable, "-m", __name__, str(place)]
    processors = os.sched_getaffinity(0)
    with subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE) as process:
        try:
            assert process.stdout is not None
            process.stdout.readline()
            for pid in (0, process.pid):
                os.sched_setaffinity(pid, {min(processors)})
            yield place / "file"
        finally:
            os.sched_setaffinity(0, processors)
            process.kill()
            process.wait()
            mounting.unmount(place)


def _serve(descriptor: int) -> None:
    answers = {
        1: replies.entry(0, _FILE.ino, _FILE, _FOREVER, _FOREVER),
        14: replies.opened(0, 1, Opened.KEEP_CACHE | Opened.NOFLUSH),
        15: replies.link(0, bytes(SIZE)),
        26: replies.initialized(0, Feature(0)),
    }
    attributes = {each.ino: replies.attributes(0, each, _FOREVER) for each in (_ROOT, _FILE)}
    empty, buffer = replies.empty(0), bytearray(2 * replies.MAX_WRITE)
    os.set_blocking(descriptor, True)
    while True:
        os.readv(descriptor, [buffer])
        _, opcode, _, node, *_ = HEAD.unpack_from(buffer)
        answer = attributes[node] if opcode == 3 else answers.get(opcode, empty)
        if opcode not in _FORGETS:
            os.write(descriptor, answer[:8] + buffer[8:16] + answer[16:])


if __name__ == "__main__":
    _descriptor = mounting.mount(Path(sys.argv[1]), "bare", False)
    print("mounted", flush=True)
    _serve(_descriptor)
