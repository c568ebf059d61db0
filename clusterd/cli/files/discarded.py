"""`fs discarded`: lists quarantined files, shows their content, and restores them.

The command reads quarantined data directly from this host's disk, because loading a whole store takes seconds and a lot
of memory, which the daemon cannot spare. The data is private to the daemon's user, so the operating system enforces the
permissions. Files are restored one by one with ordinary writes. A file is not restored if the entry at its path has
changed since the comparison.
"""

from __future__ import annotations

import os
import time
from contextlib import AbstractContextManager, nullcontext
from pathlib import Path
from typing import TYPE_CHECKING, Any

from clusterd.admin.files.restoring import Restoration, compare, current_entries
from clusterd.cli.context import CommandContext
from clusterd.cli.files.files import print_data
from clusterd.cli.output import print_error, printable
from clusterd.client import (
    Conflict,
    Denied,
    Failed,
    NotFound,
    UsageError,
)
from clusterd.text import plural

if TYPE_CHECKING:
    from cfs.log.dropped_tail import DiscardedEntry
    from clusterd.client import Client
    from clusterd.control.responses.files import Discarded, SetAside

_HELP = "clusterctl fs discarded --help"


def discarded(context: CommandContext) -> int:
    """List all quarantined items, show the contents of an item or file, or restore or copy files."""
    ident, paths = context["ID"], [path.strip("/") for path in context["PATH"] or ()]
    restore = bool(context["restore"] or context["all"])
    if ident is None and (restore or context["to"] or context["overwrite"]):
        raise UsageError("fs discarded: missing argument ID", "to list all ids, run `clusterctl fs discarded`")
    if restore and context["to"]:
        raise UsageError("--to cannot be combined with --restore or --all", _HELP)
    if restore and bool(paths) == bool(context["all"]):
        raise UsageError("specify either --restore PATH... or --all", _HELP)
    if context["overwrite"] and not restore:
        raise UsageError("--overwrite requires --restore or --all", _HELP)
    if len(paths) > 1 and not (restore or context["to"]):
        raise UsageError("only one file can be printed; for several, use --to DIR or --restore", _HELP)
    with context.client() as client:
        listed = client.discarded()
        if ident is None:
            return _list(context, listed)
        folder = _find_folder(listed["discarded"], ident)
        found, trouble = _read(folder, context.daemon_rights())
        chosen = _select(found, paths)
        if trouble:
            print_error(f"some files cannot be read: {trouble}")
        if restore:
            return _restore_all(context, client, folder.name, chosen, paths)
        if context["to"]:
            return _copy(context, folder.name, chosen)
        if paths:
            return _print(context, found.get(paths[0]), paths[0])
        return _show(context, client, folder.name, chosen)


def _list(context: CommandContext, listed: Discarded) -> int:
    def human() -> Any:
        from clusterd.cli import render

        return render.quarantine(listed["discarded"]) if listed["discarded"] else "nothing is quarantined"

    context.print_answer(listed, human)
    return 0


def _find_folder(rows: list[SetAside], ident: str) -> Path:
    """Return the folder of a quarantined item, given its id or a unique prefix of the id."""
    matches = [row for row in rows if row["id"] == ident] or [row for row in rows if row["id"].startswith(ident)]
    if len(matches) != 1:
        reason = "several ids start with this prefix" if matches else "no such id"
        raise NotFound(f"{ident}: {reason}", "to list all ids, run `clusterctl fs discarded`")
    place, name = Path(matches[0]["file"]), matches[0]["id"]
    return next((path for path in (place, *place.parents) if path.name == name), place)


def _read(folder: Path, rights: AbstractContextManager[None] | None = None) -> tuple[dict[str, DiscardedEntry], str]:
    """Return path -> quarantined entry, and the reason some entries could not be read, or "".

    rights: those of the daemon's user, because the daemon specifies the folder.
    """
    from cfs.io.discarded import read_contents
    from transport.errors import WireError

    try:
        with rights or nullcontext():
            os.listdir(folder)
            return read_contents(folder)
    except PermissionError:
        raise Denied(f"{folder} is private to the daemon's user", "run this as root or as that user") from None
    except FileNotFoundError:
        raise NotFound(f"{folder} does not exist on this host", "run this on the daemon's host") from None
    except (OSError, WireError) as error:
        raise Failed(f"{folder}: {error}") from None


