"""Defines the outputs of the file system core, apart from plain replies and notifications to the kernel."""

from __future__ import annotations

from dataclasses import dataclass

from clusterd.mount.fuse.replies import Notification, Reply
from clusterd.mount.fuse.requests import Request
from clusterd.mount.write_buffers import Part


@dataclass(slots=True)
class KernelChange:
    """A request to the daemon to apply the changes in `parts` atomically.

    token: passed to FileSystem.on_changed with the result.
    """

    token: int
    parts: list[Part]


@dataclass(slots=True)
class Fetch:
    """A request to the daemon for a special file's text. FileSystem.on_fetched receives the text and `token`.

    name: the file's name, or `.debug=1` or `.debug=0` to turn debug logging on or off.
    """

    token: int
    name: str


@dataclass(slots=True)
class Notice:
    """A notification to the kernel whose completion is reported by calling FileSystem.on_notified with `token`."""

    token: int
    notification: Notification


@dataclass(slots=True)
class Timer:
    """A request to call FileSystem.on_timer after this many seconds."""

    seconds: float


@dataclass(slots=True)
class Released:
    """Requests of the kernel that were held during a restart. They must be passed to FileSystem.serve again."""

    requests: list[Request]


@dataclass(slots=True)
class LogLine:
    """A warning for the log."""

    text: str


@dataclass(slots=True)
class Failure:
    """A change that was refused, or whose outcome is unknown.

    errno:   the error number for the calling program. It is ETIMEDOUT if, and only if, the outcome is unknown.
    current: the entry's current revision if a condition was not met, else None.
    """

    errno: int
    current: int | None = None


Output = Reply | Notification | Notice | KernelChange | Fetch | Timer | Released | LogLine
