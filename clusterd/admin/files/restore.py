"""Restores earlier versions of files: quarantined ones, those in the history of the tree, and those in a backup.

Files are restored one by one with ordinary writes. A file is not restored if the entry at its path has changed since
the comparison.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, TypedDict

from clusterd.admin.backup import access
from clusterd.client import ClientError, Conflict, Denied, NoDaemon, NoQuorum, NotFound, OutcomeUnknown
from clusterd.jobs.comparing import compare, current_entries
from clusterd.paths import CONFIGURATION, HELD_GUESTS, LEASES, LOCKS, is_planned_work

if TYPE_CHECKING:
    from cfs.log.dropped_tail import DiscardedEntry
    from clusterd.client import Client
    from clusterd.control.responses.files import Entry

RESULTS = {
    "restored": "restored",
    "same": "already in /etc/pve",
    "other": "kept the current version (to replace it, add --overwrite)",
    "incomplete": "cannot be restored: its content is incomplete",
    "refused": "refused",
    "left_out": "skipped",
}
"""Result of restoring an entry, as in `--json` -> the text shown to the user."""


class RestoredEntry(TypedDict):
    """The result of restoring one entry: a key of RESULTS, its revision in the tree, and why it was not restored."""

    path: str
    result: str
    revision: int | None
    message: str | None


class RestoredQuarantine(TypedDict):
    """The result of restoring entries of the quarantined item `id`."""

    id: str
    entries: list[RestoredEntry]
    revived: list[access.Revived]


@dataclass(slots=True)
class Restoration:
    """The entries to restore, and the results so far.

    named:     the paths given on the command line. Naming a directory does not count as naming the files in it.
    overwrite: replace files that differ in the tree.
    """

    chosen: Sequence[DiscardedEntry]
    named: Sequence[str]
    overwrite: bool
    rows: list[RestoredEntry] = field(default_factory=list)

    def run(self, client: Client, current: Mapping[str, Entry]) -> None:
        """Restore the entries one by one.

        If one entry is refused, continue with the next. If the tree cannot be written to at all, stop.

        current: the tree's current entries. It must cover at least the paths to restore.
        """

        stopped = None
        for kept in self.chosen:
            if kept.type == "removed" and kept.path not in self.named:
                continue
            row: RestoredEntry = {"path": kept.path, "result": "left_out", "revision": None, "message": None}
            reason = exclusion_reason(kept.path, self.named)
            if kept.type == "removed":
                reason = "the quarantined change is a removal"
            try:
                if reason and _is_unchanged(client, kept, entry := current.get(kept.path)):
                    row["result"], row["revision"] = "same", entry["revision"] if entry else None
                elif reason:
                    row["message"] = reason
                else:
                    row["result"], row["revision"] = self._restore(client, kept, current.get(kept.path))
            except (NoQuorum, NoDaemon, OutcomeUnknown) as error:
                stopped = error
                break
            except ClientError as error:
                row |= {"result": "refused", "message": error.message}
            self.rows.append(row)
        if stopped is not None:
            restored = sum(row["result"] == "restored" for row in self.rows)
            text = f"{restored} of {len(self.chosen)} entries were restored; to continue, run the command again"
            stopped.message += f" ({text})"
            raise stopped

    @property
    def status(self) -> int:
        """The command's exit status.

        1: an entry was refused or incomplete, or an explicitly named entry was skipped.
        6: none of the above, but an existing file with different contents was not overwritten.
        0: in all other cases.
        """
        results = {row["result"] for row in self.rows if row["result"] != "left_out" or row["path"] in self.named}
        return 1 if results & {"refused", "incomplete", "left_out"} else 6 if "other" in results else 0

    @property
    def revived(self) -> list[access.Revived]:
        """The users and API tokens that were restored."""
        restored = {row["path"] for row in self.rows if row["result"] == "restored"}
        return find_revived(kept for kept in self.chosen if kept.path in restored)

    def _restore(
        self, client: Client, kept: DiscardedEntry, entry: Entry | None, again: bool = True
    ) -> tuple[str, int | None]:
        """Restore one entry. Return the result (a key of RESULTS) and the entry's revision in the tree."""
        now = compare(client, kept, entry)
        if now == "same":
            return now, entry["revision"] if entry else None
        if kept.type == "file" and kept.data is None:
            return "incomplete", None
        if now == "other" and (kept.type == "dir" or not self.overwrite or (entry and entry["type"] == "dir")):
            return now, entry["revision"] if entry else None
        try:
            if kept.type == "dir":
                return "restored", client.mkdir(kept.path, parents=True)["revision"]
            revision = entry["revision"] if entry else 0
            return "restored", client.cas(kept.path, bytes(kept.data or b""), revision)["revision"]
        except NotFound:  # its parent directory is missing
            parent = kept.path.rpartition("/")[0]
            if not again or not parent:
                raise
            client.mkdir(parent, parents=True)
            return self._restore(client, kept, entry, again=False)
        except Conflict as conflict:  # changed since the tree was listed
            return "other", conflict.current_revision

    def lines(self) -> Iterable[str]:
        """Yield a line for each restored or skipped entry, and the number of entries that were already in /etc/pve."""
        if not self.rows:
            yield "nothing to restore"
        same = sum(row["result"] == "same" for row in self.rows)
        for row in self.rows:
            if row["result"] != "same":
                why = f": {row['message']}" if row["message"] else ""
                text = RESULTS[row["result"]]
                if row["result"] == "other" and self.overwrite:
                    text = "kept the current version, which is of another type or was changed just now"
                yield f"{row['path']}  {text}{why}"
        if same:
            yield f"{same} of {len(self.rows)} {'was' if same == 1 else 'were'} already in /etc/pve"
        yield from (f"revived: {access.describe(one)}" for one in self.revived)


def restore_quarantined(
    client: Client, ident: str, chosen: Sequence[DiscardedEntry], named: Sequence[str], *, overwrite: bool
) -> tuple[RestoredQuarantine, Restoration]:
    """Restore entries of the quarantined item `ident`. Return the result, and a Restoration with the details."""
    done = Restoration(chosen, named, overwrite)
    done.run(client, current_entries(client))
    return {"id": ident, "entries": done.rows, "revived": done.revived}, done


def find_revived(entries: Iterable[DiscardedEntry]) -> list[access.Revived]:
    """Return the users and API tokens among these entries."""
    return access.find_revived({kept.path: bytes(kept.data or b"") for kept in entries if kept.type == "file"})


def _is_unchanged(client: Client, kept: DiscardedEntry, entry: Entry | None) -> bool:
    """Return True if the tree's entry matches the saved version `kept`. Return False if reading it is denied."""
    try:
        return kept.type != "removed" and compare(client, kept, entry) == "same"
    except Denied:
        return False


def exclusion_reason(path: str, named: Iterable[str]) -> str:
    """Return the reason why a file must not be restored, or "" if it may be.

    Locks and records of planned work are never restored. corosync.conf and any file that can grant access are restored
    only if listed in `named`.
    """
    if path in (CONFIGURATION, f"{CONFIGURATION}.new") and path not in named:
        return "it would change the cluster's configuration; to restore it, name its path in the command"
    if path.startswith((f"{LOCKS}/", f"{LEASES}/", f"{HELD_GUESTS}/")) or path == LEASES:
        return "an old lock"
    if is_planned_work(path):
        return "a record of earlier maintenance or sleep"
    if path not in named and not access.is_ordinary(path):
        return "it could bring back a revoked secret or permission; to restore it, name its path in the command"
    return ""
