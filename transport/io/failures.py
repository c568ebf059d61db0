"""Reports unexpected exceptions that nobody else would see. The process's log receives them through `logging`."""

from __future__ import annotations

import asyncio
import concurrent.futures
import logging
from typing import Any, TypeVar

_Future = TypeVar("_Future", asyncio.Task[Any], asyncio.Future[Any], concurrent.futures.Future[Any])
_TRACEBACK = b"Traceback (most recent call last):"


def log_failure(future: _Future) -> _Future:
    """Log the exception of a task or future whose result nobody waits for. Return the argument.

    asyncio would log it only once the task is freed, and an executor never would.
    """

    def on_done(done: _Future) -> None:
        if not done.cancelled() and (error := done.exception()) is not None:
            log_exception("internal error in the background", error)

    future.add_done_callback(on_done)
    return future


def log_exception(text: str, error: BaseException) -> None:
    """Log an exception with its traceback, in code that has no Log."""
    logging.getLogger(__name__).error(text, exc_info=error)


def log_child_failure(program: str, output: bytes) -> None:
    """Log the traceback in the output of a child process that has failed, if there is one."""
    if (start := output.find(_TRACEBACK)) >= 0:
        trace = output[start:].decode(errors="replace")
        logging.getLogger(__name__).error(f"internal error in {program}", extra={"traceback": trace})
