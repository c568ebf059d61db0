"""Creates an encrypted backup of the running cluster, as a file or as bytes."""

from __future__ import annotations

import os
import re
import stat
import time
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple, TypedDict

from clusterd.admin.backup import archive, encryption, restored_tree, saving, signing
from clusterd.client import Client, Conflict, NoQuorum, UsageError
from clusterd.config.defaults import CONFIG_FILE
from clusterd.host import disk_probe
from clusterd.host.pinning import pin
from clusterd.paths import CONFIGURATION

KEYS = str(Path(CONFIG_FILE).with_name("backup-keys"))
"""The public keys for which backups are encrypted by default, one per line."""
_MAX_KEYS = 1 << 20  # bytes


class Protection(NamedTuple):
    """The user's choice of how to encrypt a backup. By default, the file `backup-keys` is used if it exists.

    keys, keys_file: public keys as text, and a file with more of them.
    by_passphrase:   True if the user explicitly chose a passphrase.
    read_passphrase: returns the passphrase. It is called only if there are no keys.
    """

    keys: Sequence[str]
    keys_file: str | None
    by_passphrase: bool
    read_passphrase: Callable[[], str]


class BackupInfo(TypedDict):
    """The protection of a new backup. keys: the number of public keys. signer: a fingerprint, or None if unsigned."""

    keys: int
    warnings: list[str]
    signer: str | None


class BackupFile(BackupInfo):
    """A backup on disk. files: the number of entries in it. size: in bytes. removed: the older backups deleted."""

    file: str
    cluster: str
    revision: int
    files: int
    size: int
    removed: list[str]


class _BackupInputs(NamedTuple):
    content: archive.Backup
    keys: list[Any]
    passphrase: str
    signing_key: bytes
    warnings: list[str]


def write_backup(client: Client, target: Path, protection: Protection, keep: int | None = None) -> BackupFile:
    """Write a backup to a file, and verify it.

    target: the path of a new file, or a directory in which to create a file named after the cluster and the date.
    keep:   the number of backups to keep in the directory; None for all.

    Raises Conflict if the file already exists.
    Raises Denied if the user may not back up the cluster.
    Raises UsageError if the public keys or the passphrase are invalid.
    """
    for path in (target, target.absolute().parent):  # even looking at the target may hang, so both meanings are tried
        disk_probe.require_response(path)
    if keep is not None:
        target.mkdir(mode=0o700, parents=True, exist_ok=True)
    is_folder = target.is_dir()
    if not is_folder:
        _check_new(target)
    content, keys, passphrase, signing_key, warnings = _collect_inputs(client, protection)
    prefix = content.cluster.replace("/", "_")  # the daemon's user must not choose where root writes
    if is_folder:
        target /= f"{prefix}-{time.strftime('%Y%m%dT%H%M%SZ', time.gmtime(content.time))}.age"
    _check_new(target)
    size = saving.save_backup(target, content, keys, passphrase, signing_key)
    return {
        "file": str(target),
        "cluster": content.cluster,
        "revision": content.revision,
        "files": len(content.files),
        "size": size,
        "keys": len(keys),
        "removed": _delete_old(target, prefix, keep) if keep and not warnings else [],  # it may lack changes
        "warnings": warnings,
        "signer": content.signer or None,
    }


def export_backup(client: Client, protection: Protection) -> tuple[bytes, BackupInfo]:
    """Return an encrypted backup, and how it is protected."""
    content, keys, passphrase, signing_key, warnings = _collect_inputs(client, protection)
    data = encryption.encrypt(archive.pack(content, signing_key), keys, passphrase)
    return data, {"keys": len(keys), "warnings": warnings, "signer": content.signer or None}


def _collect_inputs(client: Client, protection: Protection) -> _BackupInputs:
    client.connect().check_change({})
    keys = _public_keys(protection)
    passphrase = "" if keys else protection.read_passphrase()
    if not keys and not passphrase:
        raise UsageError("the passphrase is empty: a backup contains secrets and is always encrypted")
    warnings = _find_missing_writes(client)
    content = restored_tree.without_keys(archive.read_cluster(client, time.time()))
    signing_key = signing.read_key(client)
    content = replace(content, signer=signing.fingerprint(signing_key))
    return _BackupInputs(content, keys, passphrase, signing_key, warnings)


def _check_new(target: Path) -> None:
    if os.path.lexists(target):
        raise Conflict(f"{target} already exists", "choose a new file, or a directory for dated files")


def _public_keys(protection: Protection) -> list[Any]:
    """Return the public keys to encrypt for, or an empty list to use a passphrase."""
    keys = encryption.read_public_keys(protection.keys, "--key", "value") if protection.keys else []
    file = protection.keys_file
    if protection.by_passphrase:
        if keys or file:
            raise UsageError("a backup is encrypted either for keys or with a passphrase", "clusterctl backup --help")
        return []
    if file is None and not keys and os.path.exists(KEYS):  # noqa: PTH110  # Path.exists raises PermissionError
        file = KEYS
    if file is not None:
        try:
            keys += encryption.read_public_keys(_read_keys(file).splitlines(), file)
        except UnicodeDecodeError:
            raise UsageError(f"{file}: not a text file") from None
    return keys


def _read_keys(file: str) -> str:
    """Return the text of a file of public keys.

    The default file, `backup-keys`, must be a regular file. Otherwise, the daemon's user could make this command read
    a device by replacing the file with a link.
    """
    if file != KEYS:
        return Path(file).read_text()
    with pin(file, follow=True) as pinned:
        found = pinned.stat()
        if not stat.S_ISREG(found.st_mode) or found.st_size > _MAX_KEYS:
            raise UsageError(f"{file}: not a regular file of at most 1 MiB", f"check it with ls -l {file}")
        with pinned.open() as opened:
            return opened.read(found.st_size)


def _find_missing_writes(client: Client) -> list[str]:
    """Wait until this node has all writes that any node has acknowledged. Return a warning if that is impossible."""
    try:
        client.files([CONFIGURATION], linearizable=True)
    except NoQuorum as error:
        return [f"the backup may lack the latest changes: {error.message}"]
    return []


def _delete_old(made: Path, cluster: str, keep: int) -> list[str]:
    """Delete all but the newest `keep` backups of this cluster. Return the names of the deleted files.

    made: the new backup. It is always kept, even if a wrong clock gave older backups later dates.
    """
    dated = re.compile(rf"{re.escape(cluster)}-\d{{8}}T\d{{6}}Z\.age")
    others = sorted(path for path in made.parent.iterdir() if path != made and dated.fullmatch(path.name))
    old = others[: len(others) + 1 - keep] if len(others) >= keep else []
    for path in old:
        path.unlink()
    return [path.name for path in old]
