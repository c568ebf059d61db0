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

from clusterd.cli.context import CommandContext
from clusterd.cli.files.files import read_content, write_options
from clusterd.client import Failed, UsageError
from clusterd.text import plural

_WORDS = {
    "if": "if PATH REVISION",
    "put": "put PATH FILE",
    "mkdir": "mkdir PATH",
    "mv": "mv FROM TO",
    "rm": "rm [-r] PATH",
}


def apply(context: CommandContext) -> int:
    try:
        text = read_content(context["FILE"]).decode()
    except UnicodeDecodeError:
        raise UsageError("the list of changes is not a text file") from None
    conditions: dict[str, int] = {}
    parts: list[dict[str, Any]] = []
    for number, line in enumerate(text.splitlines(), 1):
        try:
            words = shlex.split(line, comments=True)
            if words:
                _parse(words, conditions, parts)
        except (ValueError, OSError) as error:
            reason = error.strerror if isinstance(error, OSError) else error
            raise UsageError(f"line {number}: {line.strip()[:80]}: {reason}", "nothing was changed") from None
    if not parts:
        raise Failed("the list contains no changes", "clusterctl fs apply --help")
    with context.client() as client:
        done = client.transaction(parts, conditions, **write_options(context))
    changes = plural(len(parts), "change")
    context.print_answer(done, lambda: f"{changes} made at revision {done['revision']}")
    return 0


def _parse(words: list[str], conditions: dict[str, int], parts: list[dict[str, Any]]) -> None:
    """Parse one line and add it to `conditions` or `parts`.

    Raises ValueError if the line is invalid, and OSError if its local file cannot be read.
    """
    match words:
        case ["if", path, revision] if revision.isascii() and revision.isdigit():
            conditions[path.strip("/")] = int(revision)
        case ["put", path, file]:
            parts.append({"op": "put", "path": path, "data": Path(file).read_bytes()})
        case ["mkdir", path]:
            parts.append({"op": "mkdir", "path": path})
        case ["mv", path, to]:
            parts.append({"op": "mv", "path": path, "to": to})
        case ["rm", "-r", path]:
            parts.append({"op": "rm", "path": path, "recursive": True})
        case ["rm", path]:
            parts.append({"op": "rm", "path": path})
        case [word, *_] if word in _WORDS:
            raise ValueError(f"expected `{_WORDS[word]}`")
        case _:
            raise ValueError(f"expected one of {', '.join(_WORDS)}")
