"""Builds the tree of a restored cluster from the backup's files, without the original cluster's credentials.

The original cluster may still be running. The restored one therefore gets none of its keys, and the restored guests are
held, which blocks them from starting.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from dataclasses import replace

from cfs.limits import Limits
from cfs.tree.digest import make_entry
from cfs.tree.entries import DIRECTORY, FILE, Entry, StateImage
from cfs.tree.guests import parse_guest_path
from cfs.tree.tree import Tree
from clusterd.admin.backup.archive import ArbiterAccount, Backup
from clusterd.client import Failed
from clusterd.config import held_guests
from clusterd.jobs import ssh_keys
from clusterd.paths import (
    AUTHORITY,
    AUTHORITY_KEY,
    AUTHORIZED_KEYS,
    CONFIGURATION,
    HA_FOLDER,
    HELD_GUESTS,
    JOIN_TOKENS,
    JOINING_FOLDER,
    LEASES,
    LEAVING_FOLDER,
    LOCKS,
    OLD_JOIN_FAILURES,
    RENAMING,
    SESSION_SALT,
    certificate_path,
    hold_path,
    is_planned_work,
    key_path,
    node_of,
)
from quorum.device import credentials
from quorum.device.credentials import DeviceCredentials
from transport.errors import BadArgument

_OUTDATED = (LOCKS, LEASES, JOIN_TOKENS, OLD_JOIN_FAILURES, JOINING_FOLDER, LEAVING_FOLDER)
"""Locks, tokens and records of nodes that were joining or leaving. They concern processes that no longer exist."""
_PROXMOX_TICKET_KEYS = ("priv/authkey.key", "authkey.pub", "authkey.pub.old")


def is_key(path: str) -> bool:
    """Return True if the file is a key that the arbiter, browsers or Proxmox VE use to identify a cluster or node."""
    node = node_of(path)
    own = certificate_path(node), key_path(node)
    return path in (
        *own,
        AUTHORITY,
        AUTHORITY_KEY,
        credentials.PATH,
        SESSION_SALT,
        *_PROXMOX_TICKET_KEYS,
    )


def without_keys(backup: Backup) -> Backup:
    """Return the backup without the original cluster's keys, join tokens and locks, which a restore does not use."""
    outdated = tuple(f"{path}/" for path in (*_OUTDATED, RENAMING))
    files = {path: one for path, one in backup.files.items() if not (is_key(path) or f"{path}/".startswith(outdated))}
    return replace(backup, files=files, arbiter=arbiter_account(backup))


def find_guests(paths: Iterable[str]) -> list[int]:
    """Return the numbers of the guests whose configuration files are among these paths."""
    return sorted({guest.number for path in paths if (guest := parse_guest_path(path))})


def arbiter_account(backup: Backup) -> ArbiterAccount | None:
    """Return the certificate that the backed-up cluster used with its arbiter; None if it is missing or damaged."""
    with suppress(KeyError, ValueError):
        found = DeviceCredentials.decode(backup.files[credentials.PATH].data)
        return ArbiterAccount(found.certificate, not found.nodes)
    return backup.arbiter


def _without_root_keys(backup: Backup) -> bytes:
    """Return the authorized SSH keys, except those that would give the old nodes root access after the restore."""
    nodes, path = set(filter(None, map(node_of, backup.files))), AUTHORIZED_KEYS
    return ssh_keys.remove_keys({path: backup.files[path].data}, nodes)[path]


def build_tree(backup: Backup) -> StateImage:
    """Build the restored cluster's tree. Raises Failed if the backup's files do not form a valid tree."""
    entries: dict[str, Entry] = {}
    for path, file in without_keys(backup).files.items():
        if path.partition("/")[0] != CONFIGURATION and not is_planned_work(path):
            kind = DIRECTORY if file.directory else FILE
            content = _without_root_keys(backup) if path == AUTHORIZED_KEYS else file.data
            entries[path] = make_entry(
                path, kind, content, revision=file.revision, created=file.inode, mtime=file.mtime, writer=file.writer
            )
    added: dict[str, bytes | None] = {}
    if guests := find_guests(entries):
        added |= dict.fromkeys({HA_FOLDER, HELD_GUESTS} - entries.keys())
        added |= dict.fromkeys(map(hold_path, guests), held_guests.TEXT)
    if original := arbiter_account(backup):
        added[credentials.FORMER_PATH] = original.certificate[: credentials.MAX_BYTES]
    revision, mtime = backup.revision, int(backup.time * 1e9)
    try:
        for path, data in sorted(added.items()):
            revision += 1
            kind = DIRECTORY if data is None else FILE
            entries[path] = make_entry(
                path, kind, data or b"", revision=revision, created=revision, mtime=mtime, writer=0
            )
        Tree(revision, entries.values())
        if len({entry.created for entry in entries.values()}) < len(entries):
            raise ValueError("two files have the same inode")
        limits = Limits(**backup.limits)
        limits.check()
    except (BadArgument, ValueError, TypeError) as error:
        raise Failed(f"the backup is damaged: {error}", "nothing was changed; use another backup") from None
    return StateImage(1, revision, limits, entries)
