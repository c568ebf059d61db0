"""Provides a uvloop event loop that runs all callbacks through a LoopWatch."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextvars import Context
from typing import Any, TypeVarTuple

import uvloop

from clusterd.host.loop_watch.watch import LoopWatch

_Ts = TypeVarTuple("_Ts")


class WatchedLoop(uvloop.Loop):
    """An event loop that times its callbacks through a LoopWatch.

    This covers timers, readers, writers and Unix servers. Task steps are covered because they use call_soon.
    call_at needs no override, because it uses call_later.
    """

    def __init__(self, watch: LoopWatch) -> None:
        super().__init__()
        self._watch_run = watch.run

    def call_soon(
        self, callback: Callable[[*_Ts], object], *args: *_Ts, context: Context | None = None
    ) -> asyncio.Handle:
        return super().call_soon(self._watch_run, callback, *args, context=context)

    def call_soon_threadsafe(
        self, callback: Callable[[*_Ts], object], *args: *_Ts, context: Context | None = None
    ) -> asyncio.Handle:
        return super().call_soon_threadsafe(self._watch_run, callback, *args, context=context)

    def call_later(
        self, delay: float, callback: Callable[[*_Ts], object], *args: *_Ts, context: Context | None = None
    ) -> asyncio.TimerHandle:
        return super().call_later(delay, self._watch_run, callback, *args, context=context)

    def add_reader(self, fd: Any, callback: Callable[[*_Ts], object], *args: *_Ts) -> None:
        super().add_reader(fd, self._watch_run, callback, *args)

    def add_writer(self, fd: Any, callback: Callable[[*_Ts], object], *args: *_Ts) -> None:
        super().add_writer(fd, self._watch_run, callback, *args)

    async def create_unix_server(self, protocol_factory: Any, *args: Any, **named: Any) -> Any:
        def watched() -> asyncio.Protocol:
            return _Watched(self._watch_run, protocol_factory())

        return await super().create_unix_server(watched, *args, **named)


class _Watched(asyncio.Protocol):
    """Wraps an asyncio protocol, so that LoopWatch also times its callbacks."""

    __slots__ = ("_protocol", "_run")

    def __init__(self, run: Callable[..., Any], protocol: asyncio.Protocol) -> None:
        self._run = run
        self._protocol = protocol

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._run(self._protocol.connection_made, transport)

    def data_received(self, data: bytes) -> None:
        self._run(self._protocol.data_received, data)

    def eof_received(self) -> bool | None:
        ended: bool | None = self._run(self._protocol.eof_received)
        return ended

    def pause_writing(self) -> None:
        self._run(self._protocol.pause_writing)

    def resume_writing(self) -> None:
        self._run(self._protocol.resume_writing)

    def connection_lost(self, error: Exception | None) -> None:
        self._run(self._protocol.connection_lost, error)
