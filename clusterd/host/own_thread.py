"""Runs functions that may block for a long time, each in a thread of its own."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Any, TypeVar

_T = TypeVar("_T")


async def run_in_own_thread(function: Callable[[], _T]) -> _T:
    """Run a function in a new thread, and return its result or raise its error.

    If the caller is cancelled, the thread keeps running. The function does not run in the loop's executor, because that
    has only a few threads and a blocked function would delay other work.
    """
    loop = asyncio.get_running_loop()
    done: asyncio.Future[_T] = loop.create_future()

    def conclude(result: Any, error: Exception | None) -> None:
        if done.done():  # cancelled
            return
        if error is not None:
            done.set_exception(error)
        else:
            done.set_result(result)

    def run() -> None:
        result, error = None, None
        try:
            result = function()
        except Exception as failure:
            error = failure
        with suppress(RuntimeError):  # the loop has been closed since
            loop.call_soon_threadsafe(conclude, result, error)

    try:
        await loop.run_in_executor(None, threading.Thread(target=run, daemon=True).start)  # starting a thread may block
        return await done
    finally:
        done.cancel()  # otherwise asyncio logs an error that a cancelled caller has not received
