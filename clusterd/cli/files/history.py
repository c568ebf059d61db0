"""`fs log`, `fs diff` and `fs restore`: show and restore earlier versions of files."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from clusterd.cli.context import CommandContext
from clusterd.cli.output import printable
from clusterd.client import NotFound, UsageError

if TYPE_CHECKING:
    from clusterd.client import Client
    from clusterd.control.responses.files import PastEntry

_NOW = 2**63 - 1


def log(context: CommandContext) -> int:
    path = _plain(context["PATH"] or "")
    with context.client() as client:
        found = client.history(path, context["limit"])
        names = {node["id"]: node["name"] for node in client.nodes()["nodes"]}
    if path and not found["changes"]:
        raise NotFound(f"{path}: no such entry, and this node has no record of one")
    rows = [{**one, "node": names.get(one["writer"]) if one["writer"] else None} for one in found["changes"]]

    def human() -> Any:
        from clusterd.cli import render

        return render.past_changes(rows, found["more"]) if rows else "no changes"

    context.print_answer({**found, "changes": rows}, human)
    return 0


def diff(context: CommandContext) -> int:
    path, before, after = _plain(context["PATH"]), context["revision"], context["to"]
    if before is None and after is not None:
        raise UsageError("--to requires --revision", "clusterctl fs diff --help")
    with context.client() as client:
        if before is None:
            latest = client.history(path, 1)["changes"]
            before = latest[0]["revision"] - 1 if latest else _NOW
        old, new = _read(client, path, before), _read(client, path, _NOW if after is None else after)
    if not old and not new:
        raise NotFound(f"{path}: did not exist in either version")
    label = "now" if after is None else f"revision {after}"
    files = [
        _compare(name, old.get(name), new.get(name), (f"revision {before}", label))
        for name in sorted(old.keys() | new.keys())
        if old.get(name) != new.get(name)
    ]
    texts = [one["diff"] if one["diff"] is not None else _sizes(one) for one in files]
    answer = {"path": path, "revision": before, "to": after, "files": files}
    context.print_answer(answer, lambda: "".join(texts).removesuffix("\n") or "no differences")
    return 0


def _plain(path: str) -> str:
    return "/".join(filter(None, path.split("/")))


def _read(client: Client, path: str, revision: int) -> dict[str, bytes]:
    """Return the files at and below a path as they were at a revision, by their present names."""
    try:
        entries = client.at(path, revision)
    except NotFound:
        return {}
    return {name: entry["data"] for name, entry in _by_present_name(path, entries).items() if entry["type"] == "file"}


def _by_present_name(path: str, entries: list[PastEntry]) -> dict[str, PastEntry]:
    """Return the entries by path. If `path` was renamed since, they have the names that they would have now."""
    then = entries[0]["path"] if path and entries else ""
    return {path + entry["path"][len(then) :]: entry for entry in entries}


def _compare(path: str, old: bytes | None, new: bytes | None, labels: tuple[str, str]) -> dict[str, Any]:
    """Return a file's sizes and the unified diff of its two versions, or None instead if it is not a text file."""
    from difflib import unified_diff

    sizes = {"path": path, "before": None if old is None else len(old), "after": None if new is None else len(new)}
    try:
        before, after = ((data or b"").decode().splitlines(keepends=True) for data in (old, new))
    except UnicodeDecodeError:
        return {**sizes, "diff": None}
    names = ("/dev/null" if old is None else path, "/dev/null" if new is None else path)
    lines = unified_diff(before, after, *names, *labels)
    whole = (line if line.endswith("\n") else f"{line}\n\\ No newline at end of file\n" for line in lines)
    return {**sizes, "diff": "".join(whole)}


def _sizes(row: dict[str, Any]) -> str:
    before, after = ("missing" if size is None else f"{size} bytes" for size in (row["before"], row["after"]))
    return f"Binary file {printable(row['path'])} differs: {before}, {after}\n"


def restore(context: CommandContext) -> int:
    from cfs.log.dropped_tail import DiscardedEntry
    from clusterd.admin.files.restoring import Restoration, current_entries
    from clusterd.cli.steps import check_may_change

    path, revision = _plain(context["PATH"]), context["revision"]
    with context.client() as client:
        check_may_change(client)
        current = current_entries(client, path)  # first, so that a later change is noticed
        entries = _by_present_name(path, client.at(path, revision))
        chosen = [
            DiscardedEntry(
                path=name,
                type="dir" if entry["type"] == "dir" else "file",
                data=entry["data"],
                size=len(entry["data"]),
                revision=None,
                writer=0,
                mtime=0,
            )
            for name, entry in entries.items()
        ]
        done = Restoration(chosen, [path], overwrite=True)
        done.run(client, current)
    answer = {"path": path, "revision": revision, "entries": done.rows, "revived": done.revived}
    context.print_answer(answer, lambda: "\n".join(map(printable, done.lines())))
    return done.status
