"""`fs apply`: atomically applies a list of changes to the cluster's files, one change per line.

    if storage.cfg 41           condition: the entry has this revision; 0: it does not exist
    put storage.cfg new.cfg     write the content of a local file
    mkdir backup                rm old.cfg        rm -r old        mv a.cfg b.cfg

Lines are split into words as in a shell, so paths can be quoted. Empty lines and comments after `#` are ignored.
"""

from __future__ import annotations

import shlex
from pathlib import Path
from typing import Any

from clusterd.cli import options
from clusterd.cli.declare import argument, command
from clusterd.cli.files.files import read_content
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import LOCAL_FILE, tree_path
from clusterd.client import Failed, UsageError
from clusterd.text import plural

_WORDS = {
    "if": "if PATH REVISION",
    "put": "put PATH FILE",
    "mkdir": "mkdir PATH",
    "mv": "mv FROM TO",
    "rm": "rm [-r] PATH",
}


@command
@argument("file", "file with one change per line; stdin if omitted or `-`", LOCAL_FILE, required=False)
@options.write_timeout
@options.operation_id
def apply(ui: Terminal, file: str | None, timeout: float, operation_id: str | None) -> None:
    """Apply several changes atomically.

    Each line is `put PATH FILE`, `mkdir PATH`, `mv FROM TO` or `rm [-r] PATH`.
    Lines are applied in order. With `if PATH REVISION`, nothing is changed (exit 6)
    unless PATH has this revision; revision 0 means that it must not exist. The data
    cannot exceed 256 KiB.
    """
    try:
        text = read_content(file).decode()
    except UnicodeDecodeError:
        raise UsageError("the list of changes is not a text file") from None
    conditions: dict[str, int] = {}
    parts: list[dict[str, Any]] = []
    for position, line in enumerate(text.splitlines(), 1):
        try:
            words = shlex.split(line, comments=True)
            if words:
                _parse(words, conditions, parts)
        except (ValueError, OSError) as error:
            reason = error.strerror if isinstance(error, OSError) else error
            raise UsageError(f"line {position}: {line.strip()[:80]}: {reason}", "nothing was changed") from None
    if not parts:
        raise Failed("the list contains no changes", "clusterctl fs apply --help")
    with ui.client() as client:
        done = client.transaction(parts, conditions, timeout=timeout, operation_id=operation_id)
    ui.print_answer(done, lambda: f"{plural(len(parts), 'change')} made at revision {done['revision']}")


def _parse(words: list[str], conditions: dict[str, int], parts: list[dict[str, Any]]) -> None:
    """Parse one line and add it to `conditions` or `parts`.

    Raises ValueError if the line is invalid, and OSError if its local file cannot be read.
    """
    match words:
        case ["if", path, revision] if revision.isascii() and revision.isdigit():
            conditions[tree_path(path).strip("/")] = int(revision)
        case ["put", path, file]:
            parts.append({"op": "put", "path": tree_path(path), "data": Path(file).read_bytes()})
        case ["mkdir", path]:
            parts.append({"op": "mkdir", "path": tree_path(path)})
        case ["mv", path, to]:
            parts.append({"op": "mv", "path": tree_path(path), "to": tree_path(to)})
        case ["rm", "-r", path]:
            parts.append({"op": "rm", "path": tree_path(path), "recursive": True})
        case ["rm", path]:
            parts.append({"op": "rm", "path": tree_path(path)})
        case [word, *_] if word in _WORDS:
            raise ValueError(f"expected `{_WORDS[word]}`")
        case _:
            raise ValueError(f"expected one of {', '.join(_WORDS)}")