def _select(found: dict[str, DiscardedEntry], paths: list[str]) -> list[DiscardedEntry]:
    """Return the entries at and below these paths, or all entries if no paths are given. Raises NotFound."""
    chosen: dict[str, DiscardedEntry] = {}
    for path in paths:
        below = {name: kept for name, kept in found.items() if name == path or name.startswith(f"{path}/")}
        if not below:
            raise NotFound(f"{path} is not among the quarantined files")
        chosen |= below
    return [*(chosen if paths else found).values()]


# --- showing ---------------------------------------------------------------------------------------------------------


def _show(context: CommandContext, client: Client, ident: str, chosen: list[DiscardedEntry]) -> int:
    current = current_entries(client)
    rows: list[dict[str, Any]] = [
        {
            "path": kept.path,
            "type": kept.type,
            "size": kept.size,
            "revision": kept.revision,
            "writer": kept.writer or None,
            "mtime": kept.mtime / 1e9,
            "complete": kept.data is not None,
            "present": compare(client, kept, current.get(kept.path)),
        }
        for kept in chosen
    ]

    def human() -> Any:
        from clusterd.cli import render

        different = [row for row in rows if row["present"] != "same"]
        same = len(rows) - len(different)
        footer = f"{same} {'entry is' if same == 1 else 'entries are'} identical in the current tree" if same else ""
        return render.quarantined_entries(different, footer) if different else footer or "empty"

    context.print_answer({"id": ident, "entries": rows}, human)
    return 0


def _print(context: CommandContext, kept: DiscardedEntry | None, path: str) -> int:
    if kept is None or kept.type != "file":
        raise Conflict(
            f"{path} {'was removed, so it has no content' if kept and kept.type == 'removed' else 'is a directory'}"
        )
    if kept.data is None:
        raise Failed(f"{path}: the quarantined content is incomplete")
    answer = {"path": path, "revision": kept.revision, "size": kept.size, "mtime": kept.mtime / 1e9}
    return print_data(context, {**answer, "data": bytes(kept.data)})


def _restore_all(
    context: CommandContext, client: Client, ident: str, chosen: list[DiscardedEntry], named: list[str]
) -> int:
    """Restore entries, and return the exit status (see Restoration.status)."""
    done = Restoration(chosen, named, overwrite=bool(context["overwrite"]))
    done.run(client, current_entries(client))
    context.print_answer(
        {"id": ident, "entries": done.rows, "revived": done.revived}, lambda: "\n".join(map(printable, done.lines()))
    )
    return done.status


def _copy(context: CommandContext, ident: str, chosen: list[DiscardedEntry]) -> int:
    """Copy entries to a new or empty local directory that only this user may read, because they may be secret."""
    root, files, parts = Path(context["to"]), 0, list[str]()
    try:
        root.mkdir(mode=0o700, parents=True, exist_ok=True)
        if any(root.iterdir()):
            raise Conflict(f"{root} is not empty", "choose a new directory")
        for kept in chosen:
            if kept.type == "removed" or {"", ".", ".."} & {*kept.path.split("/")}:
                continue
            if kept.type == "file" and kept.data is None:
                parts.append(kept.path)
                continue
            path = root / kept.path
            (path if kept.type == "dir" else path.parent).mkdir(mode=0o700, parents=True, exist_ok=True)
            if kept.type == "file":
                with open(path, "xb", opener=_private) as target:
                    target.write(bytes(kept.data or b""))
                os.utime(path, ns=(time.time_ns(), kept.mtime))
                files += 1
    except OSError as error:
        raise Failed(f"{error.filename or root}: {error.strerror or error}") from None
    answer = {"id": ident, "directory": str(root), "files": files, "incomplete": parts}
    text = f"{plural(files, 'file')} copied to {printable(str(root))}"
    text += "".join(f"\n{printable(path)}  skipped: its content is incomplete" for path in parts)
    context.print_answer(answer, lambda: text)
    return 0


def _private(path: str, flags: int) -> int:
    return os.open(path, flags, 0o600)
