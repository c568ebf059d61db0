"""Generates additional load on a cluster's machine, with a separate process for each kind.

    python -m bench.disturbances KIND [PATH]

    hog                 computes
    flood DIRECTORY     repeatedly overwrites a file of 256 MiB, and syncs after every 8 MiB
    writer SOCKET       puts one small file after another, with a long path
    silent SOCKET       subscribes to all changes, 64 times on each of four connections, and reads nothing
    storm SOCKET        64 clients watch all changes; some of them constantly disconnect and reconnect

The processes end with the benchmark.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import uvloop

from clusterd.client import AsyncClient, Client, ClientError
from clusterd.control import frames
from clusterd.control.codes import PROTOCOL
from tests.harness.processes import DIE_WITH_US, ROOT

_BLOCK, _BLOCKS = 8 << 20, 32
_SILENT, _SUBSCRIPTIONS = 4, 64
_WATCHERS, _RESTLESS = 64, 8
_LONG = "/".join("x" * 250 for _ in range(3))  # each change contains its path


@contextlib.contextmanager
def running(*commands: tuple[str, ...]) -> Iterator[None]:
    """Run these disturbances, each a kind with its argument, until the end of the block."""
    with ExitStack() as stack:
        for command in commands:
            process = subprocess.Popen(
                [*DIE_WITH_US, sys.executable, "-m", __name__, *command],
                cwd=ROOT,
                env={**os.environ, "PYTHONPATH": str(ROOT)},
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                start_new_session=True,
            )
            stack.callback(process.wait)
            stack.callback(process.kill)
        yield


def hog(_path: str) -> None:
    while True:
        pass


def flood(directory: str) -> None:
    path = Path(directory, "flood")
    block = os.urandom(_BLOCK)
    with path.open("wb", buffering=0) as file:
        path.unlink()  # deleted when this process ends
        while True:
            file.seek(0)
            for _ in range(_BLOCKS):
                file.write(block)
                os.fdatasync(file.fileno())


def writer(path: str) -> None:
    with Client(path, name="bench writer") as client:
        folder = f"writer/{_LONG}"
        number = 0
        while True:
            try:
                if not number:
                    client.mkdir(folder, parents=True)
                client.put(f"{folder}/{number % 100}", b"%d" % number)
            except ClientError:  # the membership changed, or the queue is full
                time.sleep(0.01)
                if not number:
                    continue
            number += 1


def silent(path: str) -> None:
    connections = []
    for _ in range(_SILENT):
        connection = socket.socket(socket.AF_UNIX)
        connection.connect(path)
        connection.sendall(frames.pack({"hello": PROTOCOL, "client": "bench silent"}))
        for ident in range(_SUBSCRIPTIONS):
            connection.sendall(frames.pack({"id": ident, "op": "fs_watch", "args": {"path": ""}}))
        connections.append(connection)
    signal.pause()


def storm(path: str) -> None:
    async def watcher(restless: bool) -> None:
        while True:
            with contextlib.suppress(ClientError, TimeoutError):
                async with (
                    AsyncClient(path, name="bench watcher") as client,
                    asyncio.timeout(0.2 if restless else None),
                ):
                    async for _ in client.watch(""):
                        pass

    async def all_watchers() -> None:
        await asyncio.gather(*(watcher(number < _RESTLESS) for number in range(_WATCHERS)))

    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        runner.run(all_watchers())


KINDS: dict[str, Callable[[str], None]] = {
    "hog": hog,
    "flood": flood,
    "writer": writer,
    "silent": silent,
    "storm": storm,
}

if __name__ == "__main__":
    KINDS[sys.argv[1]]((sys.argv[2:] or [""])[0])
