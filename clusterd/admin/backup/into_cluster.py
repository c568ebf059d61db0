"""Restores files from a backup into the running cluster, in two steps: `plan_restore`, then `restore_files`."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple, TypedDict

from cfs.log.dropped_tail import DiscardedEntry
from clusterd.admin.backup import restored_tree
from clusterd.admin.backup.access import Revived
from clusterd.admin.backup.archive import Backup
from clusterd.admin.backup.origin import Origin, Verification
from clusterd.admin.files.restore import Restoration, RestoredEntry, exclusion_reason, find_revived
from clusterd.client import Client, Conflict, NotFound
from clusterd.config import held_guests
from clusterd.control.responses.files import Entry
from clusterd.jobs.comparing import compare, current_entries
from clusterd.paths import HELD_GUESTS, hold_path


class PlannedEntry(TypedDict):
    """An entry to restore. present: its state in the tree, `missing` or `other`."""

    path: str
    present: str


class SkippedEntry(TypedDict):
    """An entry that differs from the tree, and the reason why it is not restored."""

    path: str
    message: str


class RestoredFiles(Verification):
    """The result of a restore into the running cluster. entries: empty until the files are written."""

    cluster: str
    revision: int
    plan: list[PlannedEntry]
    entries: list[RestoredEntry]
    held_guests: list[int]
    revived: list[Revived]
    skipped: list[SkippedEntry]


class RestorePlan(NamedTuple):
    """The files that a restore would write.

    result:  the result of a dry run.
    total:   the number of entries that were compared.
    changed: the backup's entries that differ from the tree and may be restored.
    named:   the paths that the user specified.
    current: the tree at the time of the comparison. A restore never overwrites changes made after that time.
    """

    result: RestoredFiles
    total: int
    changed: list[DiscardedEntry]
    named: list[str]
    current: dict[str, Entry]


def plan_restore(
    client: Client, backup: Backup, origin: Origin, paths: Sequence[str], *, other_cluster: bool
) -> RestorePlan:
    """Compare a backup with the tree, and return the plan for restoring it.

    paths:         the files and directories to restore; empty for all.
    other_cluster: if True, accept a backup of another cluster.

    Raises Conflict if the backup is from another cluster and `other_cluster` is False.
    Raises Denied if the user may not change the cluster.
    Raises NotFound if the backup lacks one of the paths.
    """
    cluster = client.connect().cluster
    if backup.cluster != cluster and not other_cluster:
        text = f"the backup is from the cluster {backup.cluster}, but this is {cluster}"
        raise Conflict(text, "nothing was changed; to restore its files anyway, add --other-cluster")
    client.connect().check_change({})
    paths, entries = ["/".join(filter(None, path.split("/"))) for path in paths], backup.entries()
    for path in paths:
        if path not in entries:
            raise NotFound(f"{path} is not in the backup", "nothing was changed")
    chosen = [
        entry
        for path, entry in entries.items()
        if not paths or any(path == wanted or path.startswith(f"{wanted}/") for wanted in paths)
    ]
    current = current_entries(client)
    compared = {entry.path: compare(client, entry, current.get(entry.path)) for entry in chosen}
    skipped = {path: reason for path in compared if (reason := exclusion_reason(path, paths))}
    plan = {path: now for path, now in compared.items() if now != "same" and path not in skipped}
    held = restored_tree.find_guests(path for path, now in plan.items() if now == "missing")
    held = sorted({*held} - {*restored_tree.find_guests(current)})
    changed = [entry for entry in chosen if entry.path in plan]
    result: RestoredFiles = {
        "cluster": cluster,
        "revision": backup.revision,
        "plan": [{"path": path, "present": now} for path, now in plan.items()],
        "entries": [],
        "held_guests": held,
        "revived": find_revived(changed),
        **origin.to_json(),
        "skipped": [{"path": path, "message": why} for path, why in skipped.items() if compared[path] != "same"],
    }
    return RestorePlan(result, len(chosen), changed, paths, current)


def restore_files(client: Client, plan: RestorePlan) -> Restoration:
    """Write the files in the restore plan to the tree.

    Guests that the restore recreates are first blocked from starting, because they may be running elsewhere.
    """
    if plan.result["held_guests"]:
        client.mkdir(HELD_GUESTS, parents=True)
    for vmid in plan.result["held_guests"]:
        client.put(hold_path(vmid), held_guests.TEXT)
    done = Restoration(plan.changed, plan.named, overwrite=True)
    done.run(client, plan.current)
    return done
