"""Writes to stdout and stderr, handles write errors, and escapes control characters in untrusted text."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable

from clusterd.text import printable

_lost: list[str] = []  # why output was lost, until `final_status` reports it


class OutputLost(Exception):  # noqa: N818  its text is printed for the user
    """Raised if streamed output cannot be written, for example because the disk is full."""


def write(text: str | bytes, streaming: bool = False) -> None:
    """Write to standard output and flush.

    If writing fails, the output is discarded and the command continues, because it may be halfway through a change.
    `final_status` reports the error at the end. It is not an error if the reading process has exited, as in `| head`.

    streaming: True to raise an exception instead, so that a command with endless output stops. The exception is
               BrokenPipeError if the reading process has exited, and OutputLost for any other error.
    """
    try:
        if isinstance(text, bytes):
            sys.stdout.flush()
            sys.stdout.buffer.write(text)
        else:
            sys.stdout.write(for_terminal(text) if sys.stdout.isatty() else text)
        sys.stdout.flush()
    except BrokenPipeError:
        _discard_output()
        if streaming:
            raise
    except OSError as error:
        _discard_output()
        reason = f"standard output: {error.strerror or error}"
        if streaming:
            raise OutputLost(reason) from None
        _lost.append(reason)


def _discard_output() -> None:
    """Discard buffered and future output."""
    with open(os.devnull, "wb") as null:
        os.dup2(null.fileno(), sys.stdout.fileno())


def final_status(status: int, report: Callable[[str], None]) -> int:
    """Return a command's exit status, or 1 if it succeeded but its output was lost.

    report: called with the reason if output was lost.
    """
    if not _lost:
        return status
    reason = _lost.pop()  # the only one, because later output is discarded
    report(reason if status else f"{reason}; the command itself succeeded")
    return status or 1


def command_name() -> str:
    """Return the command that runs clusterctl, for use in messages.

    If this program was started as `clusterctl` but the shell would not find it in PATH, return its path as typed.
    Otherwise, return `clusterctl`.
    """
    typed = sys.argv[0]
    if os.path.basename(typed) != "clusterctl":
        return "clusterctl"
    for directory in os.environ.get("PATH", "").split(os.pathsep):
        found = os.path.join(directory, "clusterctl")
        if os.path.isfile(found):
            if os.path.isfile(typed) and os.path.samefile(found, typed):
                return "clusterctl"
            break
    from shlex import quote

    return quote(typed)


def print_error(message: str, hint: str = "") -> None:
    """Print one line on stderr, such as `clusterctl: no such file (hint)`."""
    write_stderr(printable(f"clusterctl: {message}" + (f" ({hint})" if hint else "")))


def start_new_line() -> None:
    """Move below a prompt, or erase the rest of a progress line, if stderr is a terminal."""
    try:
        if sys.stderr.isatty():
            sys.stderr.write("\x1b[K\n")
    except OSError:  # the terminal is gone
        pass


def write_stderr(text: str) -> None:
    """Write one or more lines to stderr, with control characters escaped."""
    try:
        sys.stderr.write("\n".join(map(printable, text.split("\n"))) + "\n")
        sys.stderr.flush()
    except OSError:  # stderr is closed or full; the exit status still reports the error
        pass


def for_terminal(text: str) -> str:
    """Escape all control characters except newlines, tabs, text styles and the sequences that redraw a progress line.

    The text may come from a less privileged user, and other escape sequences could inject input or set the clipboard.
    """
    import re

    kept = r"\x1b\[[0-9;]*m|\r\x1b\[2K|\r(?=\n|\Z)|[\n\t]"
    return re.sub(rf"({kept})|[\x00-\x1f\x7f-\x9f]", lambda found: found[1] or printable(found[0]), text)


def styled(text: str, style: str) -> str:
    """Return the text with an ECMA-48 style (`1;34` is bold blue) if stdout is a terminal and NO_COLOR is unset."""
    return f"\x1b[{style}m{text}\x1b[0m" if text and sys.stdout.isatty() and not os.environ.get("NO_COLOR") else text
