"""Writes one line per event, to the journal if systemd runs the process, otherwise to stderr.

The journal adds the time and stores the priority separately, so its lines have the form `<priority>sentence key=value`.
On stderr, a line starts with the local time and the level. The sentence is complete without the keys, which make the
log searchable.

This module needs only the standard library, for services that have to stay small: the daemon and the arbiter. The
other services use structlog, with the same lines (log.py).
"""

from __future__ import annotations

import argparse
import contextlib
import datetime as dt
import os
import sys
from collections.abc import Mapping
from typing import Any, TextIO

LEVELS = ("debug", "info", "warning", "error")
TIME_FORMAT = "%Y-%m-%d %H:%M:%S.%f"
_PRIORITY = {"debug": 7, "info": 6, "warning": 4, "error": 3, "critical": 2}


def format_line(level: str, time: str, text: str, fields: Mapping[str, Any], journal: bool) -> str:
    """Return one line, without its end. time: as in TIME_FORMAT; the journal has its own."""
    # A newline in the text, for example in a file name, must not forge a second line.
    line = text.replace("\n", "\\n") + "".join(f" {key}={_plain(value)}" for key, value in fields.items())
    return f"<{_PRIORITY.get(level, 6)}>{line}" if journal else f"{time} {level:<7} {line}"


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


def add_level_option(parser: argparse.ArgumentParser) -> None:
    """Add the option --log-level to a service's command line."""
    text = f"minimum log level: {', '.join(LEVELS)} (default: info)"
    parser.add_argument("--log-level", choices=LEVELS, default="info", metavar="L", help=text)


class LineLog:
    """A Log (transport/core.py) that writes lines of one of LEVELS and above."""

    def __init__(self, level: str = "info", stream: TextIO | None = None) -> None:
        stream = stream or sys.stderr
        self._journal = is_journal(stream)
        self._stream = SafeStream(stream)
        self._minimum = self._usual = LEVELS.index(level)
        self.is_debugging = level == "debug"

    def set_debug(self, on: bool) -> None:
        """Enable all levels, or restore the level that was set at startup."""
        self.is_debugging = on
        self._minimum = 0 if on else self._usual

    def debug(self, event: str, **fields: Any) -> None:
        if not self._minimum:
            self._write("debug", event, fields)

    def info(self, event: str, **fields: Any) -> None:
        self._write("info", event, fields)

    def warning(self, event: str, **fields: Any) -> None:
        self._write("warning", event, fields)

    def error(self, event: str, **fields: Any) -> None:
        self._write("error", event, fields)

    def _write(self, level: str, event: str, fields: Mapping[str, Any]) -> None:
        if LEVELS.index(level) >= self._minimum:
            time = dt.datetime.now().strftime(TIME_FORMAT)
            self._stream.write(format_line(level, time, event, fields, self._journal) + "\n")
            self._stream.flush()


daemon_log: LineLog
"""The log of the daemon, whose level clients can change. Set by `open_daemon_log`."""


def open_daemon_log(level: str, stream: TextIO | None = None) -> LineLog:
    """Create the log of the daemon. level: one of LEVELS."""
    global daemon_log
    daemon_log = LineLog(level, stream)
    return daemon_log
