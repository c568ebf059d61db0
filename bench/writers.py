"""Runs many writing clients, several on a connection, each with one pending write. Used to measure the peers."""

from __future__ import annotations

import asyncio
import time
from array import array
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import Protocol, cast

import uvloop

from bench.place import Trouble
from clusterd.control import sockets

FILES = 16
"""Files per client; each is written repeatedly."""
SHARE = 32
"""Clients per connection, as with gRPC: 64 connections made etcd up to twice as slow."""
WARM_UP = 0.5  # seconds
_PATIENCE = 30.0  # seconds after the end for pending writes


class Refused(Exception):  # noqa: N818
    """The store refused a write, or its answer is invalid."""


class Calls(Protocol):
    """One connection of a store's protocol, without I/O."""

    output: bytes
    """Data that must be sent next; the caller removes it."""

    def put(self, client: int) -> int:
        """Begin this client's next write. Return its number on the connection."""

    def receive(self, data: bytes) -> list[int]:
        """Return the numbers of the writes that have completed. Raises Refused."""


def share_connections(paths: list[str], clients: int) -> list[tuple[str, range]]:
    """Spread clients over the stores. Return each connection's path and the numbers of its clients."""
    spread = [(path, range(turn, clients, len(paths))) for turn, path in enumerate(paths)]
    return [(path, here[first : first + SHARE]) for path, here in spread for first in range(0, len(here), SHARE)]


def write(
    name: str,
    sockets_of: list[str],
    clients: int,
    seconds: float,
    calls: Callable[[str, range], Calls],
    pauses: Iterator[float] | None = None,
) -> array[int]:
    """Run the clients, spread over the stores behind `sockets_of` (see bench.subjects.Store.write).

    name: the name of the store in error messages.
    """
    shared = share_connections(sockets_of, clients)
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        return runner.run(_write(name, [(path, here, calls(path, here)) for path, here in shared], seconds, pauses))


async def _write(
    name: str, connections: Iterable[tuple[str, range, Calls]], seconds: float, pauses: Iterator[float] | None
) -> array[int]:
    # Not the loop's clock, because uvloop's has a resolution of one millisecond.
    begin = time.monotonic_ns() + int(WARM_UP * 1e9)
    end = begin + int(seconds * 1e9)
    took = array("q")
    loop = asyncio.get_running_loop()
    made = []
    try:
        async with asyncio.timeout(seconds + _PATIENCE):
            for path, clients, calls in connections:
                make = partial(_Clients, name, clients, calls, begin, end, took, pauses)
                sock = sockets.connect(path, timeout=None)
                made.append((await loop.create_unix_connection(make, sock=sock))[1])
            await asyncio.gather(*(clients.done for clients in made))
    except TimeoutError:
        raise Trouble(f"{name} does not answer") from None
    return took


class _Clients(asyncio.Protocol):
    """The clients of one connection, each with one pending write until `end`.

    took: receives the nanoseconds of writes that completed after `begin`.
    """

    def __init__(
        self,
        name: str,
        clients: range,
        calls: Calls,
        begin: int,
        end: int,
        took: array[int],
        pauses: Iterator[float] | None,
    ) -> None:
        self.done: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._name = name
        self._clients = clients
        self._calls = calls
        self._under_way: dict[int, tuple[int, int]] = {}  # number -> client and start time
        self._begin, self._end, self._took = begin, end, took
        self._pauses = pauses
        self._resting = 0  # clients that are in a pause
        self._transport: asyncio.Transport

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        for client in self._clients:
            self._put(client)
        self._flush()

    def data_received(self, data: bytes) -> None:
        now = time.monotonic_ns()
        try:
            for number in self._calls.receive(data):
                client, started = self._under_way.pop(number)
                if self._begin <= now < self._end:
                    self._took.append(now - started)
                if now < self._end and self._pauses is not None:
                    self._resting += 1
                    asyncio.get_running_loop().call_later(next(self._pauses), self._wake, client)
                elif now < self._end:
                    self._put(client)
            self._flush()
        except Refused as error:
            self._finish(Trouble(f"{self._name}: {error}"))
        if not self._under_way and not self._resting:
            self._finish(None)

    def connection_lost(self, error: BaseException | None) -> None:
        interrupted = isinstance(error, KeyboardInterrupt)  # uvloop passes it here if `data_received` was running
        self._finish(error if interrupted else Trouble(f"{self._name} closed a connection"))

    def _wake(self, client: int) -> None:
        self._resting -= 1
        self._put(client)
        self._flush()

    def _put(self, client: int) -> None:
        self._under_way[self._calls.put(client)] = client, time.monotonic_ns()

    def _flush(self) -> None:
        output, self._calls.output = self._calls.output, b""
        if output:
            self._transport.write(output)

    def _finish(self, error: BaseException | None) -> None:
        if self.done.done():
            return
        if error is None:
            self.done.set_result(None)
        else:
            self.done.set_exception(error)
        self._transport.close()
