"""Reads and creates a node's two secret files: the cluster key (authkey) and the node's identity.

A file is accepted only if nobody except its owner can read it. The cluster key is 128 to 4096 bytes long, like those
that corosync-keygen creates. The identity is a 32-byte X25519 private key. The nodelist contains the matching public
key as 64 hex digits.
"""

from __future__ import annotations

import os
import stat
from pathlib import Path

from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

from transport.errors import ClusterError

MIN_KEY, MAX_KEY, NEW_KEY = 128, 4096, 256
IDENTITY = 32


class KeyFileError(ClusterError):
    """An unusable secret file. The text names the file and the remedy, but never contains the secret."""


def read_secret(path: Path, least: int, most: int) -> bytes:
    """Return the content of a secret file.

    Raises KeyFileError if the file is missing, readable by other users, or the wrong size.
    """
    try:
        with path.open("rb") as file:
            info = os.fstat(file.fileno())
            data = file.read(most + 1)
    except OSError as error:
        raise KeyFileError(f"{path}: cannot read the file: {error.strerror}") from error
    if not stat.S_ISREG(info.st_mode) or info.st_mode & 0o077:
        raise KeyFileError(f"{path}: other users can read this secret; run chmod 600 {path}")
    if not least <= len(data) <= most:
        wanted = f"{least}" if least == most else f"{least} to {most}"
        raise KeyFileError(f"{path}: expected {wanted} bytes, found {info.st_size}")
    return data


def read_authkey(path: Path) -> bytes:
    return read_secret(path, MIN_KEY, MAX_KEY)


def read_identity(path: Path) -> bytes:
    return read_secret(path, IDENTITY, IDENTITY)


def make_authkey(path: Path, mode: int = 0o600) -> None:
    """Create a cluster key in a new file.

    If writing fails, the file is removed. Raises FileExistsError instead of replacing an existing file.
    """
    handle = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, mode)
    try:
        with os.fdopen(handle, "wb") as file:
            file.write(os.urandom(NEW_KEY))
            file.flush()
            os.fsync(handle)
    except BaseException:
        path.unlink()
        raise


def public_half(private: bytes) -> bytes:
    key = X25519PrivateKey.from_private_bytes(private)
    return key.public_key().public_bytes_raw()
