"""Configures structlog to write one line per event: to the journal under systemd, otherwise to stderr.

Lines for the journal have the form `<priority>message key=value`, because the journal adds the time itself. On stderr,
a line starts with the local time and the level. The message can be understood without the key=value pairs, which only
make the log searchable. An event with `exc_info` is followed by its indented traceback (tracebacks.py), which is logged
at the same level.
"""

from __future__ import annotations

import contextlib
import os
import sys
from collections.abc import MutableMapping
from typing import TYPE_CHECKING, Any, TextIO, cast

if TYPE_CHECKING:
    from structlog.stdlib import BoundLogger

LEVELS = ("debug", "info", "warning", "error")
TIME_FORMAT = "%Y-%m-%d %H:%M:%S.%f"
_PRIORITY = {"debug": 7, "info": 6, "warning": 4, "error": 3, "critical": 2}


class Threshold:
    """The lowest level that is logged.

    usual:     the level at startup, one of LEVELS.
    debugging: True if all levels are logged. Clients of the daemon can change it.
    """

    usual = "info"
    debugging = False

    def admits(self, level: str) -> bool:
        return self.debugging or _PRIORITY.get(level, 3) <= min(_PRIORITY[self.usual], _PRIORITY["info"])


threshold = Threshold()


def configure_logging(level: str = "info", stream: TextIO | None = None) -> BoundLogger:
    """Configure logging for this process and return its logger.

    level:  one of LEVELS.
    stream: where to write the log. If None, the log goes to stderr, and unhandled exceptions are logged too.
    """
    import structlog  # commands that only import this module do not need it

    from clusterd.host.tracebacks import Tracebacks

    def filter_by_level(_logger: Any, method: str, event: MutableMapping[str, Any]) -> MutableMapping[str, Any]:
        if not threshold.admits(method):
            raise structlog.DropEvent
        return event

    threshold.usual, threshold.debugging = level, level == "debug"
    output = stream or sys.stderr
    logger: BoundLogger = structlog.wrap_logger(
        structlog.WriteLogger(cast(TextIO, SafeStream(output))),
        processors=[
            filter_by_level,
            Tracebacks(structlog.DropEvent),
            structlog.processors.add_log_level,
            structlog.processors.TimeStamper(fmt=TIME_FORMAT, utc=False),
            _Lines(is_journal(output)),
        ],
    ).bind()
    if stream is None:
        _capture_exceptions(logger)
    return logger


def _capture_exceptions(log: BoundLogger) -> None:
    """Log uncaught exceptions of all threads, and warnings from the `logging` module, which asyncio and uvicorn use."""
    import logging
    import threading

    class Forwarder(logging.Handler):
        def emit(self, record: logging.LogRecord) -> None:
            text, error = record.getMessage().partition("\n")[0], record.exc_info[1] if record.exc_info else None
            if record.name in ("asyncio", "concurrent.futures"):
                text = text.partition("(")[0]  # a callback's arguments may be secret
            write = log.error if record.levelno >= logging.ERROR else log.warning
            write(text[:200], exc_info=error, traceback=getattr(record, "traceback", None))

    def on_thread_error(failure: threading.ExceptHookArgs) -> None:
        if failure.exc_type is not SystemExit:
            log.error("internal error in a thread", exc_info=failure.exc_value)

    logging.getLogger().handlers = [Forwarder(logging.WARNING)]
    threading.excepthook = on_thread_error
    sys.excepthook = lambda _kind, error, _trace: log.error("internal error, exiting", exc_info=error)
    sys.unraisablehook = lambda failure: log.error("internal error in a finalizer", exc_info=failure.exc_value)


class _Lines:
    """The last structlog processor, which formats an event as one log line, followed by the lines of any traceback."""

    def __init__(self, journal: bool) -> None:
        self._journal = journal

    def __call__(self, _logger: Any, _method: str, event: MutableMapping[str, Any]) -> str:
        level, time, trace = event.pop("level"), event.pop("timestamp"), event.pop("traceback", ())
        start = f"<{_PRIORITY.get(level, 6)}>" if self._journal else f"{time} {level:<7} "
        text = str(event.pop("event")).replace("\n", "\\n")  # a file name must not forge a second line
        text += "".join(f" {key}={_plain(value)}" for key, value in event.items())
        return "\n".join([f"{start}{text}", *(f"{start}  {line}" for line in trace)])


def _plain(value: object) -> str:
    text = str(value)
    return repr(text) if not text or any(c.isspace() or c == '"' for c in text) else text


def is_journal(stream: TextIO) -> bool:
    """Return True if `stream` writes to the journal, whose device and inode are in JOURNAL_STREAM (systemd.exec(5))."""
    named = os.environ.get("JOURNAL_STREAM", "")
    try:
        stat = os.fstat(stream.fileno())
    except (OSError, ValueError):
        return False
    return named == f"{stat.st_dev}:{stat.st_ino}"


class SafeStream:
    """A stream that ignores write errors.

    If the disk is full or the journal restarts, log lines are lost, but the process continues.
    """

    def __init__(self, stream: TextIO) -> None:
        self._stream = stream

    def write(self, text: str) -> None:
        with contextlib.suppress(OSError, ValueError):
            self._stream.write(text)

    def flush(self) -> None:
        with contextlib.suppress(OSError, ValueError):
            self._stream.flush()
