"""Reads and writes the files in which root lists what the cluster may do on this host, one entry a line."""

from __future__ import annotations

import os
from collections.abc import Collection, Iterable
from pathlib import Path

from clusterd.control.client_errors import ConfigRefused
from transport.io.files import sync_directory

HEURISTICS = Path("/etc/clusterd-heuristics")
"""The command lines that the daemon may run as heuristics. It is outside the directories that the daemon can change."""


def read_list(path: Path, entry: str, owners: Collection[int] = (0,)) -> list[str] | None:
    """Return the lines of a list, or None if there is no such file. This call blocks.

    entry:  what a line allows, such as `storage`, for the error message.
    owners: the users who may own the file and its directory.
    Raises ConfigRefused if other users can change either. Raises OSError if the file cannot be read.
    """
    try:
        descriptor = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC)
    except FileNotFoundError:
        return None
    with open(descriptor, encoding="utf-8", errors="replace") as file:  # noqa: PTH123
        for name, found in ((path, os.fstat(descriptor)), (path.parent, path.parent.stat())):
            if found.st_uid not in owners or found.st_mode & 0o022:
                text = f"no {entry} is allowed, because users other than root can change {name}"
                raise ConfigRefused(text, f"check {path}, then run: chown root {name} && chmod go-w {name}")
        return [line for line in file.read().split("\n") if line and not line.startswith("#")]


def write_list(path: Path, comment: str, entries: Iterable[str]) -> None:
    """Replace a list, and flush it to disk. Every user can read it. Raises OSError."""
    fresh = path.with_name(f".{path.name}.{os.getpid()}")
    fresh.touch(0o600)
    with fresh.open("w", encoding="utf-8") as file:
        file.writelines(f"{line}\n" for line in (f"# {comment}", *dict.fromkeys(entries)))
        file.flush()
        os.fchmod(file.fileno(), 0o644)
        os.fsync(file.fileno())
    fresh.replace(path)
    sync_directory(path.parent)
