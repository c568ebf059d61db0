"""Keeps new temporary files on this node briefly, so that writing a file and renaming it takes only one durable step.

Such a file is called a *draft* (temporary_names.py). The mount's copy of the tree shows it like any other file, but
changes to it are applied locally instead of in the store. Renaming a draft sends one transaction, which creates the
file and renames it. A draft that is synced, grows large or is not renamed soon is *saved*: it becomes an ordinary file
in the store. For the guarantees, see docs/reference/cluster-file-system.md, "Temporary files".

Invariants between calls:
    a draft never replaces a store entry with the same name; it only hides that entry on this node
    a draft does not change while a request to store it is in flight
    a call that has waited for a draft never acts on another file with the same name
"""

from __future__ import annotations

import errno
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial
from os import strerror
from typing import Protocol

from cfs.limits import FILES_LEVEL, KIB
from cfs.tree.leases import is_lease_path
from cfs.tree.locks import LOCK_DIRECTORY
from clusterd.mount.events import Failure, LogLine, Output, Timer
from clusterd.mount.handles import Handles, Result, Then
from clusterd.mount.lost_drafts import LostDrafts
from clusterd.mount.mirror import File, Mirror
from clusterd.mount.nodes import Nodes
from clusterd.mount.write_buffers import Part
from clusterd.paths import CONFIGURATION

SAVE_INTERVAL = 0.1
"""Seconds between two checks. A draft is saved at the second check after its creation."""
MAX_BYTES = 128 * KIB
"""The maximum size of a draft. It must fit into one transaction."""
MAX_DRAFTS = 64

_FIRST_NUMBER = 3 << 61  # inode numbers and revisions of drafts, beyond those of the store and of pending files
_PASSING = (errno.EROFS, errno.EAGAIN, errno.ENOSPC, errno.EFBIG)  # refusals after which saving is tried again

Changed = Callable[[Result], None]


class Host(Protocol):
    """The parts of the file system that drafts use (see `Core` in context.py)."""

    mirror: Mirror
    nodes: Nodes
    handles: Handles
    out: deque[Output]
    clock: Callable[[], int]
    show: Callable[[str, Callable[[], None]], None]

    def request(self, parts: list[Part], then: Changed) -> None: ...


@dataclass(slots=True, eq=False)
class Draft:
    """The state of a temporary file that exists only on this node. Its content is kept in the Mirror.

    due:      True if the next periodic check will save the file.
    reported: True if a failure to save the file has been logged.
    waiting:  the calls to resume once the store has answered; None if no request is in flight.
    end:      None while the file is still a draft. After that, the error number if the file was lost, otherwise 0.
    gone:     True once the file has been renamed or removed.
    """

    path: str
    due: bool = False
    reported: bool = False
    waiting: list[Callable[[], None]] | None = None
    end: int | None = None
    gone: bool = False


