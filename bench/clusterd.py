"""Adapts clusterd to the interface that the suites use (bench/subjects.py)."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import threading
import time
from array import array
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any, Self

import uvloop

from bench import talkers, writers
from bench.cluster import Cluster
from bench.place import Place, Trouble
from bench.subjects import Flood, Times, Verdicts
from clusterd import __version__
from clusterd.client import AsyncClient, ClientError
from clusterd.control.responses.status import Links

_SOON = 200_000_000  # ns before a measurement begins: every agent has its request by then
_WARM_UP = 1.0  # seconds of load before the measurement
_HEAL = 30.0  # seconds until a repaired link must be in use again
_AGAIN = 0.02  # seconds until a client retries after its node has ended


class Clusterd:
    """A ring of clusterd daemons; see bench.subjects.Ring."""

    name = "clusterd"
    version = __version__

    def __init__(
        self,
        place: Place,
        directory: Path,
        agents: bool = True,
        settings: Iterable[str] = (),
        code: Path | None = None,
    ) -> None:
        """Create the ring. code: a compiled copy to run instead of the sources (packaging/compile/product.py)."""
        self.place = place
        self.ids = place.ids
        self.cluster = Cluster(directory, settings, len(place.ids), measured=agents, place=place, code=code)

    @staticmethod
    def missing() -> str:
        return ""

    def __enter__(self) -> Self:
        self.cluster.__enter__()
        return self

    def __exit__(self, *_: object) -> None:
        self.cluster.__exit__(None, None, None)

    def measure(
        self, senders: list[int], count: int, size: int, interval_ns: int, wait: float | None = None
    ) -> dict[int, Times]:
        """Measure deliveries. wait: end this many seconds after the last message was due, even if some are missing."""
        patience = 30.0 + count * max(interval_ns / 1e9, 0.01)
        start = time.monotonic_ns() + _SOON
        answers = self.cluster.request_all(
            "measure",
            patience,
            senders=senders,
            count=count,
            size=size,
            interval=interval_ns,
            at=start,
            until=0 if wait is None else start + count * interval_ns + int(wait * 1e9),
        )
        return {node: Times(**{name: _numbers(data) for name, data in told.items()}) for node, told in answers.items()}

    def flood(self, size: int, window: int, seconds: float) -> dict[int, Flood]:
        start = time.monotonic_ns() + _SOON
        marks = [start + int(_WARM_UP * 1e9), start + int((_WARM_UP + seconds) * 1e9)]
        answers = self.cluster.request_all("flood", 60.0 + seconds, size=size, window=window, at=start, marks=marks)
        return {node: _flood(told) for node, told in answers.items()}

    def watching(self) -> contextlib.AbstractContextManager[Verdicts]:
        return _watching(self.cluster)

    def processes(self, node: int) -> list[int]:
        return [self.cluster.pid(node)]

    def kill(self, node: int) -> None:
        self.cluster.kill(node)

    def pause(self, node: int) -> None:
        self.cluster.send(node, signal.SIGSTOP)

    def resume(self, node: int) -> None:
        self.cluster.send(node, signal.SIGCONT)

    def leave(self, node: int) -> None:
        self.cluster.send(node, signal.SIGTERM)

    def cut_off(self, node: int) -> None:
        self.place.cut([(node, other) for other in self.ids if other != node], range(self.place.links))

    def mend(self, node: int) -> None:
        self.cluster.send(node, signal.SIGCONT)
        self.place.heal()
        if node in self.cluster.ending:
            self.cluster.restart(node)

    def revive(self, node: int) -> None:
        self.mend(node)
        self.whole()

    def talk(self, sender: int, size: int, count: int) -> array[int]:
        """Run one latency measurement (bench/talkers.py). Return the latencies in nanoseconds."""
        paths = [self.cluster.lab.socket(node) for node in self.ids]
        return talkers.talk(paths, self.ids.index(sender), size, count)

    def whole(self) -> None:
        self.cluster.whole()
        give_up = time.monotonic() + _HEAL
        for node in self.ids:
            with self.cluster.client(node) as client:
                while not _on_link_0(client.links()):
                    if time.monotonic() > give_up:
                        raise Trouble(f"node {node} does not use link 0 after {_HEAL:g} s")
                    time.sleep(0.02)


def _on_link_0(told: Links) -> bool:
    """Return True if all links are up and data uses link 0."""
    rows = told["links"]
    return all(row["state"] == "up" for row in rows) and all(row["active"] for row in rows if row["link"] == 0)


def _numbers(data: bytes) -> array[int]:
    numbers = array("q")
    numbers.frombytes(data)
    return numbers


def _flood(told: dict[str, Any]) -> Flood:
    first, last = (tuple(mark) for mark in told["marks"])
    return Flood((first, last), told["sent"], told["delivered"], told["hash"], told["cpu_s"])


@contextlib.contextmanager
def clients(work: Callable[[], Any]) -> Iterator[None]:
    """Run a coroutine in a thread with its own event loop until the end of the block."""
    loop = uvloop.new_event_loop()
    thread = threading.Thread(target=loop.run_forever, daemon=True)
    thread.start()
    running = asyncio.run_coroutine_threadsafe(work(), loop)
    try:
        yield
    finally:
        running.cancel()
        asyncio.run_coroutine_threadsafe(_ended(), loop).result(5.0)
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        loop.close()


async def _ended() -> None:
    """Cancel all other tasks, and wait until they have finished."""
    others = asyncio.all_tasks() - {asyncio.current_task()}
    for task in others:
        task.cancel()
    await asyncio.gather(*others, return_exceptions=True)


@contextlib.contextmanager
def _watching(cluster: Cluster) -> Iterator[Verdicts]:
    verdicts = Verdicts()
    with clients(lambda: _watch_all(cluster, verdicts)):
        verdicts.first(cluster.ids, lambda _: True, since=0, timeout=10.0)
        yield verdicts


async def _watch_all(cluster: Cluster, verdicts: Verdicts) -> None:
    async def watch(node: int) -> None:
        while True:
            with contextlib.suppress(ClientError):
                async with AsyncClient(cluster.lab.socket(node), name="bench") as client:
                    async for verdict in client.watch_quorum():
                        verdicts.add(node, verdict["members"], verdict["quorate"])
            await asyncio.sleep(_AGAIN)

    await asyncio.gather(*map(watch, cluster.ids))


class ClusterdStore:
    """The replicated tree of clusterd daemons; see bench.subjects.Store."""

    name = "clusterd"
    version = __version__
    durability = "synced to the log on a majority, then acknowledged"

    def __init__(self, place: Place, directory: Path, settings: Iterable[str] = (), code: Path | None = None) -> None:
        self.ids = place.ids
        self.cluster = Cluster(directory, settings, len(place.ids), place=place, code=code)

    @staticmethod
    def missing() -> str:
        return ""

    def __enter__(self) -> Self:
        self.cluster.__enter__()
        try:
            with self.cluster.client(1) as client:
                client.mkdir("bench")
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.cluster.__exit__(None, None, None)

    def write(
        self, clients: int, nodes: list[int], size: int, seconds: float, pauses: Iterator[float] | None = None
    ) -> array[int]:
        paths = [self.cluster.lab.socket(node) for node in nodes]
        with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
            return runner.run(_write(writers.share_connections(paths, clients), size, seconds, pauses))

    def watching(self) -> contextlib.AbstractContextManager[Verdicts]:
        """Watch the verdicts of all nodes; see bench.subjects.Ring."""
        return _watching(self.cluster)

    def token_timeout(self) -> float:
        """Return the token timeout that the first node uses, in ms."""
        with self.cluster.client(1) as client:
            return client.status()["ring"]["token_s"] * 1000

    def same_everywhere(self) -> None:
        """Wait until all nodes have the same tree. Raises Trouble."""
        give_up = time.monotonic() + 10.0
        while True:
            seen = set()
            for node in self.ids:
                with self.cluster.client(node) as client:
                    store = client.status()["store"]
                    seen.add((store["revision"], store["digest"]))
            if len(seen) == 1:
                return
            if time.monotonic() > give_up:
                raise Trouble(f"the stores differ after the writes: {sorted(seen)}")
            time.sleep(0.05)


async def _write(
    connections: list[tuple[str, range]], size: int, seconds: float, pauses: Iterator[float] | None
) -> array[int]:
    """Write as an ordinary program does, with the shipped client. Return the nanoseconds of each write."""
    begin = time.monotonic_ns() + int(writers.WARM_UP * 1e9)
    end, took = begin + int(seconds * 1e9), array("q")

    async def write(client: AsyncClient, number: int) -> None:
        data, turn = os.urandom(size), 0
        while (started := time.monotonic_ns()) < end:
            turn += 1
            await client.put(f"bench/{number}-{turn % writers.FILES}", data)
            if begin <= (now := time.monotonic_ns()) < end:
                took.append(now - started)
            if pauses is not None:
                await asyncio.sleep(next(pauses))

    async with contextlib.AsyncExitStack() as stack:
        clients = [(await stack.enter_async_context(AsyncClient(path)), numbers) for path, numbers in connections]
        await asyncio.gather(*(write(client, number) for client, numbers in clients for number in numbers))
    return took
