"""A read returns one whole version, whenever the file changes.

The real kernel talks to the real FileSystem, but the test decides between which two requests a change arrives. Such a
change overtakes the reply that was prepared before it, as it does if the reader has to wait for a processor.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import select
import subprocess
import sys
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import pytest

from clusterd.mount import mounting
from clusterd.mount.events import Notice, Output
from clusterd.mount.fuse import replies, requests
from clusterd.mount.fuse.replies import Feature, Notification
from clusterd.mount.fuse.wire import decode
from clusterd.mount.kernel_connection import FEATURES
from tests.cfs.building import mv, put
from tests.clusterd.mount.daemon import Mount, Store
from tests.harness.mounts import ON_MOUNTS
from tests.harness.processes import ROOT
from tests.harness.waiting import PATIENCE
from tests.mounted.model import describe
from tests.mounted.readers import WAYS

pytestmark = ON_MOUNTS
MOMENTS = 9
"""The number of requests of a read after which a change is tried."""
AFTERWARDS = 1000
SIZES = {"grows": (100, 9000, 20000), "shrinks": (20000, 9000, 100)}


class RealKernel(Mount):
    """A mount whose requests come from the real kernel, and from a reader in another process."""

    def __init__(self, store: Store, path: Path, descriptor: int, reader: subprocess.Popen[str]) -> None:
        super().__init__(store, 1)
        self._path = path
        self._descriptor = descriptor
        self._reader = reader
        self._replies: list[bytes] = []
        self._initialize()

    def read_file(self, way: str, name: str, changes: dict[int, Callable[[], None]]) -> bytes:
        """Return what the reader finds. changes: number of a request -> the change that overtakes its reply."""
        assert self._reader.stdin is not None and self._reader.stdout is not None
        print(way, self._path / name, file=self._reader.stdin, flush=True)
        numbers = itertools.count()
        while True:
            ready = select.select([self._descriptor, self._reader.stdout.fileno()], [], [], PATIENCE)[0]
            assert ready, "the reader hangs"
            if self._descriptor not in ready:
                return bytes.fromhex(self._reader.stdout.readline())
            request = self._receive()
            self.system.serve(request)
            self.pump()
            if request.node != 1 or isinstance(request.body, requests.Lookup):
                changes.pop(next(numbers), lambda: None)()
            while self._replies:
                os.write(self._descriptor, self._replies.pop(0))

    def _receive(self) -> requests.Request:
        return decode(memoryview(os.read(self._descriptor, replies.MAX_WRITE + 4096)))

    def _initialize(self) -> None:
        request = self._receive()
        offer = request.body
        assert isinstance(offer, requests.Initialize)
        features = FEATURES & Feature(offer.flags)
        minor = min(offer.minor, replies.MINOR)
        os.write(self._descriptor, replies.initialized(request.unique, features, minor, offer.max_readahead))

    def _on_output(self, output: Output) -> None:
        assert not isinstance(output, Notice), "no version continues another one"
        if isinstance(output, Notification):
            with contextlib.suppress(FileNotFoundError):  # the kernel has not got the reply to its lookup yet
                os.write(self._descriptor, output.data)
        elif isinstance(output, bytes | tuple):
            self._replies.append(output if isinstance(output, bytes) else b"".join(output))
        else:
            super()._on_output(output)


@pytest.fixture
def kernel(tmp_path: Path) -> Iterator[RealKernel]:
    store = Store()
    command = [sys.executable, "-m", "tests.mounted.readers"]
    with subprocess.Popen(command, cwd=ROOT, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as reader:
        descriptor = mounting.mount(tmp_path / "mount", "clusterd", False)
        try:
            store.mounts.append(made := RealKernel(store, tmp_path / "mount", descriptor, reader))
            made.follow()
            yield made
        finally:
            os.close(descriptor)
            mounting.unmount(tmp_path / "mount")


def overwrite(store: Store, name: str, data: bytes) -> None:
    store.done(put(name, data))


def replace(store: Store, name: str, data: bytes) -> None:
    store.done(put("new", data), mv("new", name))


@pytest.mark.parametrize("before", ["unknown", "known", "held"])
@pytest.mark.parametrize("way", [pytest.param("fstat", marks=pytest.mark.system), *sorted(WAYS.keys() - {"fstat"})])
def test_a_read_returns_one_whole_version(kernel: RealKernel, way: str, before: str) -> None:
    """The file changes twice, and the next read must show the last version.

    before: whether the kernel has looked the file up before, and whether the reader still has it open.
    """
    moments = list(itertools.combinations(range(-1, MOMENTS), 2))
    if (
        way == "sendfile"
    ):  # a second change during the same open is a known limit (docs/reference/cluster-file-system.md)
        moments = [(first, AFTERWARDS) for first in range(-1, MOMENTS)]
    wrong = []
    cases = itertools.product(SIZES, itertools.product((overwrite, replace), repeat=2), moments)
    for number, (sizes, kinds, when) in enumerate(cases):
        name = f"file{number}"
        versions = [bytes([letter]) * size for letter, size in zip(b"abc", SIZES[sizes], strict=True)]
        overwrite(kernel.store, name, versions[0])
        if before != "unknown":
            kernel.read_file("hold" if before == "held" else way, name, {})
        changes: dict[int, Callable[[], None]] = {
            moment: partial(kind, kernel.store, name, data)
            for moment, kind, data in zip(when, kinds, versions[1:], strict=True)
        }
        if -1 in changes:  # before the read begins
            changes.pop(-1)()
            del versions[0]

        found = kernel.read_file(way, name, changes)
        for change in changes.values():
            change()
        last = kernel.read_file(way, name, {})

        case = f"{sizes}, {[kind.__name__ for kind in kinds]} at {when}"
        if found not in versions:
            wrong.append(f"{case}: {describe(found)}")
        if last != versions[-1]:
            wrong.append(f"{case}, afterwards: {describe(last)}")
    assert not wrong, f"{len(wrong)} wrong reads, such as:\n" + "\n".join(wrong[:5])
