"""Maintains root's local copies of the SSH keys that are stored in the replicated tree.

A key added to the tree is not copied automatically, because users other than root can change the tree. Only root adds
keys to the local copies (clusterd/admin/access/ssh_host.py). A key deleted from the tree, however, is also removed from
the copies, because a removed node must lose its access to all hosts.
"""

from __future__ import annotations

import os
import pwd
import re
from collections.abc import Iterable
from pathlib import Path

from clusterd.paths import AUTHORIZED_KEYS, KNOWN_HOSTS
from transport.io.files import write_durably

SERVER = Path("/etc/ssh")
HEADER = "# Written by `clusterctl updatecerts --ssh`. A key that leaves /etc/pve/priv is removed here too.\n"
_KEY = r"(?:ssh|ecdsa|sk)-[\w@.-]{1,60} (?:[A-Za-z0-9+/]{4}){4,1000}(?:[A-Za-z0-9+/]{3}=|[A-Za-z0-9+/]{2}==)?"
_LINES = {
    AUTHORIZED_KEYS: re.compile(rf"({_KEY})(?: .*)?", re.ASCII),
    KNOWN_HOSTS: re.compile(rf"([\w.:%,\[\]-]{{1,1000}} {_KEY})(?: .*)?", re.ASCII),
}


def home() -> Path:
    """Return the directory with the SSH files of root."""
    return Path(pwd.getpwuid(0).pw_dir, ".ssh")


def list_copies() -> dict[str, Path]:
    """Map each replicated SSH file to the path of its local copy. SSH reads these in addition to its usual files."""
    return {KNOWN_HOSTS: SERVER / "ssh_known_hosts2", AUTHORIZED_KEYS: home() / "authorized_keys2"}


def plain_keys(source: str, text: str) -> dict[str, str]:
    """Parse an SSH key file, and return a map from each key to its comment.

    Lines with options or host patterns are skipped.

    source: the kind of file, either KNOWN_HOSTS or AUTHORIZED_KEYS.
    """
    matches = filter(None, map(_LINES[source].fullmatch, text.split("\n")))
    return {one[1]: re.sub(r"[^\w@.-]", "_", one[0][one.end(1) :].strip()[:80], flags=re.ASCII) for one in matches}


def read_copy(source: str) -> dict[str, str] | None:
    """Return the keys in the local copy of a replicated SSH file.

    Return None if the copy is missing, is a symlink, or was not written by clusterd.
    Raises OSError if the copy cannot be read.
    """
    path = list_copies()[source]
    if path.is_symlink() or not os.path.lexists(path):
        return None
    text = path.read_text(errors="replace")
    return plain_keys(source, text) if text.startswith(HEADER) else None  # fixed format


def write_copy(source: str, keys: Iterable[tuple[str, str]]) -> None:
    """Write these keys to the local copy of `source`, replacing any file or symlink there. Raises OSError."""
    path, text = list_copies()[source], "".join(f"{key} {comment}".strip() + "\n" for key, comment in keys)
    path.parent.mkdir(mode=0o700, exist_ok=True)
    write_durably(path, (HEADER + text).encode())
    path.chmod(0o644 if source == KNOWN_HOSTS else 0o600)


def withdraw(source: str, text: str) -> int:
    """Remove all keys that are not in `text` from the local copy of the SSH file `source`.

    Return how many keys were removed. Raises OSError if the copy cannot be read or written.
    """
    copied, listed = read_copy(source) or {}, plain_keys(source, text)
    kept = [(key, comment) for key, comment in copied.items() if key in listed]
    if len(kept) < len(copied):
        write_copy(source, kept)
    return len(copied) - len(kept)
