"""Writes a backup to a file, then reads it back to check that it can be restored."""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from clusterd.admin.backup import archive, encryption, new_host, restored_tree
from clusterd.admin.backup.archive import Backup
from clusterd.client import ClientError, Failed
from transport.io.files import sync_directory, write_durably


def save_backup(target: Path, backup: Backup, keys: Sequence[Any], passphrase: str, signing_key: bytes) -> int:
    """Write an encrypted backup with mode 0600, and return its size in bytes.

    The file is renamed to `target` only after it has been read back, decrypted and unpacked.

    Raises OSError if the file cannot be written or read, and Failed if the verification fails.
    """
    data, decrypt = encryption.encrypt_for_check(archive.pack(backup, signing_key), keys, passphrase)
    unchecked = target.with_name(f"{target.name}.unchecked")
    try:
        write_durably(unchecked, data)
        stored = _read_from_disk(unchecked)
        if stored != data:
            raise Failed("the data read back from the disk differs from what was written")
        found = archive.unpack(decrypt(stored))
        if found != backup:
            raise Failed("its content differs from the cluster's files")
        new_host.old_nodes(found)
        restored_tree.build_tree(found)
        unchecked.replace(target)
        sync_directory(target.parent)  # before older backups are deleted
    except ClientError as error:
        text = f"{target}: the new backup is unusable, and was deleted: {error.message}"
        raise Failed(text, "older backups were kept; check that disk, or back up to another one") from None
    except OSError as error:  # it names a temporary file, or none
        raise OSError(error.errno, error.strerror, str(target)) from None
    finally:
        for left in (unchecked, unchecked.with_name(f"{unchecked.name}.new")):
            if os.path.lexists(left):
                left.unlink()
    return len(data)


def _read_from_disk(path: Path) -> bytes:
    """Return a synced file's content from the disk, not from the kernel's cache."""
    with path.open("rb") as file:
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        return file.read()
