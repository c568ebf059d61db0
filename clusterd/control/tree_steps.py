"""Computes the steps that keep a client's copy of the tree up to date: first the whole tree, then the changes.

A step takes the copy from one revision to a later one. After each complete step, the copy equals the tree at that
revision. Steps share the store's immutable entries, so a step needs hardly any memory until it is sent.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from typing import Any

from cfs.errors import Compacted
from cfs.tree.entries import Entry
from cfs.tree.state import TreeState
from clusterd.control.responses.files import Mark
from transport.errors import Refused
from transport.ids import NodeId


@dataclass(frozen=True, slots=True)
class Step:
    """The difference between a copy and the tree.

    whole:    whether the copy must be rebuilt from `entries` alone.
    gone:     paths to remove, with everything below them, before the entries are added.
    entries:  the new and changed entries, in no particular order.
    revision: the tree's revision after this step.
    """

    whole: bool
    gone: tuple[str, ...]
    entries: Collection[Entry]
    revision: int


def whole(state: TreeState) -> Step:
    """Return the whole tree as one step."""
    return Step(True, (), state.all_entries(), state.revision)


def since(state: TreeState, revision: int) -> Step:
    """Return the tree's changes after `revision`. If those changes are no longer kept, return the whole tree."""
    if revision > state.revision:
        return whole(state)
    try:
        changes = state.changes_since(revision)
    except Compacted:
        return whole(state)
    gone: dict[str, None] = {}
    touched: set[str] = set()
    for change in changes:
        if change.op in ("rm", "mv"):
            gone[change.path] = None
        touched.add(change.to or change.path)
    found = [entry for path in touched if (entry := state.get(path)) is not None]
    return Step(False, tuple(gone), tuple(found), state.revision)


def mark_of(
    state: TreeState, node: str, node_id: NodeId, history: str, refusal: Refused | None, group: int | None = None
) -> Mark:
    """Return the `Mark` that summarizes this tree's revision and state. It is the last event of each update.

    refusal: why the tree currently accepts no changes; None if it accepts them.
    group:   id of the group whose members may read all files that are not private; None if there is no such group.
    """
    limits = state.limits
    return {
        "node": node,
        "node_id": node_id,
        "revision": state.revision,
        "history": history,
        "digest": state.digest().hex(),
        "writable": refusal is None,
        "reason": str(refusal or ""),
        "level": limits.level,
        "limits": {
            "file_bytes": limits.file_bytes,
            "total_bytes": limits.total_bytes,
            "entries": limits.entries,
            "depth": limits.depth,
        },
        "group": group,
    }


def mark_of_copy_ahead(known: Mapping[str, Any] | None, now: Mark, current: bool) -> Mark | None:
    """Return a read-only `Mark` for a client whose copy is newer than this node's outdated tree, or else None.

    After a restart, the daemon may lack writes that a client's copy already contains. That copy stays unchanged and
    read-only until the daemon has received those writes from the other members.
    """
    if current or known is None or known.get("history") == now["history"]:
        return None
    revision, history, digest = known.get("revision"), known.get("history"), known.get("digest")
    if not (isinstance(revision, int) and isinstance(history, str) and isinstance(digest, str)):
        return None
    if revision <= now["revision"]:
        return None
    reason = now["reason"] or "this node is catching up"
    return {**now, "revision": revision, "history": history, "digest": digest, "writable": False, "reason": reason}


def step(state: TreeState, known: Mapping[str, Any] | None, now: Mark) -> Step:
    """Return the changes that bring a client's copy up to date with the tree.

    known: the last `Mark` (revision and state) that the client received; None if the client has no copy.
    now:   the current tree's `Mark`.
    """
    same = known is not None and known.get("history") == now["history"]
    if known is not None and (known.get("revision"), known.get("digest")) == (now["revision"], now["digest"]):
        same = True  # after a restart, the history differs, but the tree may be the same
    revision = known.get("revision") if known is not None and same else None
    return since(state, revision) if isinstance(revision, int) else whole(state)
