"""Reads a file for a user to edit, and writes the new text back without overwriting the changes of others."""

from __future__ import annotations

from collections.abc import Callable
from shlex import quote
from typing import TYPE_CHECKING, Literal, NamedTuple, Protocol, TypedDict

from clusterd.client import Conflict, NoQuorum, NotFound
from clusterd.control.codes import USUAL_HINTS

if TYPE_CHECKING:
    from clusterd.client import Client


class Version(NamedTuple):
    """A file as last read. revision: 0 if it does not exist."""

    path: str
    revision: int
    data: bytes


class Draft(Protocol):
    """The user's text in a local file. kept: the file must not be deleted, because its text has not been written."""

    path: str
    kept: bool

    def read(self) -> bytes: ...


class Clash(NamedTuple):
    """A change by another writer while the user was editing `base`. error: raise it to give up."""

    base: Version
    theirs: Version
    writer: str
    error: Conflict


class Saved(TypedDict):
    """A text that has been written. durable_on: the ids of the nodes that have it on disk."""

    path: str
    revision: int
    size: int
    durable_on: list[int]
    changed: Literal[True]


class Unchanged(TypedDict):
    """A file that already has the user's text. revision: 0 if the text is empty and the file does not exist."""

    path: str
    revision: int
    size: int
    durable_on: None
    changed: Literal[False]


def open_file(client: Client, path: str) -> Version:
    """Return the version to edit. Raises Denied and NoQuorum now, so that the user does not edit in vain."""
    node = client.connect()
    node.check_change({})
    store = client.status()["store"]
    if not store["writable"]:
        reason = f"files are read-only now: {store['reason']}"
        raise NoQuorum(reason, USUAL_HINTS["no_quorum"], node.node_id)
    return _read(client, path)


def save_file(
    client: Client, copy: Draft, seen: Version, resolve: Callable[[Clash], None], timeout: float
) -> Saved | Unchanged:
    """Write the edited text, unless the file already has it.

    resolve: raises an error unless `copy`, which it may change, is to overwrite another writer's version.
    """
    while (data := copy.read()) != seen.data:
        copy.kept = True
        try:
            written = client.cas(seen.path, data, seen.revision, timeout=timeout)
        except Conflict:
            theirs = _read(client, seen.path)
            if data != theirs.data:
                resolve(_describe_clash(client, copy, seen, theirs))
            seen = theirs
        else:
            copy.kept = False
            saved: Saved = {**written, "changed": True}
            return saved
    copy.kept = False
    return Unchanged(path=seen.path, revision=seen.revision, size=len(seen.data), durable_on=None, changed=False)


def _read(client: Client, path: str) -> Version:
    """Return the file's latest version, because editing an older version would lead to a conflict.

    Raises NotFound if the parent directory does not exist.
    """
    try:
        file = client.cat(path, linearizable=True)
    except NotFound:
        path = "/".join(filter(None, path.split("/")))
        client.stat(path.rpartition("/")[0])
        return Version(path, 0, b"")
    return Version(file["path"], file["revision"], file["data"])


def _describe_clash(client: Client, copy: Draft, seen: Version, theirs: Version) -> Clash:
    writer, path, revision = _writer(client, theirs), quote(seen.path), theirs.revision
    conflict = Conflict(
        f"{seen.path} was {'changed' if revision else 'removed'} by {writer} while you edited it",
        f"to start from the current version, run `clusterctl fs edit {path}`; "
        f"to replace it with yours, run `clusterctl fs cas {path} {quote(copy.path)} --revision {revision}`",
        client.connect().node_id,
        current_revision=revision,
    )
    return Clash(seen, theirs, writer, conflict)


def _writer(client: Client, theirs: Version) -> str:
    if not theirs.revision:
        return "another user"
    writer = client.stat(theirs.path)["writer"]
    names = {node["id"]: node["name"] for node in client.nodes()["nodes"]}
    return f"node {writer} ({names[writer]})" if writer in names else f"node {writer}"