class Drafts:
    """Tracks the temporary files that exist only on this node (drafts). All changes go through the `change` method.

    lost: the paths of the drafts that were lost.
    """

    def __init__(self, host: Host) -> None:
        self._host = host
        self._mirror = host.mirror
        self._drafts: dict[str, Draft] = {}
        self.lost = LostDrafts()
        self._last = _FIRST_NUMBER
        self._timer_running = False

    def paths(self) -> list[str]:
        return list(self._drafts)

    def create(self, path: str) -> bool:
        """Create an empty draft. Return False if the file must be created in the store instead."""
        mark = self._mirror.mark
        if mark is None or mark["level"] < FILES_LEVEL or len(self._drafts) >= MAX_DRAFTS or not self._has_room(0):
            return False
        if path.startswith(f"{LOCK_DIRECTORY}/") or is_lease_path(path):
            return False
        self._last += 1
        self.lost.discard(path)
        self._drafts[path] = Draft(path)
        self._mirror.put_draft(File(path, False, self._last, self._last, self._host.clock(), mark["node_id"], b""))
        self.start_timer()
        return True

    def _has_room(self, size: int) -> bool:
        """Return True if the store has room for a file of this size, even if all drafts grow to MAX_BYTES.

        When the store is nearly full, files are not kept as drafts. That way, `open` and `close` can report ENOSPC.
        """
        mirror, count = self._mirror, len(self._drafts)
        assert mirror.mark is not None
        limits = mirror.mark["limits"]
        fits = size <= min(MAX_BYTES, limits["file_bytes"]) and len(mirror.files) + count < limits["entries"]
        return fits and bool(mirror.size + count * MAX_BYTES <= limits["total_bytes"])

    # --- changes -------------------------------------------------------------------------------------------------

    def change(self, part: Part, then: Changed) -> None:
        """Apply a change locally if it affects a draft. Otherwise, send it to the store.

        Any drafts that the change depends on are saved first.
        """
        path, to = part["path"], part.get("to")
        draft = self._drafts.get(path)
        again = partial(self._resume, draft, part, then)
        if to is not None and path in self.lost:
            then(Failure(errno.EIO))
        elif draft is not None and draft.waiting is not None:
            draft.waiting.append(again)
        elif not self._is_current(part, draft):
            file = self._mirror.find(path)
            then(Failure(errno.ESTALE, file.revision if file is not None else 0))
        elif (first := self._find_obstacle(path, to)) is not None:
            self._save(first, lambda problem: then(Failure(problem)) if problem else again())
        elif draft is None:
            self._host.request([part], partial(self._on_changed, part, then))
        elif to is not None and to != CONFIGURATION:
            self._rename(draft, part, then, path in self._mirror.files)
        elif not self._apply(draft, part, then):
            self._save(draft, lambda problem: then(Failure(problem)) if problem else again())

    def _resume(self, draft: Draft | None, part: Part, then: Changed) -> None:
        """Resume a change that had to wait for a draft (a temporary file that exists only on this node).

        The change fails with EIO if the draft has since been lost, and with ENOENT if it has been renamed or removed.
        After ENOENT, handles.py looks up an open file's new path and retries the commit.
        """
        if draft is not None and (draft.end or draft.gone):
            then(Failure(errno.EIO if draft.end else errno.ENOENT))
        else:
            self.change(part, then)

    def _on_changed(self, part: Part, then: Changed, result: Result) -> None:
        if not isinstance(result, Failure):
            self.lost.on_changed(part)
        then(result)

    def _is_current(self, part: Part, draft: Draft | None) -> bool:
        """Return False if a change expects a draft revision that is outdated, or whose draft no longer exists."""
        revision = part.get("revision")
        if revision is None:
            return True
        return bool(revision < _FIRST_NUMBER if draft is None else revision == self._file(draft).revision)

    def _find_obstacle(self, path: str, to: str | None) -> Draft | None:
        """Return a draft that must be saved before `path` is changed or renamed to `to`, or None.

        This applies to a draft at `to`, and to any draft inside a directory at `path` or `to`.
        """
        for at, draft in self._drafts.items():
            if at.startswith(f"{path}/") or (to is not None and (at == to or at.startswith(f"{to}/"))):
                return draft
        return None

    def _file(self, draft: Draft) -> File:
        return self._mirror.drafts[draft.path]

    def _apply(self, draft: Draft, part: Part, then: Changed) -> bool:
        """Apply a change to a local draft, following the store's rules (cfs/tree/apply.py).

        Return False if the change cannot be applied locally and must go to the store.
        """
        file, op = self._file(draft), part["op"]
        data = part.get("data", file.data)
        if op == "write":
            start = len(file.data) if part["offset"] is None else part["offset"]
            rest = b"" if part.get("truncate") else file.data[start + len(data) :]
            data = b"".join((file.data[:start].ljust(start, b"\0"), data, rest))
        if op == "rm":
            draft.gone = True
            self._end(draft, 0)
        elif op in ("put", "write", "touch") and self._has_room(len(data)):
            self._last += 1
            mtime = part.get("mtime") or self._host.clock()
            self._mirror.put_draft(replace(file, revision=self._last, mtime=mtime, data=data))
        else:
            return False
        self._host.show(draft.path, lambda: then(self._mirror.revision))
        return True

    def _rename(self, draft: Draft, part: Part, then: Changed, taken: bool) -> None:
        """Rename a draft: create it in the store and move it to its new path, in one transaction.

        taken: True if another node has created a file with the draft's name. The draft is then created under a
               different temporary name.
        """
        file = self._file(draft)
        above, slash, _ = file.path.rpartition("/")
        path = f"{above}{slash}.draft.{file.writer}.{file.inode:x}" if taken else file.path

        def answered(result: Result) -> None:
            if not isinstance(result, Failure):
                draft.gone = True
                self.lost.discard(part["to"])
                self._host.nodes.move_file(file.path, part["to"])
                self._on_stored(draft, part["to"], result - 1, partial(then, result))  # the rename has its own revision
            elif result.current is not None and not taken:
                self._rename(draft, part, then, True)
            elif result.errno == errno.ETIMEDOUT:
                self._lose(draft, result.errno, partial(then, result))
            else:
                self._continue(draft, partial(then, result if result.current is None else Failure(errno.EEXIST)))

        draft.waiting = draft.waiting or []
        self._store([_creation(file, path), {**part, "path": path, "mtime": file.mtime}], answered)

    def _store(self, parts: list[Part], then: Changed) -> None:
        """Send the transaction that creates a draft in the store, and pass the result to `then`.

        If the whole tree is replaced before the answer arrives, the outcome is reported as unknown (ETIMEDOUT). The
        returned revision serves as the file's inode number, which may belong to another file in the new tree. The
        exception is a new tree that has this number at the file's path, as after a restart of the daemon.
        """
        before = self._mirror.mark
        assert before is not None

        def answered(result: Result) -> None:
            assert self._mirror.mark is not None
            if isinstance(result, Failure):
                then(result)
                return
            same = self._mirror.mark["history"] == before["history"]
            found = self._mirror.path_of(result - len(parts) + 1) == parts[-1].get("to", parts[-1]["path"])
            then(result if (same or found) and result > before["revision"] else Failure(errno.ETIMEDOUT))

        self._host.request(parts, answered)

    # --- saving --------------------------------------------------------------------------------------------------

    def save(self, wanted: Callable[[File], bool], then: Then) -> None:
        """Save all drafts for which `wanted` returns True, concurrently.

        Once every attempt has finished, call `then` with the first error number, or 0.
        """
        drafts = [draft for draft in self._drafts.values() if wanted(self._file(draft))]
        problems: list[int] = []

        def saved(problem: int) -> None:
            problems.append(problem)
            if len(problems) > len(drafts):
                then(next(filter(None, problems), 0))

        for draft in drafts:
            self._save(draft, saved)
        saved(0)

    def _save(self, draft: Draft, then: Then) -> None:
        if draft.end is not None:
            then(draft.end)
        elif draft.waiting is not None:
            draft.waiting.append(partial(self._save, draft, then))
        elif draft.path in self._mirror.files:
            then(errno.EEXIST)
        else:
            draft.waiting = []
            self._store([_creation(self._file(draft), draft.path)], partial(self._on_saved, draft, then))

    def _on_saved(self, draft: Draft, then: Then, result: Result) -> None:
        if not isinstance(result, Failure):
            self._on_stored(draft, draft.path, result, partial(then, 0))
        elif result.current is not None:
            self._continue(draft, partial(then, errno.EEXIST))
        elif result.errno in _PASSING:
            self._continue(draft, partial(then, result.errno))
        else:
            self._lose(draft, result.errno, partial(then, result.errno))

    def _on_stored(self, draft: Draft, path: str, inode: int, then: Callable[[], None]) -> None:
        """Replace a draft with the file that the store has created from it. Open handles switch to the new file."""
        before = self._file(draft).inode
        self._end(draft, 0)
        self._host.nodes.renumber(path, before, inode)
        if self._mirror.revision >= inode:
            self._host.handles.renumber(before, inode)
            self._host.show(path, partial(self._continue, draft, then))
        else:  # the daemon is away: the node keeps the content, but further writes could not find the file
            self._host.handles.detach(before)
            self._continue(draft, then)

    def _lose(self, draft: Draft, problem: int, then: Callable[[], None]) -> None:
        """Discard a draft that could not be saved, and record the loss.

        Either the save failed permanently (the directory is gone), or its outcome is unknown.
        """
        reported = errno.ETIMEDOUT if problem == errno.ETIMEDOUT else errno.EIO
        self._host.handles.fail(self._file(draft).inode, reported)
        self.lost.add(draft.path, reported)
        self._end(draft, problem)
        why = "may be lost: the cluster did not respond" if problem == errno.ETIMEDOUT else f"lost: {strerror(problem)}"
        self._host.out.append(LogLine(f"{draft.path}: temporary file {why}"))
        self._host.show(draft.path, partial(self._continue, draft, then))

    def _end(self, draft: Draft, problem: int) -> None:
        draft.end = problem
        del self._drafts[draft.path]
        self._mirror.remove_draft(draft.path)

    def _continue(self, draft: Draft, then: Callable[[], None]) -> None:
        """Handle the end of a store request: call `then`, and resume the calls that were waiting for the draft."""
        waiting, draft.waiting = draft.waiting or [], None
        for call in (then, *waiting):
            call()

    def on_timer(self) -> None:
        """Save the drafts that were not renamed in time, and retry the saves that the store has refused."""
        self._timer_running = False
        for draft in list(self._drafts.values()):
            if draft.due and draft.waiting is None and self._is_worth_trying(draft):
                self._save(draft, partial(self._report, draft))
            draft.due = True
        self.start_timer()

    def _is_worth_trying(self, draft: Draft) -> bool:
        """Return False if saving the draft would fail again for lack of space.

        Such attempts are avoided because even a refused operation adds an entry to the store's log.
        """
        mirror = self._mirror
        assert mirror.mark is not None
        limits, size = mirror.mark["limits"], self._file(draft).size
        fits = size <= min(limits["file_bytes"], limits["total_bytes"] - mirror.size)
        return not draft.reported or (fits and len(mirror.files) < limits["entries"])

    def _report(self, draft: Draft, problem: int) -> None:
        if problem and draft.end is None and not draft.reported:
            draft.reported = True
            text = f"{draft.path}: temporary file exists only on this node until it can be saved"
            self._host.out.append(LogLine(f"{text}: {strerror(problem)}"))

    def start_timer(self) -> None:
        """Request the next periodic check, if there are drafts."""
        if self._drafts and not self._timer_running:
            self._timer_running = True
            self._host.out.append(Timer(SAVE_INTERVAL))


def _creation(file: File, path: str) -> Part:
    """Return the operation that creates a draft in the store. The operation fails if the path already exists."""
    return {"op": "put", "path": path, "data": file.data, "revision": 0, "mtime": file.mtime}
