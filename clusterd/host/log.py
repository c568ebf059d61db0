"""Configures structlog, which writes the lines of log_lines.py."""

from __future__ import annotations

import logging
import sys
from collections.abc import MutableMapping
from typing import Any, TextIO, cast

from clusterd.host.log_lines import TIME_FORMAT, SafeStream, format_line, is_journal

if "rich" not in sys.modules:
    # structlog would import rich for tracebacks that are never printed, which would cost a service 3.5 MB of memory.
    sys.modules["rich"] = None  # type: ignore[assignment]  # makes the import fail
    import structlog

    del sys.modules["rich"]
else:
    import structlog


class _Line:
    """The last structlog processor, which turns an event dict into one line."""

    def __init__(self, journal: bool) -> None:
        self._journal = journal

    def __call__(self, _logger: Any, method: str, event: MutableMapping[str, Any]) -> str:
        level = str(event.pop("level", method))
        time = str(event.pop("timestamp", ""))
        return format_line(level, time, str(event.pop("event")), event, self._journal)


def configure_logging(level: str = "info", stream: TextIO | None = None) -> structlog.stdlib.BoundLogger:
    """Configure logging for this process and return its logger.

    level: one of LEVELS.
    """
    stream = stream or sys.stderr
    structlog.configure(
        processors=[
            structlog.processors.add_log_level,
            structlog.processors.TimeStamper(fmt=TIME_FORMAT, utc=False),
            _Line(is_journal(stream)),
        ],
        wrapper_class=structlog.make_filtering_bound_logger(getattr(logging, level.upper())),
        logger_factory=structlog.WriteLoggerFactory(file=cast(TextIO, SafeStream(stream))),
        cache_logger_on_first_use=True,
    )
    logger: structlog.stdlib.BoundLogger = structlog.get_logger()
    return logger
