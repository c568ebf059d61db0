"""Logs unexpected exceptions that would otherwise go unnoticed, using the standard `logging` module."""

from __future__ import annotations

import asyncio
import concurrent.futures
import logging
from typing import Any, TypeVar

_Future = TypeVar("_Future", asyncio.Task[Any], asyncio.Future[Any], concurrent.futures.Future[Any])
_TRACEBACK = b"Traceback (most recent call last):"


def log_failure(future: _Future) -> _Future:
    """Make sure that an exception in a task or future is logged even if nobody awaits it. Return `future`.

    Without this, asyncio logs the exception only when the task is garbage-collected, and an executor never logs it.
    """

    def on_done(done: _Future) -> None:
        if not done.cancelled() and (error := done.exception()) is not None:
            log_exception("internal error in the background", error)

    future.add_done_callback(on_done)
    return future


def log_exception(text: str, error: BaseException) -> None:
    """Log an exception with its traceback. Use this where no `Log` object is available."""
    logging.getLogger(__name__).error(text, exc_info=error)


def log_child_failure(program: str, output: bytes) -> None:
    """Search the output of a failed child process for a Python traceback, and log the traceback if one is found."""
    if (start := output.find(_TRACEBACK)) >= 0:
        trace = output[start:].decode(errors="replace")
        logging.getLogger(__name__).error(f"internal error in {program}", extra={"traceback": trace})
