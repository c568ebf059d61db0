"""Lists, compares and restores earlier versions of files, from the history that each node keeps."""

from __future__ import annotations

from difflib import unified_diff
from shlex import quote
from typing import TYPE_CHECKING, TypedDict

from clusterd.client import Client, NotFound, UsageError
from clusterd.control.responses.files import PastChange, PastEntry

if TYPE_CHECKING:
    from clusterd.admin.backup.access import Revived
    from clusterd.admin.files.restore import Restoration, RestoredEntry

_NOW = 2**63 - 1


class NamedChange(PastChange):
    """A change with the name of the node that made it; None if that is unknown."""

    node: str | None


class History(TypedDict):
    """The fields of PastChanges, with the names of the nodes."""

    path: str
    revision: int
    changes: list[NamedChange]
    more: bool


class Difference(TypedDict):
    """A file's sizes in bytes (None if it is missing), and the unified diff of two versions (None if it is binary)."""

    path: str
    before: int | None
    after: int | None
    diff: str | None


class Differences(TypedDict):
    """The files that differ between `revision` and `to`, which is None for the current revision."""

    path: str
    revision: int
    to: int | None
    files: list[Difference]


class RestoredVersion(TypedDict):
    """The result of restoring a path as it was at a revision."""

    path: str
    revision: int
    entries: list[RestoredEntry]
    revived: list[Revived]


def list_changes(client: Client, path: str, limit: int) -> History:
    """Return the latest changes to a path and everything below it, each with the name of the node that made it.

    Raises NotFound if this node has no record of the path.
    """
    path = _plain(path)
    found = client.history(path, limit)
    names = {node["id"]: node["name"] for node in client.nodes()["nodes"]}
    if path and not found["changes"]:
        raise NotFound(f"{path}: no such entry, and this node has no record of one")
    rows: list[NamedChange] = [{**one, "node": names.get(one["writer"] or 0)} for one in found["changes"]]
    return {"path": found["path"], "revision": found["revision"], "changes": rows, "more": found["more"]}


def compare_versions(client: Client, path: str, before: int | None, after: int | None) -> Differences:
    """Return the files at and below a path that differ between two revisions. Raises NotFound.

    before: by default, the revision before the latest change.
    after:  by default, the current revision.
    """
    path = _plain(path)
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
    return {"path": path, "revision": before, "to": after, "files": files}


def format_differences(result: Differences) -> str:
    """Return the result of `compare_versions` as a patch, with one line for each binary file."""
    texts = [one["diff"] if one["diff"] is not None else _describe_sizes(one) for one in result["files"]]
    return "".join(texts).removesuffix("\n") or "no differences"


def restore_version(client: Client, path: str, revision: int | None) -> tuple[RestoredVersion, Restoration]:
    """Restore an earlier version of a file or directory. Return the result, and a Restoration with the details.

    revision: the revision to restore, or None for the last version of a deleted entry.
    Raises UsageError if `revision` is None and the entry still exists.
    """
    from cfs.log.dropped_tail import DiscardedEntry
    from clusterd.admin.files.restore import Restoration
    from clusterd.jobs.comparing import current_entries

    client.connect().check_change({})
    path = _plain(path)
    current = current_entries(client, path)  # first, so that a later change is noticed
    if revision is None:
        revision = _find_last_version(client, path, exists=not path or path in current)
    chosen = [
        DiscardedEntry(name, "dir" if entry["type"] == "dir" else "file", entry["data"], len(entry["data"]), None, 0, 0)
        for name, entry in _by_present_name(path, client.at(path, revision)).items()
    ]
    done = Restoration(chosen, [path], overwrite=True)
    done.run(client, current)
    return {"path": path, "revision": revision, "entries": done.rows, "revived": done.revived}, done


def _find_last_version(client: Client, path: str, exists: bool) -> int:
    """Return the last revision before an entry was deleted.

    Raises UsageError if the entry still exists, or was moved or lost. The user must then specify a revision.
    """
    hint = f"nothing was changed; add --revision with one from `clusterctl fs log {quote(path or '/')}`"
    if exists:
        raise UsageError(f"{path or '/'} exists, so the version to restore must be given", hint)
    latest = list_changes(client, path, 1)["changes"][0]
    if latest["op"] != "rm":
        raise UsageError(f"{path} was not deleted, but moved or lost", hint)
    return latest["revision"] - 1


def _plain(path: str) -> str:
    return "/".join(filter(None, path.split("/")))


def _read(client: Client, path: str, revision: int) -> dict[str, bytes]:
    """Return the contents that the files at and below `path` had at an earlier revision, keyed by current path."""
    try:
        entries = client.at(path, revision)
    except NotFound:
        return {}
    return {name: entry["data"] for name, entry in _by_present_name(path, entries).items() if entry["type"] == "file"}


def _by_present_name(path: str, entries: list[PastEntry]) -> dict[str, PastEntry]:
    """Return the entries keyed by path. If `path` has been renamed since, the keys use its current name."""
    then = entries[0]["path"] if path and entries else ""
    return {path + entry["path"][len(then) :]: entry for entry in entries}


def _compare(path: str, old: bytes | None, new: bytes | None, labels: tuple[str, str]) -> Difference:
    """Return the sizes of two versions of a file, and their unified diff. The diff is None for a binary file."""
    sizes = [None if data is None else len(data) for data in (old, new)]
    row = Difference(path=path, before=sizes[0], after=sizes[1], diff=None)
    try:
        before, after = ((data or b"").decode().splitlines(keepends=True) for data in (old, new))
    except UnicodeDecodeError:
        return row
    names = ("/dev/null" if old is None else path, "/dev/null" if new is None else path)
    lines = unified_diff(before, after, *names, *labels)
    whole = (line if line.endswith("\n") else f"{line}\n\\ No newline at end of file\n" for line in lines)
    return {**row, "diff": "".join(whole)}


def _describe_sizes(row: Difference) -> str:
    before, after = ("missing" if size is None else f"{size} bytes" for size in (row["before"], row["after"]))
    return f"Binary file {row['path']} differs: {before}, {after}\n"
