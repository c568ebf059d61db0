"""`backup`: writes an encrypted backup of the cluster."""

from __future__ import annotations

import os
import re
import stat
import sys
import time
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from clusterd.cli.context import CommandContext
from clusterd.cli.output import print_error, printable
from clusterd.cli.steps import prompt_new_secret, read_secret
from clusterd.client import Conflict, NoQuorum, UsageError
from clusterd.config.defaults import CONFIG_FILE
from clusterd.text import plural

if TYPE_CHECKING:
    from clusterd.client import Client

KEYS = os.path.join(os.path.dirname(CONFIG_FILE), "backup-keys")
"""The public keys for which backups are encrypted by default, one per line."""
_MAX_KEYS = 1 << 20  # bytes

_INSTEAD = "clusterctl backup BACKUP --passphrase-file"
_UNSIGNED = "not signed, because the certificate authority is missing or must be replaced; run `clusterctl updatecerts`"


def backup(context: CommandContext) -> int:
    from clusterd.admin.backup import archive, encryption, restored_tree, saving, signing
    from clusterd.host import disk_probe

    target = Path(context["FILE"])
    if context["FILE"] != "-":  # even looking at the target may hang, so both of its meanings are tried
        disk_probe.require_response(target)
        disk_probe.require_response(target.absolute().parent)
    if context["keep"] is not None:
        target.mkdir(mode=0o700, parents=True, exist_ok=True)
    folder = target if target.is_dir() else None
    if context["keep"] is not None and folder is None:
        raise UsageError("--keep requires a directory", "clusterctl backup --help")
    _check_new(target, folder)
    with context.client() as client:
        client.connect().check_change({})
        keys = _public_keys(context)
        passphrase = "" if keys else _passphrase(context)
        warnings = _find_missing_writes(client)
        content = restored_tree.without_keys(archive.read_cluster(client, time.time()))
        signing_key = signing.read_key(client)
    content = replace(content, signer=signing.fingerprint(signing_key))
    signed = f"signed by {content.signer}" if signing_key else _UNSIGNED
    for warning in warnings:
        print_error(warning)
    if context["FILE"] == "-":
        context.write(encryption.encrypt(archive.pack(content, signing_key), keys, passphrase))
        if keys:
            print_error(signed)
        return 0
    prefix = content.cluster.replace("/", "_")  # the daemon's user must not choose where root writes
    if folder is not None:
        stamp = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime(content.time))
        target = folder / f"{prefix}-{stamp}.age"
    _check_new(target, None)
    size = saving.save_backup(target, content, keys, passphrase, signing_key)
    keep = 0 if warnings else context["keep"]  # a backup that may lack changes displaces no other one
    removed = _delete_old(target, prefix, keep) if keep else []
    answer: dict[str, Any] = {
        "file": str(target),
        "cluster": content.cluster,
        "revision": content.revision,
        "files": len(content.files),
        "size": size,
        "keys": len(keys),
        "removed": removed,
        "warnings": warnings,
        "signer": content.signer or None,
    }
    lock = f"for {plural(len(keys), 'public key')}" if keys else "with the passphrase"
    text = f"cluster {content.cluster} at revision {content.revision}, {size} bytes, encrypted {lock}, checked"
    note = "; note this fingerprint for a restore on a new host" if signing_key else ""
    context.print_answer(answer, lambda: printable(f"{target}: {text}") + (f"\n{signed}{note}" if keys else ""))
    return 0


def _check_new(target: Path, folder: Path | None) -> None:
    if folder is None and str(target) != "-" and os.path.lexists(target):
        raise Conflict(f"{target} exists already", "choose a new file, or a directory for dated files")
    if str(target) == "-" and sys.stdout is not None and sys.stdout.isatty():
        raise UsageError("a backup cannot be written to a terminal", "clusterctl backup FILE")


def _public_keys(context: CommandContext) -> list[Any]:
    """Return the public keys to encrypt for, or an empty list to use a passphrase."""
    from clusterd.admin.backup.encryption import read_public_keys

    keys = read_public_keys(context["key"], "--key", "value") if context["key"] else []
    file = context["keys"]
    if context["passphrase-file"]:
        if keys or file:
            raise UsageError("a backup is encrypted either for keys or with a passphrase", "clusterctl backup --help")
        return []
    if file is None and not keys and os.path.exists(KEYS):
        file = KEYS
    if file is not None:
        try:
            keys += read_public_keys(_read_keys(file).splitlines(), file)
        except UnicodeDecodeError:
            raise UsageError(f"{file}: not a text file") from None
    return keys


def _read_keys(file: str) -> str:
    """Read a file of keys. The daemon's user can make KEYS a link to a device, which must not even be opened."""
    if file != KEYS:
        return Path(file).read_text()
    descriptor = os.open(file, os.O_PATH | os.O_CLOEXEC)
    try:
        found = os.fstat(descriptor)
        if not stat.S_ISREG(found.st_mode) or found.st_size > _MAX_KEYS:
            raise UsageError(f"{file}: not a regular file of at most 1 MiB", f"check it with ls -l {file}")
        with Path(f"/proc/self/fd/{descriptor}").open() as opened:
            return opened.read(found.st_size)
    except OSError as error:
        raise OSError(error.errno, error.strerror, file) from None
    finally:
        os.close(descriptor)


def _passphrase(context: CommandContext) -> str:
    file = context["passphrase-file"]
    found = read_secret(file) if file else prompt_new_secret("New passphrase for the backup", _INSTEAD)
    if not found:
        raise UsageError("the passphrase is empty: a backup contains secrets and is always encrypted")
    return found


def _find_missing_writes(client: Client) -> list[str]:
    """Wait until this node has all writes that any node has acknowledged. Return a warning if that is impossible."""
    try:
        client.files(["corosync.conf"], linearizable=True)
    except NoQuorum as error:
        return [f"the backup may lack the latest changes: {error.message}"]
    return []


def _delete_old(made: Path, cluster: str, keep: int) -> list[str]:
    """Delete all but the newest backups of this cluster. Return the names of the deleted ones.

    made: the new backup. It stays even if the clock was wrong before and others have later dates.
    """
    dated = re.compile(rf"{re.escape(cluster)}-\d{{8}}T\d{{6}}Z\.age")
    others = sorted(path for path in made.parent.iterdir() if path != made and dated.fullmatch(path.name))
    old = others[: len(others) + 1 - keep] if len(others) >= keep else []
    for path in old:
        path.unlink()
    return [path.name for path in old]
